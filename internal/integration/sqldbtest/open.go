// Package sqldbtest tests package sqldb on real databases, through the drivers that people use.
package sqldbtest

import (
	"database/sql"
	"fmt"
	"os"
	"strings"
	"testing"

	_ "github.com/go-sql-driver/mysql" // The tests use these three drivers.
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	"github.com/distlock/distlock-go/sqldb"
)

// Open opens a database by its kind and its data source, such as
//
//	postgres postgres://postgres@127.0.0.1/postgres
//	mysql root@tcp(127.0.0.1:3306)/test
//	sqlite /tmp/locks.db
func Open(source string) (*sql.DB, sqldb.Dialect, error) {
	kind, dsn, _ := strings.Cut(source, " ")
	switch kind {
	case "postgres":
		db, err := sql.Open("pgx", dsn)
		return limited(db, 16), sqldb.PostgreSQL, err
	case "mysql":
		db, err := sql.Open("mysql", dsn)
		return limited(db, 16), sqldb.MySQL, err
	case "sqlite":
		db, err := sql.Open("sqlite", "file:"+dsn+"?_pragma=busy_timeout(10000)&_pragma=journal_mode(wal)&_pragma=synchronous(normal)")
		return limited(db, 1), sqldb.SQLite, err
	}
	return nil, 0, fmt.Errorf("there is no database %q", kind)
}

func limited(db *sql.DB, n int) *sql.DB {
	if db != nil {
		db.SetMaxOpenConns(n)
		db.SetMaxIdleConns(n)
	}
	return db
}

// servers returns the addresses of the database servers, by name. A missing server is left out, and shows as a
// skipped subtest, or fails the test if servers are required. CockroachDB is never required.
func servers(t *testing.T) map[string]string {
	t.Helper()
	found := make(map[string]string)
	for name, variable := range map[string]string{
		"postgres":  "DISTLOCK_TEST_POSTGRES",
		"pgbouncer": "DISTLOCK_TEST_PGBOUNCER_TRANSACTION",
		"mariadb":   "DISTLOCK_TEST_MARIADB", // or MySQL
		"cockroach": "DISTLOCK_TEST_COCKROACH",
	} {
		if address := os.Getenv(variable); address != "" {
			found[name] = address
			continue
		}
		t.Run(name, func(t *testing.T) {
			required := os.Getenv("DISTLOCK_REQUIRE_SERVERS") == "1" && name != "cockroach"
			if required {
				t.Fatalf("%s is not set", variable)
			}
			t.Skipf("%s is not set", variable)
		})
	}
	return found
}

func sqliteSource(t *testing.T) string { return "sqlite " + t.TempDir() + "/locks.db" }

// Sources returns the databases to test, by name: SQLite in a new directory, and the servers that
// the environment names.
func Sources(t *testing.T) map[string]string {
	t.Helper()
	all := map[string]string{"sqlite": sqliteSource(t)}
	for name, address := range servers(t) {
		switch name {
		case "mariadb":
			all[name] = "mysql " + address
		case "pgbouncer":
			all[name] = "postgres " + address + "&default_query_exec_mode=exec"
		default:
			all[name] = "postgres " + address
		}
	}
	return all
}
