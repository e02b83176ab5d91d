package dynamodb

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	sdk "github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/smithy-go/logging"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/record"
)

// Scheme returns the scheme of the URLs that [Open] accepts, for distlock.Options.
func Scheme() lockurl.Scheme { return newDriver().Scheme() }

// Open returns a provider for a URL, whose parameters override opts, which may be nil:
//
//	dynamodb://TABLE?region=eu-west-1&namespace=billing&endpoint=http://localhost:8000
//
// All parameters are optional; the others are profile and the common ones of [option.All]. Credentials, and the defaults
// of region and endpoint, come from the usual chain of the AWS SDK. KEY:SECRET@ before the table replaces those credentials.
// Open does not contact DynamoDB.
func Open(ctx context.Context, url string, opts *record.Options) (*record.Provider, error) {
	return newDriver().Open(ctx, url, opts)
}

// A target is what a URL says.
type target struct {
	table, namespace string          // where the items are
	region, endpoint string          // "": the SDK's default
	profile          string          // in the SDK's files
	keys             aws.Credentials // zero: the SDK's chain
}

func (t *target) parse(u *lockurl.URL, common []lockurl.Param) error {
	if len(u.Hosts) != 1 || len(u.Path) > len("/") {
		return lockurl.Invalid("write dynamodb://TABLE, and add ?namespace=NAME to share the table")
	}
	t.table = u.Hosts[0]
	t.keys.AccessKeyID = u.User.Username()
	t.keys.SecretAccessKey, _ = u.User.Password()
	err := u.Apply(append(common, lockurl.Text("region", &t.region), lockurl.Text("profile", &t.profile),
		lockurl.Text("endpoint", &t.endpoint), lockurl.Text("namespace", &t.namespace))...)
	switch {
	case err != nil:
		return err
	case u.User != nil && !t.keys.HasKeys():
		return lockurl.Invalid("write both KEY:SECRET@ before the table, or neither")
	case !isPlain(t.region):
		return lockurl.Invalid("region must be a name such as eu-west-1")
	case t.endpoint != "" && !isEndpoint(t.endpoint):
		return lockurl.Invalid("endpoint must be https://HOST or http://HOST:PORT, without a login or a query")
	}
	return checkNames(t.table, t.namespace)
}

func isEndpoint(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.User != nil || u.RawQuery != "" {
		return false
	}
	return u.Scheme == "http" || u.Scheme == "https"
}

// loadConfig reads the variables and files of the SDK.
func (t *target) loadConfig(ctx context.Context) (aws.Config, error) {
	// Logins are rare, and Close could not reach their connections. The SDK gives a login no deadline.
	base := awshttp.NewBuildableClient().WithTimeout(10 * time.Second).WithTransportOptions(func(t *http.Transport) { t.DisableKeepAlives = true })
	return config.LoadDefaultConfig(ctx, func(o *config.LoadOptions) error {
		o.SharedConfigProfile = t.profile
		o.Region = t.region
		o.HTTPClient = base
		o.DefaultsModeOptions.Mode = aws.DefaultsModeStandard // The mode "auto" would ask the metadata service.
		o.Logger = logging.Nop{}
		if t.keys.HasKeys() {
			o.Credentials = aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) { return t.keys, nil })
		}
		return nil
	})
}

func (t *target) connect(ctx context.Context, _ record.Options) (record.Store, error) {
	cfg, err := t.loadConfig(ctx)
	if e, ok := errors.AsType[config.SharedConfigProfileNotExistError](err); ok {
		return nil, errclass.Invalid("the AWS configuration has no profile %q", e.Profile)
	} else if err != nil { // Its text may quote a secret.
		return nil, errclass.New(core.Misconfigured, errors.New("the AWS configuration cannot be loaded"), `"aws configure list" shows why`)
	}
	if cfg.Region == "" {
		return nil, lockurl.Invalid("there is no region; add region=NAME to the URL, or set AWS_REGION")
	}
	client := sdk.NewFromConfig(cfg, func(o *sdk.Options) {
		if c, ok := cfg.HTTPClient.(*awshttp.BuildableClient); ok { // It has the authorities of AWS_CA_BUNDLE.
			o.HTTPClient = c.WithTransportOptions(func(t *http.Transport) { t.DisableKeepAlives = false })
		}
		if t.endpoint != "" {
			o.BaseEndpoint = &t.endpoint
		}
	})
	s := newStore(client, t.table, t.namespace)
	if file := keyFileOf(cfg, t.loadConfig); file != nil {
		file.Accept = s.guard.reachesSameTable
		s.table.login.file = file
	}
	return s, nil
}
