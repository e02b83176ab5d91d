package postgres_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/postgres"
)

func TestMain(m *testing.M) {
	locktest.Main(locktest.Tidy(m), func(url string, o core.Observer) (core.Provider, error) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		return postgres.Open(ctx, url, &postgres.Options{Observer: o})
	})
}

func TestConformance(t *testing.T) {
	h := byURL(database(t))
	h.Brief = true
	locktest.Run(t, h)
}

func TestNightlyConformance(t *testing.T) {
	locktest.Nightly(t)
	t.Run("every-case", func(t *testing.T) { locktest.Run(t, byURL(database(t))) })
	// The cases with a second process are left out, because that process would not use the pool.
	t.Run("pool-with-hooks", func(t *testing.T) {
		url, hooks := hookedDatabase(t)
		pool := hooks.pool(t, url)
		t.Cleanup(func() { hooks.checkBalanced(t) })
		locktest.Run(t, harness(url, func(o *postgres.Options) (*postgres.Provider, error) {
			return postgres.NewFromPool(pool, withLongTimeouts(o))
		}))
	})
}

// byURL returns the harness for a URL, with the default of every option.
func byURL(url string) locktest.Harness {
	h := harness(url, func(o *postgres.Options) (*postgres.Provider, error) {
		return postgres.Open(context.Background(), url, o)
	})
	h.Process = url
	return h
}

func harness(url string, open func(*postgres.Options) (*postgres.Provider, error)) locktest.Harness {
	return locktest.Harness{
		Open: func(t testing.TB, o core.Observer) core.Provider {
			p, err := open(&postgres.Options{Observer: o})
			if err != nil {
				t.Fatal(err)
			}
			return withoutInspector{p, p}
		},
		Tokens: true,
		Words:  true,
		Raised: true,
		// Fair is not declared: each process has one place in the server's queue, in
		// order of arrival, so processes take turns; see TestProcessesTakeTurns.
		Lose:     func(t testing.TB, _ core.Provider, kind core.Kind, name string) { terminate(t, url, kind, name) },
		Check:    func(t testing.TB) { withConn(t, url, func(c *pgx.Conn) { checkNoLeaks(t, c) }) },
		Parallel: 4,
	}
}

// withoutInspector hides that a provider is a core.Inspector. The server knows keys, not names,
// and has one row for all readers of a session, so the suite's Inspector cases cannot pass;
// inspect_test.go tests what is supported.
type withoutInspector struct {
	core.Provider
	core.Breaker
}

// terminate ends the sessions that hold an object, if there are any.
func terminate(t testing.TB, url string, kind core.Kind, name string) {
	t.Helper()
	withConn(t, url, func(c *pgx.Conn) {
		query[int](t, c, `select count(pg_terminate_backend(pid)) from (select distinct pid from pg_locks
			where locktype = 'advisory' and granted and objsubid = 1
			and database = (select oid from pg_database where datname = current_database())
			and (classid::int8 << 32 | objid::int8) # $1 between 0 and 15) x`, postgres.BaseKey(kind, name))
	})
}
