//go:build unix && !alldrivers

package backends

import (
	"context"
	"strings"

	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/distlock"
)

// Open opens a provider for the URL of an [Endpoint]. A [Backend.Large] needs the build tag alldrivers.
func Open(ctx context.Context, url string, opts *distlock.Options) (distlock.Provider, error) {
	for _, b := range All() {
		if b.Large && strings.HasPrefix(url, b.Name) {
			return nil, lockurl.Invalid("this program has no driver for %s; build it with -tags=alldrivers", b.Name)
		}
	}
	return distlock.OpenWith(ctx, url, opts)
}
