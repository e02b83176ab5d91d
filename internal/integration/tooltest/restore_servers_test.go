//go:build unix

package tooltest

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/sqldb"
)

// restoreBlocks returns the code below a heading of docs/restore.md. The test must know each block.
func restoreBlocks(t *testing.T, heading string, count int) (blocks []string) {
	page, err := os.ReadFile("../../../docs/restore.md")
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(page), "## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	for _, match := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, match[1])
	}
	require.Len(t, blocks, count, heading)
	return blocks
}

// A restorable is a server, and the manual's commands for it.
type restorable struct {
	url     string  // of the locks; further parameters may follow
	fences  *sql.DB // the database that leaders write to
	dialect sqldb.Dialect
	backUp  func()
	restore func()
}

// adminShell returns a function that runs a block of the manual, with the variables that the manual names.
func adminShell(t *testing.T, shell func(context.Context, string) error, variables string) func(string) {
	err := shell(t.Context(), "mkdir backup")
	if testenv.Unavailable(err) {
		t.Skip(err)
	}
	require.NoError(t, err)
	return func(script string) {
		require.NoError(t, shell(t.Context(), `export BACKUP="$HOME/backup" `+variables+"\n"+script), script)
	}
}

func openFences(t *testing.T, driver, source string) *sql.DB {
	db, err := sql.Open(driver, source)
	require.NoError(t, err)
	db.SetMaxIdleConns(0) // A restore ends connections.
	t.Cleanup(func() { db.Close() })
	return db
}

// failedOverPostgres returns a server on its second timeline, whose tokens a new cluster does not reach.
func failedOverPostgres(t *testing.T) (*testenv.Postgres, restorable, func(string)) {
	former := testenv.NewPostgres(t, testenv.PostgresConfig{})
	pg := testenv.NewPostgres(t, testenv.PostgresConfig{StandbyOf: former, Durable: true, InMemory: true})
	require.NoError(t, pg.Promote(t.Context()))
	require.NoError(t, former.Kill())
	sh := adminShell(t, pg.Shell, fmt.Sprintf(`PGDATA="$HOME/data" PGHOST=127.0.0.1 PGPORT=%d PGUSER=postgres`, pg.Port()))
	sh("createdb app")
	url := "postgres://postgres@" + pg.Addr() + "/app?sslmode=disable"
	return pg, restorable{url: url, fences: openFences(t, "pgx", url), dialect: sqldb.PostgreSQL}, sh
}

func postgresDump(t *testing.T) restorable {
	pg, r, sh := failedOverPostgres(t)
	blocks := restoreBlocks(t, "From a dump", 2)
	r.backUp = func() { sh(blocks[0]) }
	r.restore = func() {
		require.NoError(t, pg.RebuildEmpty(t.Context()))
		sh(blocks[1])
	}
	return r
}

func postgresBaseBackup(t *testing.T) restorable {
	pg, r, sh := failedOverPostgres(t)
	blocks := restoreBlocks(t, "From a base backup", 2)
	r.backUp = func() { sh(blocks[0]) }
	r.restore = func() {
		require.NoError(t, pg.Stop(t.Context(), testenv.Fast))
		sh(blocks[1])
		require.NoError(t, pg.Start(t.Context()))
		sh("rm -r backup/base data.before-restore.*")
	}
	return r
}

func mariadbDump(t *testing.T) restorable {
	m := testenv.NewMariaDB(t, testenv.MariaDBConfig{InMemory: true, Settings: map[string]string{"innodb_flush_log_at_trx_commit": "1"}})
	sh := adminShell(t, m.Shell, "")
	sh("mysql -e 'CREATE DATABASE app'")
	blocks := restoreBlocks(t, "MySQL and MariaDB", 2)
	return restorable{
		url: "mysql://root@" + m.Addr() + "/app?mode=table", fences: openFences(t, "mysql", "root@tcp("+m.Addr()+")/app"), dialect: sqldb.MySQL,
		backUp:  func() { sh(blocks[0]) },
		restore: func() { sh(blocks[1]) },
	}
}

func redisSnapshot(appendOnly bool) func(*testing.T) restorable {
	return func(t *testing.T) restorable {
		r := testenv.NewRedis(t, testenv.RedisConfig{Durable: appendOnly, Here: true, Settings: map[string]string{"save": "3600 1"}})
		sh := adminShell(t, r.Shell, `REDIS_DIR="$HOME" REDIS_URL=`+r.URL())
		blocks := restoreBlocks(t, "Redis", 3)
		return restorable{
			url: r.URL() + "?namespace=app", fences: openFences(t, "pgx", testenv.NewPostgres(t, testenv.PostgresConfig{}).URL()), dialect: sqldb.PostgreSQL,
			backUp: func() { sh(blocks[0]) },
			restore: func() {
				require.NoError(t, r.Stop(t.Context()))
				sh(blocks[1])
				if appendOnly {
					sh(blocks[2])
				}
				require.NoError(t, r.Start(t.Context()))
			},
		}
	}
}
