package sqldbtest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"database/sql/driver"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/sqldb"
)

// sourceOf returns one of the [Sources], or skips the test.
func sourceOf(t *testing.T, name string) string {
	t.Helper()
	if name == "sqlite" { // Sources may start subtests, which a test in virtual time cannot.
		return sqliteSource(t)
	}
	source := Sources(t)[name]
	if source == "" {
		t.Skipf("there is no server for %s", name)
	}
	return source
}

// newStore returns a store in a table, and its database.
func newStore(t *testing.T, source, table string) (*sql.DB, *sqldb.Store) {
	t.Helper()
	db, dialect, err := Open(source)
	require.NoError(t, err)
	t.Cleanup(func() { db.Close() })
	s, err := sqldb.NewStore(db, dialect, &sqldb.Options{Table: table})
	require.NoError(t, err)
	t.Cleanup(func() { s.Close() })
	return db, s
}

// uniqueName returns a name for a table, a schema, a role or a database.
func uniqueName() string { return "t_" + strings.ToLower(rand.Text()[:16]) }

// requireNoWriteCounts tries each kind of write on the record "a", which has version 1.
func requireNoWriteCounts(t *testing.T, s *sqldb.Store) {
	t.Helper()
	old, next := record.Record{Version: 1}, record.Record{Version: 2}
	_, done, err := s.Swap(t.Context(), "a", old, next)
	require.NoError(t, err)
	require.False(t, done, "update")
	_, done, err = s.Swap(t.Context(), "new", record.Record{}, next)
	require.NoError(t, err)
	require.False(t, done, "insert")
	all, _, err := s.SwapAll(t.Context(), []record.Exchange{{Key: "a", Old: old, Next: next}})
	require.NoError(t, err)
	require.Equal(t, []bool{false}, all)
	_, done, err = s.Change(t.Context(), "a", func(record.Record) (record.Record, bool) { return next, true })
	require.NoError(t, err)
	require.False(t, done, "transaction")
	r, err := s.Read(t.Context(), "a")
	require.NoError(t, err)
	require.EqualValues(t, 1, r.Version)
}

// A write whose row is returned and whose commit then fails does not count.
func TestFailedCommit(t *testing.T) {
	t.Parallel()
	t.Run("postgres", func(t *testing.T) {
		table := uniqueName()
		db, s := newStore(t, sourceOf(t, "postgres"), table)
		_, _, err := s.Swap(t.Context(), "a", record.Record{}, record.Record{Version: 1})
		require.NoError(t, err)
		execute(t, db,
			"CREATE FUNCTION "+table+"() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE serialization_failure; END'",
			"CREATE CONSTRAINT TRIGGER fail AFTER INSERT OR UPDATE ON "+table+" INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION "+table+"()")
		requireNoWriteCounts(t, s)
	})
	t.Run("postgres, suppressed by a trigger", func(t *testing.T) {
		table := uniqueName()
		db, s := newStore(t, sourceOf(t, "postgres"), table)
		_, _, err := s.Swap(t.Context(), "a", record.Record{}, record.Record{Version: 1})
		require.NoError(t, err)
		execute(t, db,
			"CREATE FUNCTION "+table+"() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'",
			"CREATE TRIGGER skip BEFORE INSERT OR UPDATE ON "+table+" FOR EACH ROW EXECUTE FUNCTION "+table+"()")
		requireNoWriteCounts(t, s)
	})
	t.Run("sqlite", func(t *testing.T) { // With its default journal, a reader keeps a writer from committing.
		db, err := sql.Open("sqlite", "file:"+t.TempDir()+"/locks.db")
		require.NoError(t, err)
		defer db.Close()
		s, err := sqldb.NewStore(db, sqldb.SQLite, nil)
		require.NoError(t, err)
		defer s.Close()
		_, _, err = s.Swap(t.Context(), "a", record.Record{}, record.Record{Version: 1})
		require.NoError(t, err)
		reader, err := db.Begin()
		require.NoError(t, err)
		defer reader.Rollback()
		require.NoError(t, reader.QueryRow("SELECT count(*) FROM "+sqldb.DefaultTable).Scan(new(int)))
		requireNoWriteCounts(t, s)
	})
}

// Writes are committed synchronously on PostgreSQL, and leave the session's setting as it was.
func TestWritesAreSynchronous(t *testing.T) {
	t.Parallel()
	table := uniqueName()
	db, s := newStore(t, sourceOf(t, "postgres")+"&synchronous_commit=off", table)
	db.SetMaxOpenConns(1)
	_, err := s.Read(t.Context(), "a")
	require.NoError(t, err)
	execute(t, db,
		"CREATE FUNCTION "+table+"() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN ASSERT current_setting('synchronous_commit') <> 'off'; RETURN NULL; END$$",
		"CREATE CONSTRAINT TRIGGER look AFTER INSERT OR UPDATE ON "+table+" INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION "+table+"()")
	for version := range uint64(2) {
		_, done, err := s.Swap(t.Context(), "a", record.Record{Version: version}, record.Record{Version: version + 1})
		require.NoError(t, err)
		require.True(t, done)
	}
	all, _, err := s.SwapAll(t.Context(), []record.Exchange{{Key: "a", Old: record.Record{Version: 2}, Next: record.Record{Version: 3}}})
	require.NoError(t, err)
	require.Equal(t, []bool{true}, all)
	_, done, err := s.Change(t.Context(), "a", func(record.Record) (record.Record, bool) { return record.Record{Version: 4}, true })
	require.NoError(t, err)
	require.True(t, done)
	var setting string
	require.NoError(t, db.QueryRow("SHOW synchronous_commit").Scan(&setting))
	require.Equal(t, "off", setting)
}

// A replyLoser makes connections that, once lose is set, run the next statement and then report a bad
// connection, as lib/pq does if the reply is lost.
type replyLoser struct {
	driver.Connector
	lose atomic.Bool
}

func (l *replyLoser) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := l.Connector.Connect(ctx)
	return lossyConn{conn, l}, err
}

type lossyConn struct {
	driver.Conn
	loser *replyLoser
}

func (c lossyConn) ExecContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Result, error) {
	result, err := c.Conn.(driver.ExecerContext).ExecContext(ctx, text, args)
	if c.loser.lose.CompareAndSwap(true, false) {
		return nil, driver.ErrBadConn
	}
	return result, err
}

func (c lossyConn) QueryContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Rows, error) {
	return c.Conn.(driver.QueryerContext).QueryContext(ctx, text, args)
}

// A transaction whose reply is lost has an unknown outcome. It is not repeated, and does not count as refused.
func TestALostReplyToACommit(t *testing.T) {
	t.Parallel()
	source := sourceOf(t, "postgres")
	connector, err := pq.NewConnector(strings.TrimPrefix(source, "postgres "))
	require.NoError(t, err)
	loser := &replyLoser{Connector: connector}
	db := sql.OpenDB(loser)
	defer db.Close()
	s, err := sqldb.NewStore(db, sqldb.PostgreSQL, &sqldb.Options{Table: newTable(t, source)})
	require.NoError(t, err)
	defer s.Close()
	_, _, err = s.Swap(t.Context(), "a", record.Record{}, record.Record{Version: 1})
	require.NoError(t, err)

	_, _, err = s.Change(t.Context(), "a", func(old record.Record) (record.Record, bool) {
		loser.lose.Store(true)
		return record.Record{Version: old.Version + 1}, true
	})
	require.ErrorContains(t, err, "before the reply")
	r, err := s.Read(t.Context(), "a")
	require.NoError(t, err)
	require.EqualValues(t, 2, r.Version)
}

// A release that is sent twice does not report that the lock had been lost.
func TestReleaseSentTwice(t *testing.T) {
	t.Parallel()
	source, _, _ := mariadb(t)
	connector, err := mysql.MySQLDriver{}.OpenConnector(source)
	require.NoError(t, err)
	loser := &replyLoser{Connector: connector}
	p, err := sqldb.New(sql.OpenDB(loser), sqldb.MySQL, &sqldb.Options{CloseDB: true})
	require.NoError(t, err)
	defer p.Close()
	h, err := p.NewLock(rand.Text()).Acquire(t.Context())
	require.NoError(t, err)
	loser.lose.Store(true)
	require.NoError(t, h.Release(t.Context()))
	require.False(t, loser.lose.Load())
}
