package sqldbtest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"database/sql/driver"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/sqldb"
)

// onEachServer runs a test on each database that locks rows, in a new table with the records "a", "b" and "c".
func onEachServer(t *testing.T, test func(ctx context.Context, t *testing.T, db *sql.DB, table string, s *sqldb.Store)) {
	sources := Sources(t)
	delete(sources, "sqlite")
	for name, source := range sources {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second) // less than MySQL waits for a row by default
			defer cancel()
			db, dialect, err := Open(source)
			require.NoError(t, err)
			defer db.Close()
			table := "rows_" + strings.ToLower(rand.Text())
			s, err := sqldb.NewStore(db, dialect, &sqldb.Options{Table: table})
			require.NoError(t, err)
			defer s.Close()
			defer db.ExecContext(ctx, "DROP TABLE "+table)
			for _, key := range []string{"a", "b", "c"} {
				_, _, err := s.Swap(ctx, key, record.Record{}, record.Record{Version: 1})
				require.NoError(t, err)
			}
			test(ctx, t, db, table, s)
		})
	}
}

// While a row stays locked, a batch swaps the other rows, and a transaction gives up and keeps its connection.
func TestNobodyQueuesForALockedRow(t *testing.T) {
	t.Parallel()
	onEachServer(t, func(ctx context.Context, t *testing.T, db *sql.DB, table string, s *sqldb.Store) {
		keys := strings.Split("abcdefghijklmnopqrstuvwxyz", "") // For so many, MariaDB would rather scan the table.
		for _, key := range keys[3:] {
			_, _, err := s.Swap(ctx, key, record.Record{}, record.Record{Version: 1})
			require.NoError(t, err)
		}
		tx, err := db.BeginTx(ctx, nil)
		require.NoError(t, err)
		defer tx.Rollback()
		require.NoError(t, tx.QueryRowContext(ctx, "SELECT version FROM "+table+" WHERE name = 'b' FOR UPDATE").Scan(new(int64)))

		var swaps []record.Exchange
		var want []bool
		for _, key := range keys {
			swaps = append(swaps, record.Exchange{Key: key, Old: record.Record{Version: 1}, Next: record.Record{Version: 2}})
			want = append(want, key != "b")
		}
		swapped, _, err := s.SwapAll(ctx, swaps)
		require.NoError(t, err)
		require.Equal(t, want, swapped)

		connections := db.Stats().OpenConnections
		_, done, err := s.Change(ctx, "b", func(record.Record) (record.Record, bool) { return record.Record{Version: 2}, true })
		require.NoError(t, err)
		require.False(t, done)
		require.Equal(t, connections, db.Stats().OpenConnections)
	})
}

// A sweep does not wait for a locked row that is in use. MySQL would keep all rows before that one locked.
func TestASweepPassesALockedRow(t *testing.T) {
	t.Parallel()
	onEachServer(t, func(ctx context.Context, t *testing.T, db *sql.DB, table string, s *sqldb.Store) {
		for key := range strings.SplitSeq("defghijklmnopqrstuvwxyz", "") {
			_, _, err := s.Swap(ctx, key, record.Record{}, record.Record{Version: 1})
			require.NoError(t, err)
		}
		_, _, err := s.Swap(ctx, "m", record.Record{Version: 1}, record.Record{Version: 2, Value: []byte("held")})
		require.NoError(t, err)
		tx, err := db.BeginTx(ctx, nil)
		require.NoError(t, err)
		defer tx.Rollback()
		require.NoError(t, tx.QueryRowContext(ctx, "SELECT version FROM "+table+" WHERE name = 'm' FOR UPDATE").Scan(new(int64)))

		deleted, err := s.Sweep(ctx, 3)
		require.NoError(t, err)
		require.Equal(t, 25, deleted)
	})
}

// A batch also works on a table that a user has created without a primary key.
func TestABatchWithoutAPrimaryKey(t *testing.T) {
	t.Parallel()
	onEachServer(t, func(ctx context.Context, t *testing.T, db *sql.DB, table string, s *sqldb.Store) {
		if strings.HasSuffix(t.Name(), "/mariadb") { // The other dialects name no index.
			_, err := db.ExecContext(ctx, "ALTER TABLE "+table+" DROP PRIMARY KEY, ADD UNIQUE (name)")
			require.NoError(t, err)
		}
		swapped, _, err := s.SwapAll(ctx, []record.Exchange{
			{Key: "a", Old: record.Record{Version: 1}, Next: record.Record{Version: 2}},
			{Key: "b", Old: record.Record{Version: 1}, Next: record.Record{Version: 2}},
		})
		require.NoError(t, err)
		require.Equal(t, []bool{true, true}, swapped)
		deleted, err := s.Sweep(ctx, 2)
		require.NoError(t, err)
		require.Equal(t, 1, deleted)
	})
}

// The server ends the transaction of a client that has gone silent, and that client cannot commit afterwards.
func TestASilentClientLosesItsRow(t *testing.T) {
	t.Parallel()
	onEachServer(t, func(ctx context.Context, t *testing.T, _ *sql.DB, _ string, s *sqldb.Store) {
		_, done, _ := s.Change(ctx, "b", func(old record.Record) (record.Record, bool) {
			_, _, err := s.Swap(ctx, "b", record.Record{Version: 1}, record.Record{Version: 3})
			require.NoError(t, err)
			return record.Record{Version: 2}, old.Version == 1
		})
		require.False(t, done)
		r, err := s.Read(ctx, "b")
		require.NoError(t, err)
		require.EqualValues(t, 3, r.Version)
	})
}

// The requests begin the transaction, lock the row, and write it with the commit.
func TestATransactionOnPostgresTakesThreeRoundTrips(t *testing.T) {
	t.Parallel()
	source := sourceOf(t, "postgres")
	table := newTable(t, source)
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 300 * time.Millisecond
		n := newNetwork(t)
		connector, dialect := n.connector(t, "pgx", source)
		db := sql.OpenDB(connector)
		defer db.Close()
		s, err := sqldb.NewStore(db, dialect, &sqldb.Options{Table: table})
		require.NoError(t, err)
		defer s.Close()
		_, _, err = s.Swap(t.Context(), "a", record.Record{}, record.Record{Version: 1})
		require.NoError(t, err)

		n.setDelay(roundTrip)
		began := time.Now()
		requireChange(t, s)
		require.Equal(t, 3*roundTrip, time.Since(began))
	})
}

// requireChange changes the record "a" in a transaction, to a value with bytes that SQL would have to escape.
func requireChange(t *testing.T, s *sqldb.Store) (next record.Record) {
	t.Helper()
	_, done, err := s.Change(t.Context(), "a", func(old record.Record) (record.Record, bool) {
		next = record.Record{Version: old.Version + 1<<40, Value: []byte("'\\\x00\xff?$1;")}
		return next, true
	})
	require.NoError(t, err)
	require.True(t, done)
	return next
}

// Each driver stores a transaction's record. So does a wrapper that prepares every request, and so takes only one statement.
func TestTransactionsOfEachDriver(t *testing.T) {
	t.Parallel()
	source := sourceOf(t, "postgres")
	dsn := strings.TrimPrefix(source, "postgres ")
	pgx, err := stdlib.GetDefaultDriver().(driver.DriverContext).OpenConnector(dsn)
	require.NoError(t, err)
	libpq, err := pq.NewConnector(dsn)
	require.NoError(t, err)
	connectors := map[string]driver.Connector{
		"pgx": pgx, "lib/pq": libpq,
		"pgx, prepared": &oldServer{Connector: pgx}, "lib/pq, prepared": &oldServer{Connector: libpq},
	}
	for name, connector := range connectors {
		t.Run(name, func(t *testing.T) {
			db := sql.OpenDB(connector)
			defer db.Close()
			s, err := sqldb.NewStore(db, sqldb.PostgreSQL, &sqldb.Options{Table: newTable(t, source)})
			require.NoError(t, err)
			defer s.Close()
			_, _, err = s.Swap(t.Context(), "a", record.Record{}, record.Record{Version: 1})
			require.NoError(t, err)
			for range 2 {
				want := requireChange(t, s)
				got, err := s.Read(t.Context(), "a")
				require.NoError(t, err)
				require.Equal(t, want, record.Record{Version: got.Version, Value: got.Value})
			}
		})
	}
}

// Only the first transaction finds that it must pass the name as an argument.
func TestTransactionsOnAColumnOfText(t *testing.T) {
	t.Parallel()
	table := uniqueName()
	db, s := newStore(t, sourceOf(t, "postgres"), table)
	execute(t, db, "CREATE TABLE "+table+" (name text PRIMARY KEY, version bigint NOT NULL, value bytea NOT NULL)")
	_, _, err := s.Swap(t.Context(), "a", record.Record{}, record.Record{Version: 1})
	require.NoError(t, err)
	_, _, err = s.Change(t.Context(), "a", func(record.Record) (record.Record, bool) { return record.Record{Version: 2}, true })
	require.NoError(t, err)
	requireChange(t, s)
}

// An oldServer makes connections on which SKIP LOCKED is a syntax error, as on MySQL 5.7. They prepare every request.
type oldServer struct {
	driver.Connector
	refusals atomic.Int32
}

func (s *oldServer) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := s.Connector.Connect(ctx)
	return oldServerConn{conn, s}, err
}

type oldServerConn struct {
	driver.Conn
	server *oldServer
}

func (c oldServerConn) Prepare(text string) (driver.Stmt, error) {
	if strings.Contains(text, "SKIP LOCKED") {
		c.server.refusals.Add(1)
	}
	return c.Conn.Prepare(strings.ReplaceAll(text, "SKIP LOCKED", "SKIP NOTHING"))
}

// A server without SKIP LOCKED is asked once, and each batch reports what it has really swapped.
func TestBatchesWithoutSkipLocked(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"postgres", "mariadb"} {
		t.Run(name, func(t *testing.T) {
			ctx := t.Context()
			source := sourceOf(t, name)
			direct, dialect, err := Open(source)
			require.NoError(t, err)
			defer direct.Close()
			_, dsn, _ := strings.Cut(source, " ")
			connector, err := direct.Driver().(driver.DriverContext).OpenConnector(dsn)
			require.NoError(t, err)
			server := &oldServer{Connector: connector}
			db := sql.OpenDB(server)
			defer db.Close()
			table := uniqueName()
			s, err := sqldb.NewStore(db, dialect, &sqldb.Options{Table: table})
			require.NoError(t, err)
			defer s.Close()
			defer direct.ExecContext(ctx, "DROP TABLE "+table)
			for _, key := range []string{"a", "b"} {
				_, _, err := s.Swap(ctx, key, record.Record{}, record.Record{Version: 1})
				require.NoError(t, err)
			}

			current := record.Record{Version: 1}
			for batch := range 3 {
				next := record.Record{Version: current.Version + 1}
				swapped, _, err := s.SwapAll(ctx, []record.Exchange{
					{Key: "a", Old: current, Next: next},
					{Key: "b", Old: record.Record{Version: 99}, Next: record.Record{Version: 100}},
				})
				require.NoError(t, err)
				current, err = s.Read(ctx, "a")
				require.NoError(t, err)
				require.Equal(t, []bool{current.Version == next.Version, false}, swapped)
				require.True(t, swapped[0] || batch == 0, "only the refused batch may leave its swaps to the caller")
			}
			require.EqualValues(t, 1, server.refusals.Load())
		})
	}
}

// The names of MySQL's columns have no case. A table that spells them in upper case needs the index hint too, or a batch
// would scan the table, and wait for the locked row.
func TestABatchSkipsALockedRowWhateverTheCaseOfTheColumns(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second) // less than MySQL waits for a row by default
	defer cancel()
	table := uniqueName()
	db, s := newStore(t, sourceOf(t, "mariadb"), table)
	execute(t, db, "CREATE TABLE "+table+" (NAME varbinary(255) PRIMARY KEY, VERSION bigint NOT NULL, VALUE mediumblob NOT NULL)")
	defer execute(t, db, "DROP TABLE "+table)
	var swaps []record.Exchange
	var want []bool
	for key := range strings.SplitSeq("abcdefghijklmnopqrstuvwxyz", "") { // For so many, MariaDB would rather scan the table.
		_, _, err := s.Swap(ctx, key, record.Record{}, record.Record{Version: 1})
		require.NoError(t, err)
		swaps = append(swaps, record.Exchange{Key: key, Old: record.Record{Version: 1}, Next: record.Record{Version: 2}})
		want = append(want, key != "b")
	}
	tx, err := db.BeginTx(ctx, nil)
	require.NoError(t, err)
	defer tx.Rollback()
	require.NoError(t, tx.QueryRowContext(ctx, "SELECT version FROM "+table+" WHERE name = 'b' FOR UPDATE").Scan(new(int64)))

	swapped, _, err := s.SwapAll(ctx, swaps)
	require.NoError(t, err)
	require.Equal(t, want, swapped)
}
