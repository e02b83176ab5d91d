// Package adaptertest runs the adapters with the libraries that they are for, on real
// servers.
package adaptertest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/golang-migrate/migrate/v4"
	pgxmigrate "github.com/golang-migrate/migrate/v4/database/pgx/v5"
	"github.com/golang-migrate/migrate/v4/source/iofs"
	"github.com/google/uuid"
	"github.com/pressly/goose/v3"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	gocronlock "github.com/distlock/distlock-go/adapters/gocron"
	gooselock "github.com/distlock/distlock-go/adapters/goose"
	migratelock "github.com/distlock/distlock-go/adapters/migrate"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/sqldb"
)

const hosts = 3

// server returns the URL of a test server.
func server(t *testing.T, variable string) string {
	t.Helper()
	u := os.Getenv(variable)
	if u == "" {
		if os.Getenv("DISTLOCK_REQUIRE_SERVERS") == "1" {
			t.Fatalf("%s is not set", variable)
		}
		t.Skipf("%s is not set", variable)
	}
	return u
}

// locks returns the locks of one more host.
func locks(t *testing.T, serverURL string) distlock.Provider {
	t.Helper()
	p, err := distlock.Open(t.Context(), serverURL)
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

// database returns an empty schema, and a name that nobody else has.
func database(t *testing.T) (db func() *sql.DB, name string) {
	t.Helper()
	u, err := url.Parse(server(t, "DISTLOCK_TEST_POSTGRES"))
	require.NoError(t, err)
	name = "adapter_" + uuid.NewString()[:8]
	admin, err := sql.Open("pgx", u.String())
	require.NoError(t, err)
	t.Cleanup(func() {
		_, err := admin.Exec("drop schema " + name + " cascade")
		require.NoError(t, err)
		admin.Close()
	})
	_, err = admin.ExecContext(t.Context(), "create schema "+name)
	require.NoError(t, err)
	q := u.Query()
	q.Set("search_path", name)
	u.RawQuery = q.Encode()
	return func() *sql.DB {
		db, err := sql.Open("pgx", u.String())
		require.NoError(t, err)
		t.Cleanup(func() { db.Close() })
		return db
	}, name
}

// together runs fn on all hosts at once.
func together(fn func(host int) error) error {
	var all sync.WaitGroup
	errs := make([]error, hosts)
	for i := range hosts {
		all.Go(func() { errs[i] = fn(i) })
	}
	all.Wait()
	return errors.Join(errs...)
}

// Each migration fails if it runs a second time.
const step = "create table invoices (id int); select pg_sleep(0.05)"

func TestGoose(t *testing.T) {
	t.Parallel()
	for _, backend := range []string{"DISTLOCK_TEST_POSTGRES", "DISTLOCK_TEST_REDIS"} {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			db, name := database(t)
			files := fstest.MapFS{"1_invoices.sql": {Data: []byte("-- +goose Up\n" + step + ";\n")}}
			var all [hosts]*goose.Provider
			for i := range all {
				lock := locks(t, server(t, backend)).NewLock(name)
				var err error
				all[i], err = goose.NewProvider(goose.DialectPostgres, db(), files, goose.WithSessionLocker(gooselock.New(lock)))
				require.NoError(t, err)
			}
			var ran [hosts]int
			require.NoError(t, together(func(i int) error {
				applied, err := all[i].Up(t.Context())
				ran[i] = len(applied)
				return err
			}))
			require.Equal(t, 1, ran[0]+ran[1]+ran[2])
		})
	}
}

// The lock is lost in the first migration. Its transaction is rolled back, and the second
// migration does not begin.
func TestGooseStopsAfterALoss(t *testing.T) {
	t.Parallel()
	open, _ := database(t)
	gooseStopsAfterALoss(t, goose.DialectPostgres, open())
}

func gooseStopsAfterALoss(t *testing.T, dialect goose.Dialect, db *sql.DB) {
	t.Helper()
	const name = "migrations"
	p := locks(t, "mem:")
	_, err := db.ExecContext(t.Context(), "create table prices as select 7 as price")
	require.NoError(t, err)
	first := goose.NewGoMigration(1, &goose.GoFunc{RunTx: func(ctx context.Context, tx *sql.Tx) error {
		// No require here: goose would wait for ever for the transaction of a goroutine that exits.
		_, err := tx.ExecContext(ctx, "update prices set price = price * 10")
		assert.NoError(t, err)
		_, err = p.(distlock.Breaker).Break(ctx, distlock.KindLock, name)
		assert.NoError(t, err)
		assert.Eventually(t, func() bool {
			_, err := tx.ExecContext(ctx, "update prices set price = price")
			return err != nil
		}, time.Minute, time.Millisecond, "the transaction goes on")
		return nil
	}}, nil)
	files := fstest.MapFS{"2_cents.sql": {Data: []byte("-- +goose Up\nupdate prices set price = price * 100;\n")}}
	m, err := goose.NewProvider(dialect, db, files, goose.WithGoMigrations(first), goose.WithSessionLocker(gooselock.New(p.NewLock(name))))
	require.NoError(t, err)
	_, err = m.Up(t.Context())
	require.ErrorIs(t, err, distlock.ErrLost)
	var price int
	require.NoError(t, db.QueryRowContext(t.Context(), "select price from prices").Scan(&price))
	require.Equal(t, 7, price)
	_, err = db.ExecContext(t.Context(), "delete from prices")
	require.NoError(t, err, "the pool has kept the connection")
	require.Zero(t, db.Stats().InUse)
}

// Goose keeps a connection while it waits for the lock. That is an error only if the locks need that very one.
func TestGooseOnASmallPool(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		conns  int
		shared bool
		want   error
	}{
		"one, shared":              {1, true, errors.ErrUnsupported},
		"two, shared":              {2, true, nil},
		"one, busy for other code": {1, false, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			open, schema := database(t)
			ctx, db := t.Context(), open()
			lockDB := db
			if !c.shared {
				lockDB = open()
				conn, err := lockDB.Conn(ctx)
				require.NoError(t, err)
				ctx = context.WithValue(ctx, distlock.EventWaiting, func(error) { conn.Close() })
			}
			db.SetMaxOpenConns(c.conns)
			lockDB.SetMaxOpenConns(c.conns)
			p, err := sqldb.New(lockDB, sqldb.PostgreSQL, &sqldb.Options{Table: schema + ".locks"})
			require.NoError(t, err)
			defer p.Close()
			files := fstest.MapFS{"1_invoices.sql": {Data: []byte("-- +goose Up\n" + step + ";\n")}}
			m, err := goose.NewProvider(goose.DialectPostgres, db, files, goose.WithSessionLocker(gooselock.New(p.NewLock("migrations"))))
			require.NoError(t, err)
			_, err = m.Up(ctx)
			require.ErrorIs(t, err, c.want)
		})
	}
}

func TestMigrate(t *testing.T) {
	t.Parallel()
	db, name := database(t)
	files := fstest.MapFS{"1_invoices.up.sql": {Data: []byte(step)}}
	var all [hosts]*migrate.Migrate
	for i := range all {
		d, err := pgxmigrate.WithInstance(db(), &pgxmigrate.Config{})
		require.NoError(t, err)
		source, err := iofs.New(files, ".")
		require.NoError(t, err)
		lock := locks(t, server(t, "DISTLOCK_TEST_REDIS")).NewLock(name)
		all[i], err = migrate.NewWithInstance("iofs", source, "pgx", migratelock.Wrap(d, lock, 10*time.Second))
		require.NoError(t, err)
		t.Cleanup(func() { all[i].Close() })
	}
	ran := make(chan bool, hosts)
	require.NoError(t, together(func(i int) error {
		err := all[i].Up()
		if errors.Is(err, migrate.ErrNoChange) {
			return nil
		}
		ran <- true
		return err
	}))
	require.Len(t, ran, 1)
}

// The schedulers start the job one after the other, as if their clocks differed.
func TestGocron(t *testing.T) {
	t.Parallel()
	for _, backend := range []string{"DISTLOCK_TEST_POSTGRES", "DISTLOCK_TEST_REDIS"} {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			serverURL, name := server(t, backend), "report "+uuid.NewString()
			outcomes := make(chan error, hosts)
			for i := range hosts {
				s, err := gocron.NewScheduler(gocron.WithDistributedLocker(gocronlock.NewLocker(locks(t, serverURL), time.Hour)))
				require.NoError(t, err)
				_, err = s.NewJob(
					gocron.OneTimeJob(gocron.OneTimeJobStartImmediately()),
					gocron.NewTask(func() {}),
					gocron.WithName(name),
					gocron.WithEventListeners(
						gocron.AfterJobRuns(func(uuid.UUID, string) { outcomes <- nil }),
						gocron.AfterLockError(func(_ uuid.UUID, _ string, err error) { outcomes <- err }),
					),
				)
				require.NoError(t, err)
				s.Start()
				err = <-outcomes
				// gocron unlocks after its listeners have run. A shutdown before that would count as an interrupted run.
				require.NoError(t, distlock.Do(t.Context(), locks(t, serverURL).NewLock("gocron:"+name), func(context.Context) error { return nil }))
				require.NoError(t, s.Shutdown())
				if i == 0 {
					require.NoError(t, err)
				} else {
					require.ErrorIs(t, err, distlock.ErrDone, fmt.Sprintf("host %d ran the job once more", i))
				}
			}
		})
	}
}
