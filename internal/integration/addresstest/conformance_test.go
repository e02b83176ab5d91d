//go:build unix

package addresstest

import (
	"context"
	"os"
	"strings"
	"testing"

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

// ageMarker dates the marker back to 1970.
func ageMarker(t *testing.T, b backends.Backend, d *backends.Deployment) {
	runAsOperator(t, b, d, map[string]string{
		"redis":    `EVAL return(redis.call('SET',KEYS[1],(redis.call('GET',KEYS[1]):gsub('%d+(%s")','0%1')))) 1 distlock:failover`,
		"postgres": `UPDATE distlock_word SET word = regexp_replace(encode(word, 'escape'), '[0-9]+ "', '0 "')::bytea WHERE lock = 'failover'`,
		"table":    `UPDATE distlock_records SET value = regexp_replace(encode(value, 'escape'), '[0-9]+ "', '0 "')::bytea WHERE name = '.failover'`,
		"mysql":    `UPDATE distlock_records SET value = REGEXP_REPLACE(CAST(value AS CHAR), '[0-9]+ "', '0 "') WHERE name = '.failover'`,
	}[b.Name])
}

func TestNightlyConformance(t *testing.T) {
	locktest.Nightly(t)
	urls := strings.Fields(os.Getenv(urlsVar))
	if len(urls) == 0 {
		for _, name := range setups() {
			b := backends.Named(name)
			d := b.New(t, backends.Config{Connections: 500})
			url := backends.With(d.URL, option)
			p := open(t, url)
			_, err := core.Within(p.NewLock("first"), pause/2).Acquire(t.Context()) // The first acquire writes the marker.
			require.ErrorContains(t, err, "grants are paused")
			require.NoError(t, p.Close())
			ageMarker(t, b, d) // The suite holds a lock for a fixed half hour.
			urls = append(urls, url)
		}
		t.Setenv(urlsVar, strings.Join(urls, " "))
	}
	for i, name := range setups() {
		t.Run(name, func(t *testing.T) {
			lease := backends.Named(name).Lease
			locktest.Run(t, locktest.Harness{
				Open: func(t testing.TB, o core.Observer) core.Provider {
					p, err := openObserved(urls[i], o)
					require.NoError(t, err)
					if backends.Named(name).Unlisted {
						return withoutInspector{p, p.(core.Breaker)}
					}
					return p
				},
				Lose: func(t testing.TB, p core.Provider, kind core.Kind, name string) {
					_, err := core.Break(t.Context(), p, kind, name)
					require.NoError(t, err)
				},
				Process: urls[i],
				Tokens:  true, Words: true, Fair: name == "redis", Raised: true, Lease: lease, Renewed: lease > 0,
				Parallel: 2, Waiting: 40, Brief: true,
			})
		})
	}
}

// withoutInspector hides Inspect and List, as the suite of package postgres does: that server knows no names.
type withoutInspector struct {
	core.Provider
	core.Breaker
}
