package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/smithy-go"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

const loginFix = `check the AWS credentials; "aws sts get-caller-identity" shows the details`

const newKeysFix = "the credentials file has new keys; try again"

// A login passes on the client's credentials, and replaces their errors by ones with a class and without secrets.
type login struct {
	source aws.CredentialsProvider                  // nil for an anonymous client
	file   *bucket.KeyFile[aws.CredentialsProvider] // replaces source, unless it is nil
	last   atomic.Pointer[aws.Credentials]          // nil until the source has returned some
}

// Retrieve implements aws.CredentialsProvider. The SDK's cache continues a login after ctx has ended.
func (l *login) Retrieve(ctx context.Context) (aws.Credentials, error) {
	keys, err := l.current().Retrieve(ctx)
	switch {
	case err == nil:
		l.last.Store(&keys)
		return keys, nil
	case ctx.Err() != nil:
		err = fmt.Errorf("the login is still running: %w", ctx.Err())
		return keys, errclass.New(core.NotReady, errclass.WithKind(err, record.ErrLoggingIn), "")
	case isBusy(err):
		return keys, errclass.New(core.NotReady, errors.New("the login service is overloaded"), "try again")
	case l.file.Reload():
		return keys, errclass.New(core.NotReady, errors.New("the login has failed"), newKeysFix)
	}
	return keys, bucket.LoginError(err, failureOf(err).status, l.last.Load() != nil, loginFix)
}

// InvalidateCredentials is called by the SDK when the service has rejected keys.
func (l *login) InvalidateCredentials(rejected aws.Credentials) {
	if cache, ok := l.current().(interface{ InvalidateCredentials(aws.Credentials) }); ok {
		cache.InvalidateCredentials(rejected)
	}
}

// rejected returns the error for a reply that has rejected the keys, as expired or as wrong.
func (l *login) rejected(cause error, expired bool) error {
	if l.file.Reload() {
		return errclass.New(core.NotReady, cause, newKeysFix)
	}
	if keys := l.last.Load(); expired && keys != nil && keys.CanExpire {
		return errclass.New(core.NotReady, cause, "the credentials are being renewed; is this machine's clock right?")
	}
	return errclass.New(core.Denied, cause, loginFix)
}

// keyFileOf returns the credentials file of a configuration that load has returned, or nil if its profile has no keys.
func keyFileOf(cfg aws.Config, load func(context.Context) (aws.Config, error)) *bucket.KeyFile[aws.CredentialsProvider] {
	if keysOf(cfg) == "" {
		return nil
	}
	return bucket.NewKeyFile(cfg.Credentials, keysOf(cfg), func() (aws.CredentialsProvider, string) {
		next, _ := load(context.Background()) // It reads only files. After an error there are no keys.
		return next.Credentials, keysOf(next)
	})
}

// keysOf returns the keys of the profile, or those with which it assumes its role.
func keysOf(cfg aws.Config) (keys string) {
	for _, source := range cfg.ConfigSources {
		if profile, ok := source.(config.SharedConfig); ok {
			for p := &profile; p != nil; p = p.Source {
				keys = p.Credentials.AccessKeyID + p.Credentials.SecretAccessKey + p.Credentials.SessionToken
			}
		}
	}
	return keys
}

// current returns the provider of the credentials.
func (l *login) current() aws.CredentialsProvider {
	if l.file != nil {
		return l.file.Login()
	}
	return l.source
}

// secrets returns the credentials that were last used.
func (l *login) secrets() []string {
	c := cmp.Or(l.last.Load(), new(aws.Credentials))
	return []string{c.SessionToken, c.SecretAccessKey, c.AccessKeyID}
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
