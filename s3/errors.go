package s3

import (
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/errclass"
)

// A failure is the reply behind an error of the SDK. It is zero if there was none.
type failure struct {
	status  int
	code    string // the service's name for the error
	message string // may quote credentials
	header  http.Header
	request *http.Request // or nil
}

func failureOf(err error) (f failure) {
	if e, ok := errors.AsType[*smithyhttp.ResponseError](err); ok && e.Response != nil && e.Response.Response != nil {
		f.status = e.Response.StatusCode
		f.header = e.Response.Header
		f.request = e.Response.Request
	}
	if e, ok := errors.AsType[smithy.APIError](err); ok {
		f.code = e.ErrorCode()
		if text := e.ErrorMessage(); text != f.code && text != http.StatusText(f.status) { // The SDK fills these in.
			f.message = text
		}
	}
	return f
}

func (f failure) isMissing() bool { return f.status == http.StatusNotFound && f.code == "NoSuchKey" }

// mentions reports whether the message has a text, which is in lower case.
func (f failure) mentions(text string) bool {
	return strings.Contains(strings.ToLower(f.message), text)
}

// classify returns an error of the SDK with a class, and with the server's message but no credentials.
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
	return bucket.WithMessage(b.classifyReply(f), f.message, f.request, b.login.secrets()...)
}

// classifyReply returns the error for a reply, without its message.
func (b *objects) classifyReply(f failure) error {
	err := bucket.StatusError(f.status, f.code, b.deniedFix(f))
	cause := core.Explain(err).Err
	if _, busy := retry.DefaultThrottleErrorCodes[strings.TrimPrefix(f.code, "KMS.")]; busy && f.status != http.StatusTooManyRequests {
		return errclass.New(core.NotReady, cause, "")
	}
	switch f.code {
	case "ExpiredToken", "TokenRefreshRequired":
		return b.login.rejected(cause, true)
	case "InvalidToken", "InvalidTokenId", "InvalidAccessKeyId", "SignatureDoesNotMatch", "Unauthorized":
		return b.login.rejected(cause, false)
	case "RequestTimeTooSkewed", "ExpiredRequest":
		return errclass.New(core.NotReady, cause, "the process was frozen during the request, or this machine's clock is wrong")
	case "RequestTimeout", "IncompleteBody", "ClientDisconnect", "OperationAborted", "ConcurrentModification":
		return errclass.New(core.NotReady, cause, "")
	case "TemporaryRedirect", "PermanentRedirect", "AuthorizationHeaderMalformed", "IllegalLocationConstraintException":
		return b.wrongRegion(f, cause)
	case "NotImplemented":
		if f.mentions("encryption") {
			return errclass.New(core.Misconfigured, cause, "leave out ssetype and kmskeyid, or set up encryption on the server")
		}
		return err
	}
	if f.status < http.StatusBadRequest && f.header.Get("X-Amz-Bucket-Region") != "" { // a redirect without a body
		return b.wrongRegion(f, cause)
	}
	if f.status == http.StatusBadRequest && f.message != "" { // An S3 server has replied, so the endpoint is not to blame.
		return bucket.WithFix(err, "")
	}
	return err
}

// deniedFix returns the fix for a 403. Only the message tells the causes apart.
func (b *objects) deniedFix(f failure) string {
	encryption := ""
	if f.request != nil && f.request.Method == http.MethodPut {
		encryption = "if the bucket demands an encryption header, set ssetype or kmskeyid; otherwise "
	}
	switch {
	case f.mentions("kms:"):
		return "allow kms:GenerateDataKey and kms:Decrypt on the bucket's key"
	case f.mentions("explicit deny"):
		return encryption + "change the policy that denies the request"
	}
	return encryption + "check the credentials, and that their policy allows at least:\n" + b.policy
}

// briefRedirect is for how long a temporary redirect counts as an outage. That of a new bucket can last for a day.
const briefRedirect = 3 * time.Second

// wrongRegion returns the error for a reply that points to another region or server.
func (b *objects) wrongRegion(f failure, cause error) error {
	region := f.header.Get("X-Amz-Bucket-Region")
	if region != "" && region != b.client.Options().Region {
		return errclass.New(core.Misconfigured, cause, "set the region to %.40q", region)
	}
	class := core.Misconfigured
	if f.status == http.StatusTemporaryRedirect {
		b.redirected.CompareAndSwap(nil, new(time.Now()))
		if since := b.redirected.Load(); since == nil || time.Since(*since) < briefRedirect {
			class = core.NotReady
		}
	}
	if to, err := url.Parse(f.header.Get("Location")); err == nil && to.Host != "" {
		return errclass.New(class, cause, "set the region and any endpoint to those of the bucket, which is at %.200q", to.Host)
	}
	return errclass.New(class, cause, "set the region and any endpoint to those of the bucket")
}
