package dynamodb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/config"
	sdk "github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/smithy-go"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

// A login passes a client's credentials on, and keeps them out of errors.
type login struct {
	source aws.CredentialsProvider                  // nil for an anonymous client
	file   *bucket.KeyFile[aws.CredentialsProvider] // replaces source, unless it is nil
	last   atomic.Pointer[aws.Credentials]          // nil until the source has returned some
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
	c, err := l.current().Retrieve(ctx)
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
	if l.file.Reload() || l.last.Load() != nil || statusOf(err) >= 500 || statusOf(err) == 429 || isBusy(err) {
		class = core.NotReady
	}
	return c, errclass.New(class, errors.New(text), fix)
}

// refresh drops cached credentials, and reports whether the source can supply newer ones.
func (l *login) refresh() bool {
	if cache, ok := l.current().(*aws.CredentialsCache); ok {
		cache.Invalidate()
	}
	c := l.last.Load()
	expires := c != nil && c.CanExpire
	return l.file.Reload() || expires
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
