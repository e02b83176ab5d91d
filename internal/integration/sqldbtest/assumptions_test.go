package sqldbtest

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"net/url"
	"reflect"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"
	"gorm.io/gorm"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/sqldb"
)

func openDB(t *testing.T, driverName, dsn string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driverName, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { db.Close() })
	return db
}

// eachDriver runs a subtest with a database of each driver.
func eachDriver(t *testing.T, test func(*testing.T, *sql.DB, sqldb.Dialect)) {
	for name, d := range map[string]struct {
		dialect  sqldb.Dialect
		variable string
	}{
		"pgx":      {sqldb.PostgreSQL, "DISTLOCK_TEST_POSTGRES"},
		"postgres": {sqldb.PostgreSQL, "DISTLOCK_TEST_POSTGRES"},
		"mysql":    {sqldb.MySQL, "DISTLOCK_TEST_MARIADB"},
		"sqlite":   {dialect: sqldb.SQLite},
	} {
		t.Run(name, func(t *testing.T) {
			dsn := t.TempDir() + "/locks.db"
			if d.variable != "" {
				dsn = backends.Variable(t, d.variable)
			}
			test(t, openDB(t, name, dsn), d.dialect)
		})
	}
}

// tryLock returns the error of a new provider's first lock.
func tryLock(t *testing.T, db *sql.DB, d sqldb.Dialect, opts *sqldb.Options) error {
	t.Helper()
	p, err := sqldb.New(db, d, opts)
	require.NoError(t, err)
	defer p.Close()
	_, err = p.NewLock(t.Name()).TryAcquire(t.Context())
	return err
}

// Package sqldb finds the code by the name of a method or a field. For a missing table, SQLite's text counts too.
func TestAssumesSQLDriversShowTheCodeOfAnError(t *testing.T) {
	eachDriver(t, func(t *testing.T, db *sql.DB, d sqldb.Dialect) {
		err := tryLock(t, db, d, &sqldb.Options{Table: "never_created", NoCreate: true})
		require.Equal(t, core.Misconfigured, core.Explain(err).Class, "%v", err)
		require.ErrorContains(t, err, "CREATE TABLE")
	})
}

// The pointer tells which server a connection leads to. Otherwise the check of the address would forget that at each use.
func TestAssumesSQLDriversKeepOnePointerForAConnection(t *testing.T) {
	eachDriver(t, func(t *testing.T, db *sql.DB, _ sqldb.Dialect) {
		first := driverConn(t, db)
		require.Equal(t, reflect.Pointer, reflect.TypeOf(first).Kind())
		require.Same(t, first, driverConn(t, db))
	})
}

// driverConn returns the driver's side of a connection, which is idle afterwards.
func driverConn(t *testing.T, db *sql.DB) (inner any) {
	conn, err := db.Conn(t.Context())
	require.NoError(t, err)
	defer conn.Close()
	require.NoError(t, conn.Raw(func(c any) error {
		inner = c
		return nil
	}))
	return inner
}

// The option Failover recognizes a pooler by that ID. Package sqldb calls Conn, PgConn and PID by their names.
func TestAssumesPgxShowsTheAnnouncedProcessID(t *testing.T) {
	db := openDB(t, "pgx", backends.Variable(t, "DISTLOCK_TEST_POSTGRES"))
	var pid uint32
	require.NoError(t, db.QueryRowContext(t.Context(), "SELECT pg_backend_pid()").Scan(&pid))
	conn, ok := driverConn(t, db).(interface{ Conn() *pgx.Conn })
	require.True(t, ok)
	require.Equal(t, pid, conn.Conn().PgConn().PID())
}

// A provider of a URL sends bytes as such a text, and passes the mode as an argument. A program's own *sql.DB
// must name the same row, even in a column of the type text.
func TestAssumesPgxSendsBytesAsHexWithoutPreparing(t *testing.T) {
	db := openDB(t, "pgx", backends.Variable(t, "DISTLOCK_TEST_POSTGRES"))
	for _, args := range [][]any{
		{pgx.QueryExecModeExec, []byte("a"), []byte("a")},
		{pgx.QueryExecModeExec, `\x61`, `\x61`},
		{pgx.QueryExecModeCacheStatement, `\x61`, `\x61`},
	} {
		var text, bytes string
		require.NoError(t, db.QueryRowContext(t.Context(), "SELECT $1::text, $2::bytea", args...).Scan(&text, &bytes))
		require.Equal(t, []string{`\x61`, "a"}, []string{text, bytes}, "%v", args)
	}
}

func TestAssumesPostgresDriversTextsOfAServerWithoutTLS(t *testing.T) {
	for _, name := range []string{"pgx", "postgres"} {
		u, err := url.Parse(backends.Variable(t, "DISTLOCK_TEST_POSTGRES"))
		require.NoError(t, err)
		u.RawQuery = "sslmode=require"
		require.ErrorContains(t, tryLock(t, openDB(t, name, u.String()), sqldb.PostgreSQL, nil), "the server has no TLS on that port", name)
	}
}

// The driver's own refusals have no number.
func TestAssumesMySQLDriverTextsOfAnImpossibleLogin(t *testing.T) {
	for _, err := range []error{mysql.ErrCleartextPassword, mysql.ErrNativePassword, mysql.ErrOldPassword, mysql.ErrUnknownPlugin} {
		db := sql.OpenDB(failingConnector{err})
		require.Equal(t, core.Denied, core.Explain(tryLock(t, db, sqldb.MySQL, &sqldb.Options{CloseDB: true})).Class, "%v", err)
	}
}

type failingConnector struct{ err error }

func (c failingConnector) Connect(context.Context) (driver.Conn, error) { return nil, c.err }
func (failingConnector) Driver() driver.Driver                          { return nil }

func TestAssumesDatabaseSQLTextOfAClosedDatabase(t *testing.T) {
	db := openDB(t, "sqlite", t.TempDir()+"/locks.db")
	require.NoError(t, db.Close())
	require.ErrorIs(t, tryLock(t, db, sqldb.SQLite, nil), core.ErrClosed)
}

// The error of a full pool reads that field, to tell whether goose waits for its own connection.
func TestAssumesDatabaseSQLFieldOfAConnectionsDatabase(t *testing.T) {
	field, _ := reflect.TypeFor[sql.Conn]().FieldByName("db")
	require.Equal(t, reflect.TypeFor[*sql.DB](), field.Type)
}

// FenceOn recognizes a transaction by Commit and Rollback. On a pool, a fence would end with its own statement.
func TestAssumesGORMAndSqlxCanCommitOnlyATransaction(t *testing.T) {
	for _, pool := range []any{new(gorm.PreparedStmtDB), new(sqlx.DB), new(sqlx.Conn)} {
		require.NotImplements(t, (*driver.Tx)(nil), pool)
	}
	for _, tx := range []any{new(gorm.PreparedStmtTX), new(sqlx.Tx)} {
		require.Implements(t, (*driver.Tx)(nil), tx)
	}
}
