package fencetest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/sqldb"
)

// A client says how a process reaches the database.
type client struct {
	Driver  string // of database/sql
	Source  string
	Native  bool // Transactions use pgx without database/sql.
	Dialect sqldb.Dialect
	Level   sql.IsolationLevel
}

// A database is an open client. Its table "entries" is the resource.
type database struct {
	client
	db   *sql.DB
	pool *pgxpool.Pool // if Native
}

func (c client) open() (d *database, err error) {
	d = &database{client: c}
	d.db, err = sql.Open(c.Driver, c.Source)
	if err == nil && c.Native {
		d.pool, err = pgxpool.New(context.Background(), c.Source)
	}
	return d, err
}

func (c client) openFor(t *testing.T) *database {
	t.Helper()
	d, err := c.open()
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, d.db.Close()) })
	if c.Native {
		t.Cleanup(d.pool.Close)
	}
	return d
}

// server returns the address in a variable of testenv.
func server(t *testing.T, variable string) string {
	t.Helper()
	address := os.Getenv(variable)
	if address == "" {
		require.NotEqual(t, "1", os.Getenv(testenv.RequireServers), "%s is not set", variable)
		t.Skipf("%s is not set", variable)
	}
	return address
}

func uniqueName() string { return "fence_" + strings.ToLower(rand.Text()) }

// newClient returns a client of an empty schema, database or file.
func newClient(t *testing.T, kind string) client {
	t.Helper()
	name := uniqueName()
	if journal, ok := strings.CutPrefix(kind, "sqlite-"); ok {
		source := t.TempDir() + "/data.db?_pragma=busy_timeout(60000)&_pragma=synchronous(off)&_pragma=journal_mode(" + journal + ")"
		return client{Driver: "sqlite", Source: source, Dialect: sqldb.SQLite}
	}
	if kind == "mariadb" {
		c := client{Driver: "mysql", Source: server(t, testenv.MariaDBVar), Dialect: sqldb.MySQL}
		c.openFor(t).execAndUndo(t, "CREATE DATABASE "+name, "DROP DATABASE "+name)
		cfg, err := mysql.ParseDSN(c.Source)
		require.NoError(t, err)
		cfg.DBName = name
		c.Source = cfg.FormatDSN()
		return c
	}
	c := client{Driver: "pgx", Source: server(t, testenv.PostgresVar), Dialect: sqldb.PostgreSQL, Native: kind == "pgx"}
	if kind == "pq" {
		c.Driver = "postgres"
	}
	c.openFor(t).execAndUndo(t, "CREATE SCHEMA "+name, "DROP SCHEMA "+name+" CASCADE")
	c.Source = withParam(t, withParam(t, c.Source, "search_path", name), "application_name", name)
	return c
}

func withParam(t *testing.T, address, key, value string) string {
	t.Helper()
	u, err := url.Parse(address)
	require.NoError(t, err)
	query := u.Query()
	query.Set(key, value)
	u.RawQuery = query.Encode()
	return u.String()
}

// eachDatabase runs f with new tables, for each driver.
func eachDatabase(t *testing.T, f func(*testing.T, *database)) {
	t.Helper()
	for _, kind := range []string{"pgx", "pgx-stdlib", "pq", "mariadb", "sqlite-wal", "sqlite-delete"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			d := newClient(t, kind).openFor(t)
			d.createTables(t)
			f(t, d)
		})
	}
}

// eachLevel runs f with empty tables, for each driver and isolation level.
func eachLevel(t *testing.T, f func(*testing.T, *database)) {
	t.Helper()
	eachDatabase(t, func(t *testing.T, d *database) {
		levels := []sql.IsolationLevel{sql.LevelSerializable} // SQLite has no other.
		if d.Dialect != sqldb.SQLite {
			levels = append(levels, sql.LevelRepeatableRead, sql.LevelReadCommitted, sql.LevelReadUncommitted)
		}
		for _, d.Level = range levels {
			d.clear(t)
			t.Run(d.Level.String(), func(t *testing.T) { f(t, d) })
		}
	})
}

func (d *database) createTables(t *testing.T) {
	t.Helper()
	d.exec(t, sqldb.FenceSQL(d.Dialect), "CREATE TABLE entries (n int, author varchar(20))")
}

func (d *database) clear(t *testing.T) {
	t.Helper()
	d.exec(t, "DELETE FROM distlock_fence", "DELETE FROM entries")
}

func (d *database) exec(t *testing.T, statements ...string) {
	t.Helper()
	for _, s := range statements {
		_, err := d.db.ExecContext(context.WithoutCancel(t.Context()), s)
		require.NoError(t, err, s)
	}
}

func (d *database) execAndUndo(t *testing.T, do, undo string) {
	t.Helper()
	d.exec(t, do)
	t.Cleanup(func() { d.exec(t, undo) })
}

// authors returns who has written, in order. Each must have seen all entries before its own.
func (d *database) authors(t *testing.T) (all []string) {
	t.Helper()
	rows, err := d.db.QueryContext(t.Context(), "SELECT n, author FROM entries ORDER BY n")
	require.NoError(t, err)
	defer rows.Close()
	for rows.Next() {
		var n int
		var author string
		require.NoError(t, rows.Scan(&n, &author))
		require.Len(t, all, n, "a transaction has missed an earlier one")
		all = append(all, author)
	}
	require.NoError(t, rows.Err())
	return all
}

// awaitWaiter returns when a call of Fence or PruneFences has reached the server. SQLite can only show that a connection is in use.
func (d *database) awaitWaiter(t *testing.T) {
	t.Helper()
	query := "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND application_name = current_setting('application_name')"
	if d.Dialect == sqldb.MySQL {
		query = "SELECT 1 FROM information_schema.processlist WHERE db = DATABASE() AND info RLIKE '^(INSERT INTO|DELETE FROM) distlock_fence'"
	}
	require.Eventually(t, func() bool {
		if d.Dialect == sqldb.SQLite {
			return d.db.Stats().InUse > 0
		}
		return d.db.QueryRowContext(t.Context(), query).Scan(new(int)) == nil
	}, time.Minute, 5*time.Millisecond)
}

// A transaction is one of pgx or of database/sql.
type transaction struct {
	fence            func(ctx context.Context, h core.Handle, resource string) error
	exec             func(statement string) error
	row              func(query string) pgx.Row
	commit, rollback func() error
}

func (d *database) begin(ctx context.Context) (transaction, error) {
	ctx = context.WithoutCancel(ctx) // Only Fence may roll back.
	if d.Native {
		var opts pgx.TxOptions
		if d.Level != sql.LevelDefault {
			opts.IsoLevel = pgx.TxIsoLevel(d.Level.String())
		}
		tx, err := d.pool.BeginTx(ctx, opts)
		return transaction{
			fence:    func(ctx context.Context, h core.Handle, r string) error { return postgres.Fence(ctx, tx, h, r) },
			exec:     func(s string) error { _, err := tx.Exec(ctx, s); return err },
			row:      func(s string) pgx.Row { return tx.QueryRow(ctx, s) },
			commit:   func() error { return tx.Commit(ctx) },
			rollback: func() error { return tx.Rollback(ctx) },
		}, err
	}
	tx, err := d.db.BeginTx(ctx, &sql.TxOptions{Isolation: d.Level})
	return transaction{
		fence:    func(ctx context.Context, h core.Handle, r string) error { return sqldb.Fence(ctx, tx, d.Dialect, h, r) },
		exec:     func(s string) error { _, err := tx.ExecContext(ctx, s); return err },
		row:      func(s string) pgx.Row { return tx.QueryRowContext(ctx, s) },
		commit:   tx.Commit,
		rollback: tx.Rollback,
	}, err
}

// beginFenced returns an open transaction that has passed Fence.
func (d *database) beginFenced(t *testing.T, h core.Handle) transaction {
	t.Helper()
	tx, err := d.begin(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { _ = tx.rollback() })
	require.NoError(t, tx.fence(t.Context(), h, "entries"))
	return tx
}

// finish reads the entries, adds one and commits. It goes on after every error, as a careless caller does.
func (tx transaction) finish(author string) error {
	var n int
	err := tx.row("SELECT count(*) FROM entries").Scan(&n)
	return errors.Join(err, tx.exec(fmt.Sprintf("INSERT INTO entries VALUES (%d, '%s')", n, author)), tx.commit())
}

func (d *database) write(ctx context.Context, h core.Handle, author string) error {
	return d.writeTo(ctx, h, "entries", author)
}

// writeTo runs a fenced transaction, which tries to write even if Fence fails. It repeats the
// transaction after a serialization failure, as the documentation says.
func (d *database) writeTo(ctx context.Context, h core.Handle, resource, author string) error {
	for {
		tx, err := d.begin(ctx)
		if err != nil {
			return err
		}
		err = errors.Join(tx.fence(ctx, h, resource), tx.finish(author))
		if !isConflict(err) {
			return err
		}
	}
}

func isConflict(err error) bool {
	if e, ok := errors.AsType[*mysql.MySQLError](err); ok {
		return e.Number == 1020 // innodb_snapshot_isolation
	}
	var e interface{ SQLState() string }
	return errors.As(err, &e) && e.SQLState() == "40001"
}

func openLocks(t *testing.T, address string) distlock.Provider {
	t.Helper()
	p, err := distlock.Open(t.Context(), address)
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.Close() })
	return p
}

func acquire(t *testing.T, lock core.Lock) core.Handle {
	t.Helper()
	h, err := lock.Acquire(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { _ = h.Release(t.Context()) })
	return h
}

// An unaware handle never learns that its hold has ended, so only the database can refuse it.
type unaware struct{ core.Handle }

func (unaware) Err() error            { return nil }
func (u unaware) Unwrap() core.Handle { return u.Handle }

// former returns an unaware handle of a hold that has ended.
func former(t *testing.T, lock core.Lock) core.Handle {
	t.Helper()
	h := acquire(t, lock)
	require.NoError(t, h.Release(t.Context()))
	return unaware{h}
}

// withToken is a handle with another token.
type withToken struct {
	core.Handle
	token uint64
}

func (w withToken) Token() uint64       { return w.token }
func (w withToken) Unwrap() core.Handle { return w.Handle }
