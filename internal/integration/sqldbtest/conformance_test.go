package sqldbtest

import (
	"context"
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/sqldb"
)

// TestMain also serves as the second process of the conformance suite.
func TestMain(m *testing.M) { locktest.Main(locktest.Tidy(m), openObserved) }

// lease is long enough for a busy machine, and short enough to be waited for.
const lease = 3 * time.Second

// openObserved opens a URL with the default of every option. For a source, as [Sources] returns
// them, it opens a FIFO provider on the program's own *sql.DB.
func openObserved(target string, o core.Observer) (core.Provider, error) {
	if strings.Contains(target, " ") {
		return openProvider(target, o)
	}
	return distlock.OpenWith(context.Background(), target, &distlock.Options{Observer: o})
}

// A provider closes its database, too.
type provider struct {
	*sqldb.Provider
	db *sql.DB
}

func (p provider) Close() error {
	err := p.Provider.Close()
	p.db.Close()
	return err
}

func openProvider(source string, o core.Observer) (provider, error) {
	db, dialect, err := Open(source)
	if err != nil {
		return provider{}, err
	}
	p, err := sqldb.New(db, dialect, &sqldb.Options{FIFO: true, Observer: o})
	return provider{p, db}, err
}

// The module distlock runs the suite on a table in PostgreSQL.
func TestConformanceMariaDB(t *testing.T) { runBrief(t, "mariadb") }
func TestConformanceSQLite(t *testing.T)  { runBrief(t, "sqlite") }

func runBrief(t *testing.T, database string) {
	sourceOf(t, database) // It skips the test if there is no such server.
	h := harness(urls(t)[database])
	h.Brief = true
	locktest.Run(t, h)
}

// Every case runs on each database by its URL, and the brief suite with FIFO on a *sql.DB. Behind
// the pooler the database is the same, so the brief suite is enough.
func TestNightlyConformance(t *testing.T) {
	locktest.Nightly(t)
	for name, url := range urls(t) {
		t.Run(name, func(t *testing.T) {
			h := harness(url)
			h.Brief = name == "pgbouncer"
			locktest.Run(t, h)
		})
	}
	for name, source := range Sources(t) {
		t.Run(name+"-fifo", func(t *testing.T) {
			h := harness(source)
			h.Fair, h.Brief = true, true
			locktest.Run(t, h)
		})
	}
}

func harness(target string) locktest.Harness {
	return locktest.Harness{
		Open: func(t testing.TB, o core.Observer) core.Provider {
			p, err := openObserved(target, o)
			require.NoError(t, err)
			return p
		},
		Lose: func(t testing.TB, p core.Provider, kind core.Kind, name string) {
			_, err := core.Break(t.Context(), p, kind, name)
			require.NoError(t, err)
		},
		Process: target,
		Tokens:  true, Words: true, Raised: true, Lease: 15 * time.Second, Renewed: true,
		Parallel: 4, Waiting: 40,
	}
}
