package s3

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/errclass"
)

// objects implements bucket.Bucket on a client of the SDK.
type objects struct {
	client *awss3.Client
	name   string         // of the bucket
	policy string         // see leastPolicy
	own    *bucket.Client // nil if the HTTP client is the program's
	login  login
}

// adjust changes the options of one request. A repeated write would conflict with itself, and compatible servers
// refuse the newer checksums.
func (b *objects) adjust(o *awss3.Options) {
	o.Retryer = aws.NopRetryer{}
	o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
	o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
	if b.own != nil {
		o.HTTPClient = b.own
	}
	if o.Credentials != nil {
		o.Credentials = &b.login
	}
}

// Close implements bucket.Bucket.
func (b *objects) Close() {
	if b.own != nil {
		b.own.Close()
	}
}

// Get implements bucket.Bucket.
func (b *objects) Get(ctx context.Context, path string) (bucket.Object, error) {
	out, err := b.client.GetObject(ctx, &awss3.GetObjectInput{Bucket: &b.name, Key: &path}, b.adjust)
	if f := failureOf(err); f.isMissing() {
		return bucket.ObjectOf(f.header), nil
	} else if err != nil {
		return bucket.Object{}, b.classify(err)
	}
	defer out.Body.Close()
	o := objectOf(out.ResultMetadata, out.ETag)
	if o.Tag == "" { // It would look like a missing object.
		return o, errclass.New(core.Misconfigured, errors.New("the reply has no ETag"), "check the endpoint, and any proxy in front of it")
	}
	o.Versioned = aws.ToString(out.VersionId) != "" && *out.VersionId != "null"
	o.Body, err = bucket.ReadBody(out.Body)
	return o, err
}

// Put implements bucket.Bucket.
func (b *objects) Put(ctx context.Context, path, tag string, body []byte) (bucket.Object, error) {
	in := &awss3.PutObjectInput{Bucket: &b.name, Key: &path, Body: bytes.NewReader(body), CacheControl: new("no-store")}
	if tag == "" {
		in.IfNoneMatch = new("*")
	} else {
		in.IfMatch = &tag
	}
	out, err := b.client.PutObject(ctx, in, b.adjust)
	if err != nil {
		return bucket.Object{}, b.classify(err)
	}
	return objectOf(out.ResultMetadata, out.ETag), nil
}

// Delete implements bucket.Bucket.
func (b *objects) Delete(ctx context.Context, path, tag string) error {
	_, err := b.client.DeleteObject(ctx, &awss3.DeleteObjectInput{Bucket: &b.name, Key: &path, IfMatch: &tag}, b.adjust)
	return b.classify(err)
}

// List implements bucket.Bucket.
func (b *objects) List(ctx context.Context, prefix, cursor string) (page []bucket.Entry, next string, err error) {
	in := &awss3.ListObjectsV2Input{Bucket: &b.name, Prefix: &prefix}
	if cursor != "" {
		in.ContinuationToken = &cursor
	}
	out, err := b.client.ListObjectsV2(ctx, in, b.adjust)
	if err != nil {
		return nil, "", b.classify(err)
	}
	for _, o := range out.Contents {
		page = append(page, bucket.Entry{Path: aws.ToString(o.Key), Size: aws.ToInt64(o.Size), Modified: aws.ToTime(o.LastModified)})
	}
	if aws.ToBool(out.IsTruncated) {
		next = aws.ToString(out.NextContinuationToken)
	}
	return page, next, nil
}

// Examine implements bucket.Bucket, with the facts "least_policy", "versioning" and "lifecycle".
func (b *objects) Examine(ctx context.Context, prefix string, r *core.Report) {
	r.Facts["least_policy"] = b.policy
	if r.Facts["versioning"] == "" { // S3 names the version in each reply.
		r.Facts["versioning"] = "off"
	}
	out, err := b.client.GetBucketLifecycleConfiguration(ctx, &awss3.GetBucketLifecycleConfigurationInput{Bucket: &b.name}, b.adjust)
	expiresVersions := false
	switch {
	case err == nil:
		r.Facts["lifecycle"] = "checked"
		expiresVersions = examineRules(out.Rules, prefix, r)
	case failureOf(err).code == "NoSuchLifecycleConfiguration":
		r.Facts["lifecycle"] = "no rules"
	default:
		r.Facts["lifecycle"] = fmt.Sprintf("unknown (%v); the check needs s3:GetLifecycleConfiguration", core.Explain(b.classify(err)).Err)
	}
	if r.Facts["versioning"] == "on" && !expiresVersions {
		r.Warnf("versioning keeps every renewal of a lock, and no rule was found that removes them; add a lifecycle rule with NoncurrentVersionExpiration for %q", prefix)
	}
}

// classify returns an error of the SDK with a class, and without the server's message.
func (b *objects) classify(err error) error {
	if e, ok := errors.AsType[*core.BackendError](err); ok {
		return e
	}
	if e, ok := errors.AsType[*smithyhttp.RequestSendError](err); ok {
		return bucket.NetworkError(e.Err)
	}
	f := failureOf(err)
	if f.status < http.StatusMultipleChoices || bucket.IsCutOff(err) {
		return bucket.NetworkError(err)
	}
	conflict := f.status == http.StatusConflict && f.code == "ConditionalRequestConflict"
	if conflict || f.isMissing() || f.status == http.StatusPreconditionFailed {
		return bucket.ErrCondition
	}
	err = bucket.StatusError(f.status, f.code, "check the credentials, and that their policy allows at least:\n"+b.policy)
	cause := core.Explain(err).Err
	if _, busy := retry.DefaultThrottleErrorCodes[strings.TrimPrefix(f.code, "KMS.")]; busy && f.status != http.StatusTooManyRequests {
		return errclass.New(core.NotReady, cause, "")
	}
	switch f.code {
	case "ExpiredToken", "TokenRefreshRequired":
		if b.login.renewable.Load() {
			return errclass.New(core.NotReady, cause, "the credentials are being renewed; is this machine's clock right?")
		}
		return errclass.New(core.Denied, cause, loginFix)
	case "InvalidToken", "InvalidAccessKeyId", "SignatureDoesNotMatch":
		return errclass.New(core.Denied, cause, loginFix)
	case "RequestTimeTooSkewed", "ExpiredRequest":
		return errclass.New(core.NotReady, cause, "the process was frozen during the request, or this machine's clock is wrong")
	case "RequestTimeout", "IncompleteBody", "ClientDisconnect", "OperationAborted", "ConcurrentModification", "TemporaryRedirect":
		return errclass.New(core.NotReady, cause, "")
	case "PermanentRedirect", "AuthorizationHeaderMalformed", "IllegalLocationConstraintException":
		if region := f.header.Get("X-Amz-Bucket-Region"); region != "" {
			return errclass.New(core.Misconfigured, cause, "set the region to %.40q", region)
		}
		return errclass.New(core.Misconfigured, cause, "set the region to that of the bucket")
	}
	return err
}

func objectOf(m middleware.Metadata, tag *string) (o bucket.Object) {
	if resp, ok := awsmiddleware.GetRawResponse(m).(*smithyhttp.Response); ok {
		o = bucket.ObjectOf(resp.Header)
	}
	o.Tag = aws.ToString(tag)
	return o
}

// A failure is the reply behind an error of the SDK. It is zero if there was none.
type failure struct {
	status int
	code   string // the service's name for the error
	header http.Header
}

func failureOf(err error) (f failure) {
	if e, ok := errors.AsType[*smithyhttp.ResponseError](err); ok && e.Response != nil && e.Response.Response != nil {
		f.status = e.Response.StatusCode
		f.header = e.Response.Header
	}
	if e, ok := errors.AsType[smithy.APIError](err); ok {
		f.code = e.ErrorCode()
	}
	return f
}

func (f failure) isMissing() bool { return f.status == http.StatusNotFound && f.code == "NoSuchKey" }
