package s3

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/smithy-go"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

const loginFix = `check the AWS credentials; "aws sts get-caller-identity" shows the details`

// A login passes on the client's credentials, and replaces their errors by ones with a class and without secrets.
type login struct {
	source    aws.CredentialsProvider // nil for an anonymous client
	worked    atomic.Bool
	renewable atomic.Bool // The last credentials had an expiry, so the source can supply newer ones.
}

// Retrieve implements aws.CredentialsProvider. The SDK's cache continues a login after ctx has ended.
func (l *login) Retrieve(ctx context.Context) (aws.Credentials, error) {
	keys, err := l.source.Retrieve(ctx)
	switch {
	case err == nil:
		l.worked.Store(true)
		l.renewable.Store(keys.CanExpire)
		return keys, nil
	case ctx.Err() != nil:
		err = fmt.Errorf("the login is still running: %w", ctx.Err())
		return keys, errclass.New(core.NotReady, errclass.WithKind(err, record.ErrLoggingIn), "")
	case isBusy(err):
		return keys, errclass.New(core.NotReady, errors.New("the login service is overloaded"), "try again")
	}
	return keys, bucket.LoginError(err, failureOf(err).status, l.worked.Load(), loginFix)
}

// InvalidateCredentials is called by the SDK when the service has rejected keys.
func (l *login) InvalidateCredentials(rejected aws.Credentials) {
	if cache, ok := l.source.(interface{ InvalidateCredentials(aws.Credentials) }); ok {
		cache.InvalidateCredentials(rejected)
	}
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
