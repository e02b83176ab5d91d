//go:build unix && alldrivers

package backends

import (
	"context"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/all"
)

// Open opens a provider for the URL of an [Endpoint].
func Open(ctx context.Context, url string, opts *distlock.Options) (distlock.Provider, error) {
	return all.OpenWith(ctx, url, opts)
}
