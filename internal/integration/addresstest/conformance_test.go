//go:build unix

package addresstest

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/backends"
)

// TestMain also serves as the second process of the conformance suite.
func TestMain(m *testing.M) { locktest.Main(m, openObserved) }

func openObserved(url string, o core.Observer) (core.Provider, error) {
	return distlock.OpenWith(context.Background(), url, &distlock.Options{Observer: o})
}

// urlsVar passes the servers to the processes in which the suite runs its groups.
const urlsVar = "DISTLOCK_FAILOVER_SUITE"

func TestNightlyConformance(t *testing.T) {
	urls := strings.Fields(os.Getenv(urlsVar))
	if len(urls) == 0 {
		for _, name := range setups() {
			url := backends.With(backends.Named(name).New(t, backends.Config{Connections: 500}).URL, option)
			p := open(t, url)
			check(t, p)
			require.NoError(t, p.Close())
			urls = append(urls, url)
		}
		t.Setenv(urlsVar, strings.Join(urls, " "))
		time.Sleep(pause + time.Minute) // The suite holds a lock for a fixed minute.
	}
	for i, name := range setups() {
		t.Run(name, func(t *testing.T) {
			lease := backends.Named(name).Lease
			locktest.Run(t, locktest.Harness{
				Open: func(t testing.TB, o core.Observer) core.Provider {
					p, err := openObserved(urls[i], o)
					require.NoError(t, err)
					return p
				},
				Lose: func(t testing.TB, p core.Provider, kind core.Kind, name string) {
					_, err := core.Break(t.Context(), p, kind, name)
					require.NoError(t, err)
				},
				Process: urls[i],
				Tokens:  true, Words: true, Fair: name == "redis", Raised: lease > 0, Lease: lease, Renewed: lease > 0,
				Parallel: 2, Waiting: 40, Brief: true,
			})
		})
	}
}
