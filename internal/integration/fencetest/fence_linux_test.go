package fencetest

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/sqldb"
)

func memoryLocks(t *testing.T) distlock.Provider {
	t.Helper()
	return openLocks(t, "mem:")
}

func TestFenceRefusesAFormerHolder(t *testing.T) { eachLevel(t, refusesAFormerHolder) }

func refusesAFormerHolder(t *testing.T, d *database) {
	lock := memoryLocks(t).NewLock("a")
	old := former(t, lock)
	next := acquire(t, lock)
	require.NoError(t, d.beginFenced(t, next).rollback())
	require.NoError(t, d.write(t.Context(), old, "old"), "no later holder has committed")
	require.NoError(t, d.write(t.Context(), next, "next"))
	require.ErrorIs(t, d.write(t.Context(), old, "late"), core.ErrLost)
	require.NoError(t, d.write(t.Context(), next, "next"))
	require.Equal(t, []string{"old", "next", "next"}, d.authors(t))
}

func TestNightlyFenceBehindAPooler(t *testing.T) {
	locktest.Nightly(t)
	upstream := testenv.NewPostgres(t, testenv.PostgresConfig{})
	pooler := testenv.NewPgBouncer(t, testenv.PgBouncerConfig{Upstream: upstream, Mode: "transaction"})
	client{Driver: "pgx", Source: upstream.URL(), Dialect: sqldb.PostgreSQL}.openFor(t).createTables(t)
	for _, mode := range []string{"exec", "simple_protocol"} {
		for _, native := range []bool{false, true} {
			source := withParam(t, pooler.URL(), "default_query_exec_mode", mode)
			d := client{Driver: "pgx", Source: source, Dialect: sqldb.PostgreSQL, Native: native}.openFor(t)
			d.clear(t)
			refusesAFormerHolder(t, d)
			d.clear(t)
			ordersOneHolder(t, d)
		}
	}
}

func TestFenceInMySQLModes(t *testing.T) {
	for _, param := range []string{"sql_mode='ANSI'", "sql_mode='NO_BACKSLASH_ESCAPES'&interpolateParams=true", "clientFoundRows=true", "charset=latin1"} {
		c := newClient(t, "mariadb")
		if strings.Contains(c.Source, "?") {
			c.Source += "&" + param
		} else {
			c.Source += "?" + param
		}
		d := c.openFor(t)
		d.createTables(t)
		refusesAFormerHolder(t, d)
	}
}

func TestFenceOrdersTheTransactionsOfOneHolder(t *testing.T) { eachLevel(t, ordersOneHolder) }

func ordersOneHolder(t *testing.T, d *database) {
	h := acquire(t, memoryLocks(t).NewLock("a"))
	var all errgroup.Group
	for range 3 {
		all.Go(func() error { return d.write(t.Context(), h, "holder") })
	}
	require.NoError(t, all.Wait())
	require.Len(t, d.authors(t), 3)
}

// The open transaction leaves the token as it is, and the next holder must see its entry all the
// same. With two locks, the wait is once for the first row and once for the second.
func TestFenceSeesTheTransactionThatItWaitedFor(t *testing.T) {
	eachLevel(t, func(t *testing.T, d *database) {
		p := memoryLocks(t)
		locks := []core.Lock{p.NewLock("a"), core.Writer(p.NewRWLock("b"))}
		for _, lock := range locks {
			d.clear(t)
			old := former(t, lock)
			require.NoError(t, d.write(t.Context(), old, "old"))
			open := d.beginFenced(t, old)
			both, err := core.AcquireAll(t.Context(), locks...)
			require.NoError(t, err)
			var next errgroup.Group
			next.Go(func() error { return d.write(t.Context(), both, "next") })
			d.awaitWaiter(t)
			require.NoError(t, open.finish("old"))
			require.NoError(t, next.Wait())
			require.ErrorIs(t, d.write(t.Context(), old, "late"), core.ErrLost)

			require.NoError(t, both.Release(t.Context()))
			require.NoError(t, d.write(t.Context(), former(t, lock), "third"))
			require.ErrorIs(t, d.write(t.Context(), unaware{both}, "late"), core.ErrLost)
			require.Equal(t, []string{"old", "old", "next", "third"}, d.authors(t))
		}
	})
}

func TestFenceReportsALossDuringItsWait(t *testing.T) {
	for _, kind := range []string{"pgx", "pgx-stdlib", "pq", "mariadb"} {
		t.Run(kind, func(t *testing.T) {
			d := newClient(t, kind).openFor(t)
			d.createTables(t)
			p := memoryLocks(t)
			h := acquire(t, p.NewLock("a"))
			d.beginFenced(t, h)
			require.NoError(t, d.writeTo(t.Context(), h, "another resource", "no wait"))
			held, cancel := core.WithHandle(t.Context(), h)
			defer cancel()
			var waiter errgroup.Group
			waiter.Go(func() error { return d.write(held, h, "late") })
			d.awaitWaiter(t)
			_, err := distlock.Break(t.Context(), p, core.KindLock, "a")
			require.NoError(t, err)
			require.ErrorIs(t, waiter.Wait(), core.ErrLost)
			require.Equal(t, []string{"no wait"}, d.authors(t))
		})
	}
}

// lib/pq has the server cancel the statement, and returns only the server's error. So does pgx with this handler.
func TestFenceReportsTheEndOfItsContext(t *testing.T) {
	for _, kind := range []string{"pgx", "pq"} {
		t.Run(kind, func(t *testing.T) {
			d := newClient(t, kind).openFor(t)
			d.createTables(t)
			if d.Native {
				cfg := d.pool.Config()
				cfg.ConnConfig.BuildContextWatcherHandler = func(c *pgconn.PgConn) ctxwatch.Handler {
					return &pgconn.CancelRequestContextWatcherHandler{Conn: c, DeadlineDelay: time.Minute}
				}
				pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
				require.NoError(t, err)
				t.Cleanup(pool.Close)
				d.pool = pool
			}
			h := acquire(t, memoryLocks(t).NewLock("a"))
			d.beginFenced(t, h)
			tx, err := d.begin(t.Context())
			require.NoError(t, err)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var waiter errgroup.Group
			waiter.Go(func() error { return tx.fence(ctx, h, "entries") })
			d.awaitWaiter(t)
			cancel()
			require.ErrorIs(t, waiter.Wait(), context.Canceled)
			require.Error(t, tx.finish("cancelled"))
			require.Empty(t, d.authors(t))
		})
	}
}

// A session that is sending a result is not idle, so docs/fencing.md recommends a second setting.
func TestNightlyFencePassesAHolderThatStopsReading(t *testing.T) {
	locktest.Nightly(t)
	d := newClient(t, "pgx").openFor(t)
	d.createTables(t)
	lock := memoryLocks(t).NewLock("a")
	old := d.beginFenced(t, former(t, lock))
	require.NoError(t, old.exec("SET tcp_user_timeout = '1s'"))
	unread := old.row("SELECT repeat('x', 10000) FROM generate_series(1, 100000)")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.NoError(t, d.write(ctx, acquire(t, lock), "next"))
	require.Error(t, unread.Scan(new(string)))
	require.Error(t, old.finish("late"))
	require.Equal(t, []string{"next"}, d.authors(t))
}

func TestFenceSharesItsTableBetweenDrivers(t *testing.T) {
	require.Equal(t, postgres.FenceSQL(), sqldb.FenceSQL(sqldb.PostgreSQL))
	d := newClient(t, "pgx").openFor(t)
	d.createTables(t)
	lock := memoryLocks(t).NewLock("a")
	for range 2 {
		old := former(t, lock)
		require.NoError(t, d.write(t.Context(), former(t, lock), "next"))
		d.Native = !d.Native
		require.ErrorIs(t, d.write(t.Context(), old, "late"), core.ErrLost)
	}
}

func TestFenceStoredValues(t *testing.T) {
	eachDatabase(t, func(t *testing.T, d *database) {
		p := memoryLocks(t)
		h := acquire(t, p.NewLock("a\x00b"))
		require.NoError(t, d.write(t.Context(), withToken{h, 7}, "first"))
		var row [4]string
		require.NoError(t, d.db.QueryRowContext(t.Context(), "SELECT id, resource, lock_name, token FROM distlock_fence").Scan(&row[0], &row[1], &row[2], &row[3]))
		require.Equal(t, [4]string{"297c4193e095340a7320b7cd996b72ca8b33b5d21f4712adc7c53d2c70d46db0", "entries", `a\x00b`, "00000000000000000007"}, row, "the format is frozen")

		for _, token := range []uint64{10, 1<<53 + 1, math.MaxInt64 + 1, math.MaxUint64} {
			require.NoError(t, d.write(t.Context(), withToken{h, token}, "next"))
			require.ErrorIs(t, d.write(t.Context(), withToken{h, token - 1}, "late"), core.ErrLost)
		}
		d.exec(t, "DELETE FROM distlock_fence WHERE resource = 'entries'")
		require.NoError(t, d.write(t.Context(), withToken{h, 1}, "new backend"))

		// Each token is smaller than the last, so two names that share a row would fail.
		token := uint64(1000)
		write := func(lock core.Lock, resource string) {
			token--
			require.NoError(t, d.writeTo(t.Context(), withToken{former(t, lock), token}, resource, "holder"))
		}
		long := strings.Repeat("é", 30000)
		for _, name := range []string{"e", "E", "é", "e ", "e\x00", `e\x00`, "'?$1", "xx", long + "a", long + "b"} {
			write(p.NewLock(name), "x")
			write(p.NewLock("x"), name)
		}
		write(p.NewLock("x"), "\xff")
		writer := withToken{former(t, core.Writer(p.NewRWLock("e"))), token}
		require.ErrorIs(t, d.writeTo(t.Context(), writer, "x", "late"), core.ErrLost, "with raw keys, the lock of that name is the same object")
	})
}

func TestFenceInsideDoJobsAndElections(t *testing.T) {
	d := newClient(t, "sqlite-wal").openFor(t)
	d.createTables(t)
	p := memoryLocks(t)
	var last core.Handle
	write := func(ctx context.Context) error {
		last = core.HandleFromContext(ctx)
		return d.write(ctx, last, "holder")
	}
	election := core.NewElection(p.NewLock("election"), "me")
	for name, run := range map[string]func() error{
		"Do":  func() error { return core.Do(t.Context(), p.NewLock("do"), write) },
		"job": func() error { return core.NewJob(p, "job", core.Daily(time.UTC), nil).Force(t.Context(), write) },
		"election": func() error {
			return election.Run(t.Context(), func(ctx context.Context) error {
				return errors.Join(write(ctx), d.write(ctx, election.Leading(), "leader"))
			})
		},
	} {
		require.NoError(t, run(), name)
		first := last
		require.NoError(t, run(), name)
		require.ErrorIs(t, d.write(t.Context(), unaware{first}, "late"), core.ErrLost, name)
	}
	require.Len(t, d.authors(t), 8)
}

// After each of these errors, a caller who goes on cannot write.
func TestFenceRollsBackAfterEveryError(t *testing.T) {
	eachDatabase(t, func(t *testing.T, d *database) {
		p := memoryLocks(t)
		h := acquire(t, p.NewLock("a"))
		twins, err := core.AcquireAll(t.Context(), p.NewLock("twin"), openLocks(t, "file://"+t.TempDir()).NewLock("twin"))
		require.NoError(t, err)
		for name, invalid := range map[string]core.Handle{
			"nil":       core.HandleFromContext(t.Context()),
			"token 0":   withToken{h, 0},
			"reader":    former(t, core.Reader(p.NewRWLock("rw"))),
			"permit":    acquire(t, p.NewSemaphore("one", 1)),
			"permits":   acquire(t, core.Permits(p.NewSemaphore("three", 3), 2)),
			"same name": twins,
		} {
			require.ErrorIs(t, d.write(t.Context(), invalid, name), core.ErrInvalid, name)
		}
		require.NoError(t, twins.Release(t.Context()))
		require.ErrorIs(t, d.writeTo(t.Context(), h, "", "no resource"), core.ErrInvalid)
		require.ErrorIs(t, d.write(t.Context(), struct{ core.Handle }{h}, "no Unwrap"), errors.ErrUnsupported)
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, d.write(cancelled, h, "cancelled"), context.Canceled)
		noDialect := &database{db: d.db}
		require.ErrorIs(t, noDialect.write(t.Context(), h, "no dialect"), core.ErrInvalid)

		d.exec(t, "DROP TABLE distlock_fence")
		err = d.write(t.Context(), h, "no table")
		require.ErrorIs(t, err, core.ErrUnavailable)
		require.ErrorContains(t, err, sqldb.FenceSQL(d.Dialect))
		require.NoError(t, h.Release(t.Context()))
		require.ErrorIs(t, d.write(t.Context(), h, "released"), core.ErrReleased)
		require.Empty(t, d.authors(t))
	})
	require.ErrorIs(t, postgres.Fence(t.Context(), nil, nil, "x"), core.ErrInvalid)
	require.ErrorIs(t, sqldb.Fence(t.Context(), nil, sqldb.SQLite, nil, "x"), core.ErrInvalid)
}

func TestFenceNamesThePrivilegesThatItNeeds(t *testing.T) {
	for _, kind := range []string{"pgx", "pgx-stdlib"} {
		c := newClient(t, kind)
		admin := c.openFor(t)
		admin.createTables(t)
		var name string // of the schema, and of a new role
		require.NoError(t, admin.db.QueryRowContext(t.Context(), "SELECT current_schema()").Scan(&name))
		admin.execAndUndo(t, "CREATE ROLE "+name, "DROP OWNED BY "+name+"; DROP ROLE "+name)
		admin.exec(t, "GRANT USAGE ON SCHEMA "+name+" TO "+name, "GRANT ALL ON entries TO "+name)
		c.Source = withParam(t, c.Source, "role", name)
		d := c.openFor(t)
		h := acquire(t, memoryLocks(t).NewLock("a"))
		require.ErrorContains(t, d.write(t.Context(), h, "denied"), "grant SELECT, INSERT and UPDATE")
		admin.exec(t, "GRANT SELECT, INSERT, UPDATE ON distlock_fence TO "+name)
		require.NoError(t, d.write(t.Context(), h, "granted"))
	}
}
