package sqldbtest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/sqldb"
)

// mariadb returns the data source of MariaDB or MySQL, the name of its variable for the isolation level,
// and whether it has an Oracle mode.
func mariadb(t *testing.T) (source, isolation string, oracle bool) {
	t.Helper()
	source = backends.Variable(t, "DISTLOCK_TEST_MARIADB")
	db, err := sql.Open("mysql", source)
	require.NoError(t, err)
	defer db.Close()
	var version, value string
	require.NoError(t, db.QueryRow("SELECT VERSION()").Scan(&version))
	require.NoError(t, db.QueryRow("SHOW VARIABLES WHERE variable_name IN ('transaction_isolation', 'tx_isolation')").Scan(&isolation, &value))
	return source, isolation, strings.Contains(version, "MariaDB")
}

// A program may use MySQL and MariaDB in other SQL modes than the default, which change the meaning of
// statements.
func TestModes(t *testing.T) {
	source, isolation, oracle := mariadb(t)
	modes := []string{"ANSI,TRADITIONAL,NO_BACKSLASH_ESCAPES,HIGH_NOT_PRECEDENCE,NO_UNSIGNED_SUBTRACTION"}
	if oracle {
		modes = append(modes, "ORACLE,EMPTY_STRING_IS_NULL")
	}
	for _, mode := range modes {
		t.Run(mode, func(t *testing.T) {
			recordtest.Run(t, func(t testing.TB) record.Store {
				db, dialect, err := Open("mysql " + source + "?clientFoundRows=true&sql_safe_updates=1&completion_type=1&time_zone=%27%2B05:30%27&" +
					isolation + "=%27SERIALIZABLE%27&sql_mode=%27" + mode + "%27")
				require.NoError(t, err)
				t.Cleanup(func() { db.Close() })
				s, err := sqldb.NewStore(db, dialect, &sqldb.Options{Table: "modes_" + mode[:4]})
				require.NoError(t, err)
				return s
			})
		})
	}
}

// The same goes for the settings of PostgreSQL.
func TestModesOfPostgres(t *testing.T) {
	source := backends.Variable(t, "DISTLOCK_TEST_POSTGRES")
	for name, mode := range map[string]string{
		"serializable":    "&default_transaction_isolation=serializable&standard_conforming_strings=off&bytea_output=escape&TimeZone=Asia/Kolkata",
		"simple protocol": "&default_query_exec_mode=simple_protocol",
	} {
		t.Run(name, func(t *testing.T) {
			recordtest.Run(t, func(t testing.TB) record.Store {
				db, dialect, err := Open("postgres " + source + mode)
				require.NoError(t, err)
				t.Cleanup(func() { db.Close() })
				s, err := sqldb.NewStore(db, dialect, &sqldb.Options{Table: "modes"})
				require.NoError(t, err)
				return s
			})
		})
	}
}

// A session of MySQL that does not commit each statement still gets locks that others see, and goes back
// to the program as it was. That also holds if the program changes the session after the first lock.
func TestSessionsWithoutAutocommit(t *testing.T) {
	t.Parallel()
	source, _, _ := mariadb(t)
	_, other := providerWithTable(t, "mysql "+source, "autocommit")
	for name, c := range map[string]struct {
		params, variable, want string
		later                  []string
	}{
		"from the start": {"?autocommit=0", "autocommit", "0", nil},
		"later":          {"", "autocommit", "0", []string{"SET autocommit = 0"}},
		"chained":        {"?completion_type=1", "completion_type", "CHAIN", []string{"START TRANSACTION", "COMMIT"}},
	} {
		t.Run(name, func(t *testing.T) {
			db, p := providerWithTable(t, "mysql "+source+c.params, "autocommit")
			db.SetMaxOpenConns(1)
			lock := rand.Text()
			require.NoError(t, core.Do(t.Context(), p.NewLock(lock), func(context.Context) error { return nil }))
			execute(t, db, c.later...)
			h, err := p.NewLock(lock).TryAcquire(t.Context())
			require.NoError(t, err)
			_, err = other.NewLock(lock).TryAcquire(t.Context())
			require.ErrorIs(t, err, core.ErrNotAcquired)
			require.NoError(t, h.Release(t.Context()))
			_, err = other.NewLock(lock).TryAcquire(t.Context())
			require.NoError(t, err)
			var got string
			require.NoError(t, db.QueryRow("SELECT @@SESSION."+c.variable).Scan(&got))
			require.Equal(t, c.want, got)
		})
	}
}

// Reads never return a change that is not committed, whatever the isolation level of the session is.
func TestReadUncommitted(t *testing.T) {
	t.Parallel()
	source, isolation, _ := mariadb(t)
	db, s := newStore(t, "mysql "+source+"?"+isolation+"=%27READ-UNCOMMITTED%27", "uncommitted")
	key := rand.Text()
	_, done, err := s.Swap(t.Context(), key, record.Record{}, record.Record{Version: 1})
	require.NoError(t, err)
	require.True(t, done)
	tx, err := db.Begin()
	require.NoError(t, err)
	defer tx.Rollback()
	_, err = tx.Exec("UPDATE uncommitted SET version = 2 WHERE name = ?", key)
	require.NoError(t, err)
	r, err := s.Read(t.Context(), key)
	require.NoError(t, err)
	require.EqualValues(t, 1, r.Version)
}

// After a failover behind one address the open connections are read-only, and new ones are not.
func TestReadOnlyConnectionsAreReplaced(t *testing.T) {
	t.Parallel()
	for name, readOnly := range map[string]string{
		"mariadb": "SET SESSION TRANSACTION READ ONLY", "postgres": "SET default_transaction_read_only = on",
	} {
		t.Run(name, func(t *testing.T) {
			db, p := newProcess(t, sourceOf(t, name), time.Minute)
			require.NoError(t, core.Do(t.Context(), p.NewLock(rand.Text()), func(context.Context) error { return nil }))
			conns := takeConns(t, db, 8)
			for _, conn := range conns {
				_, err := conn.ExecContext(t.Context(), readOnly)
				require.NoError(t, err)
				conn.Close()
			}
			_, err := p.NewLock(rand.Text()).TryAcquire(t.Context())
			require.NoError(t, err)
		})
	}
}
