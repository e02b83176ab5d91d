// Package gcs keeps locks in a bucket of Google Cloud Storage.
//
// Each lock is one object, and a hold is a lease in it. If the holder dies, is frozen or is cut off, its handle ends by
// its own clock before anybody else gets the lock. Fencing tokens are versions of the object's record. Packages
// [record] and [bucket] have the protocol. Google allows about one write a second to an object; see [record.Metered].
//
// The package is tested with fake-gcs-server, and not with Google Cloud Storage itself.
package gcs

import (
	"cmp"
	"context"
	"os"
	"strings"
	"time"

	"golang.org/x/oauth2"

	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/record"
)

// Open returns a provider for a URL, whose parameters override opts:
//
//	gs://bucket/prefix?endpoint=https://host
//
// The bucket must exist. Nil options are the defaults of [record.MeteredOptions]. The first request logs in with the
// Application Default Credentials. An emulator gets no credentials: that is an endpoint with http:, or
// STORAGE_EMULATOR_HOST.
func Open(ctx context.Context, url string, opts *record.Options) (*record.Provider, error) {
	return newDriver(nil).Open(ctx, url, opts)
}

// OpenWith is [Open] with the program's own tokens, which need the scope devstorage.read_write or a wider one. If
// tokens is nil, it is the same as Open.
func OpenWith(ctx context.Context, url string, tokens oauth2.TokenSource, opts *record.Options) (*record.Provider, error) {
	return newDriver(tokens).Open(ctx, url, opts)
}

// Scheme returns the scheme of the URLs that [Open] accepts.
func Scheme() lockurl.Scheme { return newDriver(nil).Scheme() }

func newDriver(tokens oauth2.TokenSource) record.Driver[*record.Provider] {
	parse := func(u *lockurl.URL, common []lockurl.Param) (record.Connector, error) {
		if u.User != nil {
			return nil, lockurl.Invalid("a gs: URL has no login; set GOOGLE_APPLICATION_CREDENTIALS")
		}
		place, err := bucket.ParseURL(u, common...)
		return func(context.Context, record.Options) (record.Store, error) {
			b, err := newObjects(place, tokens)
			if err != nil {
				return nil, err
			}
			return bucket.NewStore(b, b.place, time.Second), nil
		}, err
	}
	return record.Driver[*record.Provider]{Name: "gcs", Syntax: lockurl.Scheme{Names: []string{"gs", "gcs"}}, Parse: parse, Common: record.MeteredOptions}
}

func newObjects(place bucket.Place, source oauth2.TokenSource) (*objects, error) {
	emulated := strings.HasPrefix(place.Endpoint, "http:")
	if host := os.Getenv("STORAGE_EMULATOR_HOST"); host != "" && place.Endpoint == "" {
		if !strings.Contains(host, "://") {
			host = "http://" + host
		}
		if err := place.SetEndpoint(host); err != nil {
			return nil, errclass.Invalid("STORAGE_EMULATOR_HOST must be %v", err)
		}
		emulated = true
	}
	place.Endpoint = cmp.Or(strings.TrimSuffix(place.Endpoint, "/storage/v1"), "https://storage.googleapis.com")
	b := &objects{place: place, client: bucket.NewClient()}
	if !emulated {
		b.tokens = newTokens(source, b.client)
	}
	return b, nil
}
