// Package s3 keeps locks in a bucket of Amazon S3, or of a compatible server that honours conditional writes.
//
// Each lock is one object, and a hold is a lease in it. If the holder dies, is frozen or is cut off, its handle ends by
// its own clock before anybody else gets the lock. Fencing tokens are versions of the object's record. Packages
// [record] and [bucket] have the protocol, and the test that a server must pass before the first grant.
//
// The package is tested with versitygw, and not with Amazon S3 itself.
package s3

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/logging"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/record"
)

// New returns a provider on the program's own client, whose credentials and middleware apply. Retries and optional
// checksums are off for the provider's requests only. The bucket must exist. An empty prefix means "distlock", and nil
// options the defaults of [record.MeteredOptions]. New does no I/O, and its error matches [core.ErrInvalid].
func New(client *awss3.Client, bucketName, prefix string, opts *record.Options) (*record.Provider, error) {
	return newDriver(nil).New(opts, func(record.Options) (record.Store, error) {
		if client == nil {
			return nil, errclass.Invalid("the client is nil")
		}
		place, err := bucket.NewPlace(bucketName, prefix)
		if err != nil {
			return nil, err
		}
		t := target{place: place}
		return t.storeOn(client)
	})
}

// Open returns a provider for a URL, whose parameters override opts, which may be nil:
//
//	s3://[key:secret@]bucket/prefix?region=eu-west-1&endpoint=https://host&profile=name&use_path_style=true
//
// For a bucket that demands an encryption header, add ssetype=AES256, or ssetype=aws:kms and perhaps kmskeyid=KEY.
// What the URL leaves out comes from the usual configuration of the AWS SDK. The first request logs in.
func Open(ctx context.Context, url string, opts *record.Options) (*record.Provider, error) {
	return newDriver(nil).Open(ctx, url, opts)
}

// OpenWith is [Open] on the program's own client, as [New] uses it. The URL then has no login, region, endpoint, profile
// or use_path_style. If client is nil, it is the same as Open.
func OpenWith(ctx context.Context, url string, client *awss3.Client, opts *record.Options) (*record.Provider, error) {
	return newDriver(client).Open(ctx, url, opts)
}

// Scheme returns the scheme of the URLs that [Open] accepts.
func Scheme() lockurl.Scheme { return newDriver(nil).Scheme() }

func newDriver(client *awss3.Client) record.Driver[*record.Provider] {
	parse := func(u *lockurl.URL, common []lockurl.Param) (record.Connector, error) {
		t, err := parseURL(u, common)
		if err != nil || client == nil {
			return t.connect, err
		}
		if t.keys != nil || t.pathStyle != nil || t.region+t.profile+t.place.Endpoint != "" {
			return nil, lockurl.Invalid("the client decides the login, region, endpoint, profile and use_path_style; leave them out of the URL")
		}
		return func(context.Context, record.Options) (record.Store, error) { return t.storeOn(client) }, nil
	}
	return record.Driver[*record.Provider]{Name: "s3", Syntax: lockurl.Scheme{Names: []string{"s3"}}, Parse: parse, Common: record.MeteredOptions}
}

// A target is what a URL says.
type target struct {
	place           bucket.Place
	region, profile string                  // or ""
	pathStyle       *bool                   // nil: only with an endpoint
	keys            aws.CredentialsProvider // nil: the SDK's chain
	encryption      encryption
}

func parseURL(u *lockurl.URL, common []lockurl.Param) (t target, err error) {
	if u.User != nil {
		secret, _ := u.User.Password()
		if u.User.Username() == "" || secret == "" {
			return t, lockurl.Invalid("write s3://KEY:SECRET@bucket, or leave both out")
		}
		t.keys = credentials.NewStaticCredentialsProvider(u.User.Username(), secret, "")
	}
	t.place, err = bucket.ParseURL(u, append(common, lockurl.Text("region", &t.region), lockurl.Text("profile", &t.profile),
		lockurl.Param{Name: "ssetype", Set: t.encryption.setKind}, lockurl.Text("kmskeyid", &t.encryption.key),
		lockurl.Choice("use_path_style", &t.pathStyle, map[string]*bool{"true": new(true), "false": new(false)}))...)
	return t, cmp.Or(err, t.encryption.validate())
}

// loadConfig reads the variables and files of the SDK.
func (t *target) loadConfig(ctx context.Context) (aws.Config, error) {
	logins := awshttp.NewBuildableClient().WithTimeout(10 * time.Second).WithTransportOptions(func(t *http.Transport) { t.DisableKeepAlives = true })
	return config.LoadDefaultConfig(ctx, config.WithRegion(t.region), config.WithSharedConfigProfile(t.profile),
		config.WithCredentialsProvider(t.keys), config.WithHTTPClient(logins), config.WithLogger(logging.Nop{}),
		config.WithDefaultsMode(aws.DefaultsModeStandard)) // The mode "auto" would ask the metadata service.
}

func (t *target) connect(ctx context.Context, _ record.Options) (record.Store, error) {
	cfg, err := t.loadConfig(ctx)
	if e, ok := errors.AsType[config.SharedConfigProfileNotExistError](err); ok {
		return nil, errclass.Invalid("the AWS configuration has no profile %q", e.Profile)
	} else if err != nil { // Its text may quote a secret.
		return nil, errclass.New(core.Misconfigured, errors.New("the AWS configuration cannot be loaded"), `"aws configure list" shows why`)
	}
	own := bucket.NewClient()
	if c, ok := cfg.HTTPClient.(*awshttp.BuildableClient); ok { // It has the authorities of AWS_CA_BUNDLE.
		own.Transport.TLSClientConfig = c.GetTransport().TLSClientConfig
		own.Transport.TLSClientConfig.NextProtos = nil
	}
	return t.newStore(awss3.NewFromConfig(cfg, func(o *awss3.Options) {
		if t.place.Endpoint != "" {
			o.BaseEndpoint = &t.place.Endpoint
		}
		if o.BaseEndpoint != nil {
			o.Region = cmp.Or(o.Region, "us-east-1")
		}
		o.UsePathStyle = *cmp.Or(t.pathStyle, new(o.BaseEndpoint != nil))
	}), own, keyFileOf(cfg, t.loadConfig))
}

// storeOn returns a store on the program's client.
func (t *target) storeOn(client *awss3.Client) (record.Store, error) {
	var own *bucket.Client
	if c, ok := client.Options().HTTPClient.(*awshttp.BuildableClient); ok { // It cannot drop its dead connections.
		own = bucket.NewClientLike(c.GetTransport())
	}
	return t.newStore(client, own, nil)
}

func (t *target) newStore(client *awss3.Client, own *bucket.Client, file *bucket.KeyFile[aws.CredentialsProvider]) (record.Store, error) {
	place := t.place
	o := client.Options()
	if o.Region == "" || strings.Trim(strings.ToLower(o.Region), "abcdefghijklmnopqrstuvwxyz0123456789-") != "" {
		return nil, errclass.Invalid("the bucket's region is missing or not valid; set region in the URL, or AWS_REGION, to a name such as eu-west-1")
	}
	place.Endpoint = o.Region
	if o.BaseEndpoint != nil {
		if err := place.SetEndpoint(*o.BaseEndpoint); err != nil {
			return nil, errclass.Invalid("the endpoint must be %v", err)
		}
	}
	var writeInterval time.Duration
	if strings.Contains(place.Endpoint, ".r2.cloudflarestorage.com") {
		writeInterval = time.Second
	}
	b := &objects{
		client: client, name: place.Bucket, policy: leastPolicy(o.Region, place), own: own,
		login: login{source: o.Credentials, file: file}, encryption: t.encryption,
	}
	return bucket.NewStore(b, place, writeInterval), nil
}
