package s3

import (
	"bytes"
	"context"
	"crypto/fips140"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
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

	encryption encryption                // of each write
	redirected atomic.Pointer[time.Time] // since when all reads have got a 307, or nil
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
	f := failureOf(err)
	if f.status != http.StatusTemporaryRedirect {
		b.redirected.Store(nil)
	}
	if f.isMissing() {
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
	b.encryption.apply(in)
	if !strings.HasSuffix(b.name, "--x-s3") { // A directory bucket takes no MD5, and has no Object Lock.
		in.ContentMD5 = new(checksum(body))
	}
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

// checksum returns the header Content-MD5. Object Lock demands a checksum, and this is the one that compatible servers know.
func checksum(body []byte) string {
	var sum [md5.Size]byte
	fips140.WithoutEnforcement(func() { sum = md5.Sum(body) }) // No security depends on it.
	return base64.StdEncoding.EncodeToString(sum[:])
}

// MayNameBucket implements bucket.EndpointChecker.
func (b *objects) MayNameBucket() bool {
	o := b.client.Options()
	u, err := url.Parse(aws.ToString(o.BaseEndpoint))
	if err != nil {
		return false
	}
	inHost := o.UsePathStyle && strings.HasPrefix(u.Host, b.name+".")
	return inHost || strings.Contains(u.Path+"/", "/"+b.name+"/")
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
		expiresVersions = examineRules(out, prefix, r)
	case failureOf(err).code == "NoSuchLifecycleConfiguration":
		r.Facts["lifecycle"] = "no rules"
	default:
		r.Facts["lifecycle"] = fmt.Sprintf("unknown (%v); the check needs s3:GetLifecycleConfiguration", core.Explain(b.classify(err)).Err)
		if r.Facts["versioning"] == "on" {
			r.Advice = append(r.Advice, fmt.Sprintf("versioning keeps every renewal of a lock; make sure that a lifecycle rule has NoncurrentVersionExpiration for %q", prefix))
		}
		return
	}
	if r.Facts["versioning"] == "on" && !expiresVersions {
		r.Warnf("versioning keeps every renewal of a lock, and no rule was found that removes them; add a lifecycle rule with NoncurrentVersionExpiration for %q", prefix)
	}
}

func objectOf(m middleware.Metadata, tag *string) (o bucket.Object) {
	if resp, ok := awsmiddleware.GetRawResponse(m).(*smithyhttp.Response); ok {
		o = bucket.ObjectOf(resp.Header)
	}
	o.Tag = aws.ToString(tag)
	return o
}
