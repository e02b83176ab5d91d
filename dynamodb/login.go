package dynamodb

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	sdk "github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/smithy-go"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

// A login passes a client's credentials on, and keeps them out of errors.
type login struct {
	source aws.CredentialsProvider         // nil for an anonymous client
	last   atomic.Pointer[aws.Credentials] // nil until the source has returned some
}

// apply is the option that lets a request use the login.
func (l *login) apply(o *sdk.Options) {
	if l.source != nil {
		o.Credentials = l
	}
}

// Retrieve implements [aws.CredentialsProvider]. It drops the text of the source's error, which may quote
// the output of a credential process. The failure of a source that has worked before is transient.
func (l *login) Retrieve(ctx context.Context) (aws.Credentials, error) {
	c, err := l.source.Retrieve(ctx)
	if err == nil {
		l.last.Store(&c)
		return c, nil
	}
	const fix = `set AWS_PROFILE or an access key, or give the process a role; "aws sts get-caller-identity" shows the cause`
	if ctx.Err() != nil {
		return c, errclass.New(core.NotReady, fmt.Errorf("%w: %w", record.ErrLoggingIn, ctx.Err()), fix)
	}
	text := "the AWS SDK got no credentials"
	if reply, ok := errors.AsType[smithy.APIError](err); ok && isPlain(reply.ErrorCode()) {
		text += ": " + reply.ErrorCode()
	}
	class := core.Denied
	if l.last.Load() != nil || statusOf(err) >= 500 || statusOf(err) == 429 || isBusy(err) {
		class = core.NotReady
	}
	return c, errclass.New(class, errors.New(text), fix)
}

// refresh drops cached credentials, and reports whether the source can supply newer ones.
func (l *login) refresh() bool {
	if cache, ok := l.source.(*aws.CredentialsCache); ok {
		cache.Invalidate()
	}
	c := l.last.Load()
	return c != nil && c.CanExpire
}

// scrub removes the credentials from a server's text.
func (l *login) scrub(text string) string {
	if c := l.last.Load(); c != nil {
		for _, secret := range []string{c.SessionToken, c.SecretAccessKey, c.AccessKeyID} {
			if secret != "" {
				text = strings.ReplaceAll(text, secret, "xxxxx")
			}
		}
	}
	return text
}

// isBusy reports whether the login service has asked to try again later, which STS does with the status 400.
func isBusy(err error) bool {
	reply, ok := errors.AsType[smithy.APIError](err)
	if !ok {
		return false
	}
	_, throttled := retry.DefaultThrottleErrorCodes[reply.ErrorCode()]
	return throttled || reply.ErrorCode() == "IDPCommunicationError"
}
