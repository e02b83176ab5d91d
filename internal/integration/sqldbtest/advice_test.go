package sqldbtest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/sqldb"
)

// mysqlConstructors returns each way from the driver's connection string to a provider.
func mysqlConstructors() map[string]func(t *testing.T, dsn string) core.Provider {
	return map[string]func(*testing.T, string) core.Provider{
		"URL": func(t *testing.T, dsn string) core.Provider { return open(t, "mysql://"+dsn) },
		"New": func(t *testing.T, dsn string) core.Provider {
			_, p := providerWithTable(t, "mysql "+dsn, "")
			return p
		},
		"Open": func(t *testing.T, dsn string) core.Provider {
			connector, err := mysql.MySQLDriver{}.OpenConnector(dsn)
			require.NoError(t, err)
			p, err := sqldb.Open(t.Context(), connector, sqldb.MySQL, nil)
			require.NoError(t, err)
			t.Cleanup(func() { p.Close() })
			return p
		},
	}
}

func lockOnce(ctx context.Context, p core.Provider) error {
	h, err := p.NewLock(rand.Text()).TryAcquire(ctx)
	if err != nil {
		return err
	}
	return h.Release(ctx)
}

// Each mistake has its class, and the same provider works once an administrator has followed the advice.
func TestAdviceOnMySQL(t *testing.T) {
	t.Parallel()
	server := testenv.NewMariaDB(t, testenv.MariaDBConfig{Settings: map[string]string{"log-bin": "binlog", "loose-max_password_errors": "2"}})
	admin, err := sql.Open("mysql", server.DSN())
	require.NoError(t, err)
	defer admin.Close()
	for name, construct := range mysqlConstructors() {
		t.Run(name, func(t *testing.T) {
			follow := func(dsn string, class core.ErrorClass, advice, statement string) {
				t.Helper()
				p := construct(t, dsn)
				err := lockOnce(t.Context(), p)
				require.Equal(t, class, core.Explain(err).Class, err)
				require.Contains(t, core.Explain(err).Fix, advice)
				execute(t, admin, statement)
				require.NoError(t, lockOnce(t.Context(), p))
			}
			account := name + "@'127.0.0.1'"
			as := func(login string) string { return strings.Replace(server.DSN(), "root", login, 1) }
			dsn := as(name + ":hunter2")
			execute(t, admin, "CREATE USER "+account+" IDENTIFIED BY 'hunter2' /*!80019 FAILED_LOGIN_ATTEMPTS 2 PASSWORD_LOCK_TIME 1 */ ACCOUNT LOCK",
				"GRANT ALL ON test.* TO "+account)
			follow(dsn, core.Denied, "ACCOUNT UNLOCK", "ALTER USER "+account+" ACCOUNT UNLOCK")

			for _, login := range []string{name + ":hunter3", name + ":hunter3", name + ":hunter3", ":hunter3"} {
				err := lockOnce(t.Context(), construct(t, as(login)))
				require.Equal(t, core.Denied, core.Explain(err).Class, err)
				require.NotContains(t, err.Error(), "hunter3")
			}
			follow(dsn, core.Denied, "refused logins have blocked", "ALTER USER "+account+" ACCOUNT UNLOCK")

			execute(t, admin, "ALTER USER "+account+" PASSWORD EXPIRE")
			follow(dsn, core.Denied, "IDENTIFIED BY", "ALTER USER "+account+" IDENTIFIED BY 'hunter2'")

			follow(server.DSN()+name, core.Misconfigured, "create the database", "CREATE DATABASE test"+name)

			for advice, statement := range map[string]string{
				"binlog_format to ROW": "SET GLOBAL binlog_format = 'ROW'",
				"REPEATABLE READ":      "SET GLOBAL TRANSACTION ISOLATION LEVEL REPEATABLE READ",
			} {
				execute(t, admin, "SET GLOBAL binlog_format = 'STATEMENT'", "SET GLOBAL TRANSACTION ISOLATION LEVEL READ COMMITTED")
				follow(dsn, core.Misconfigured, advice, statement)
			}
		})
	}
}

func TestAdviceForAPoolOfOne(t *testing.T) {
	warnings := func(conns int, o sqldb.Options) string {
		_, p, _ := onSharedDB(t, sourceOf(t, "sqlite"), conns, core.EventDegraded, o)
		report, err := p.Check(t.Context())
		require.NoError(t, err)
		return fmt.Sprint(report.Warnings)
	}
	require.Contains(t, warnings(1, sqldb.Options{}), "of their own and set Options.CloseDB, or raise SetMaxOpenConns")
	require.NotContains(t, warnings(1, sqldb.Options{CloseDB: true}), "only one connection")
	require.NotContains(t, warnings(2, sqldb.Options{}), "only one connection")
}
