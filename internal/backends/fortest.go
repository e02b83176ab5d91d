//go:build unix

package backends

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/testenv"
)

// New starts servers for one test. It skips the test if they are [testenv.Unavailable].
func (b Backend) New(tb testing.TB, c Config) *Deployment {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute) // A package may have to be installed.
	defer cancel()
	d, err := b.Start(ctx, c)
	if testenv.Unavailable(err) {
		tb.Skip(err)
	}
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, d.Close()) })
	return d
}

// IsShared reports whether [Backend.Shared] starts no server.
func (b Backend) IsShared() bool { return b.Hosts == 0 || b.shared != nil }

// Shared returns a URL for the servers that all tests share. If there are none, it starts some for this test.
func (b Backend) Shared(tb testing.TB) string {
	tb.Helper()
	if b.shared == nil {
		return b.New(tb, Config{}).URL
	}
	testenv.IsolateFromClouds()
	testenv.SkipIfListed(tb, b.Name)
	return b.shared(func(variable string) string { return Variable(tb, variable) })
}

// Variant returns the backend under another name, with further parameters for its shared servers.
func (b Backend) Variant(name, parameters string) Backend {
	shared := b.shared
	b.Name, b.shared = name, func(value func(string) string) string { return With(shared(value), parameters) }
	return b
}

// Variable returns the value of a variable of package testenv. If it is unset the test is skipped, or
// fails if servers are required.
func Variable(tb testing.TB, name string) string {
	tb.Helper()
	value := os.Getenv(name)
	if value == "" {
		require.NotEqual(tb, "1", os.Getenv(testenv.RequireServers), "%s is not set", name)
		tb.Skipf("%s is not set", name)
	}
	return value
}

// WithLease adds a lease to a URL, if the backend has leases.
func (b Backend) WithLease(url string, lease time.Duration) string {
	if b.Lease == 0 {
		return url
	}
	return With(url, fmt.Sprint("lease=", lease))
}
