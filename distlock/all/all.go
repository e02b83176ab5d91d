// Package all opens the URL of every backend: those of package distlock, and those whose drivers are
// too large to be part of it, such as etcd:, kubernetes: and mongodb:.
//
//	locks, err := all.Open(ctx, os.Getenv("DISTLOCK_URL"))
//
// Each of those has a build tag that leaves its driver out: "no" and the name of its package, as in noetcd. A program that needs only one of
// them can instead pass that backend's scheme in [distlock.Options], and so does not depend on the others.
package all

import (
	"cmp"
	"context"

	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/distlock"
)

// Open is [distlock.Open] with every backend.
func Open(ctx context.Context, url string) (distlock.Provider, error) {
	return OpenWith(ctx, url, nil)
}

// OpenWith is [distlock.OpenWith] with every backend. The schemes of opts take precedence.
func OpenWith(ctx context.Context, url string, opts *distlock.Options) (distlock.Provider, error) {
	o := *cmp.Or(opts, new(distlock.Options))
	o.Schemes = o.Schemes.With(schemes()...)
	return distlock.OpenWith(ctx, url, &o)
}

// leftOut returns the scheme of a backend that a build tag has left out. It refuses every URL.
func leftOut(tag string, names ...string) lockurl.Scheme {
	return lockurl.Scheme{Names: names, Parse: func(u *lockurl.URL, _ lockurl.Options) (lockurl.Opener, error) {
		return nil, lockurl.Invalid("this program has no driver for %s: URLs; build it without the tag %s", u.Scheme, tag)
	}}
}
