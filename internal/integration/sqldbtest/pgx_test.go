package sqldbtest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/sqldb"
)

// eachPgxConstructor runs a subtest for each of pgx's newer ways to make a *sql.DB.
func eachPgxConstructor(t *testing.T, test func(t *testing.T, server url.URL, newDB func(url.URL) *sql.DB)) {
	server, err := url.Parse(backends.Variable(t, "DISTLOCK_TEST_POSTGRES"))
	require.NoError(t, err)
	t.Run("OpenDB2", func(t *testing.T) {
		test(t, *server, func(u url.URL) *sql.DB { return stdlib.OpenDB2(u.String(), stdlib.Options2{}) })
	})
	t.Run("New2", func(t *testing.T) {
		test(t, *server, func(u url.URL) *sql.DB {
			pool, err := pgxpool.New2(t.Context(), u.String(), pgxpool.Options{})
			require.NoError(t, err)
			t.Cleanup(pool.Close)
			return stdlib.OpenDBFromPool(pool)
		})
	})
}

func TestNewerConstructorsOfPgxExclude(t *testing.T) {
	eachPgxConstructor(t, func(t *testing.T, server url.URL, newDB func(url.URL) *sql.DB) {
		p, err := sqldb.New(newDB(server), sqldb.PostgreSQL, &sqldb.Options{CloseDB: true})
		require.NoError(t, err)
		defer p.Close()
		h, err := p.NewLock(t.Name()).TryAcquire(t.Context())
		require.NoError(t, err)
		require.ErrorIs(t, tryLock(t, newDB(server), sqldb.PostgreSQL, &sqldb.Options{CloseDB: true}), core.ErrNotAcquired)
		_, err = p.Check(t.Context())
		require.NoError(t, err)
		require.NoError(t, h.Release(t.Context()))
		require.NoError(t, tryLock(t, newDB(server), sqldb.PostgreSQL, &sqldb.Options{CloseDB: true}))
	})
}

func TestErrorsOfNewerConstructorsOfPgx(t *testing.T) {
	eachPgxConstructor(t, func(t *testing.T, server url.URL, newDB func(url.URL) *sql.DB) {
		for _, c := range []struct {
			change func(*url.URL)
			class  core.ErrorClass
			text   string
		}{
			{func(u *url.URL) { u.Host = locktest.Refusing(t) }, core.Unreachable, "nothing listens"},
			{func(u *url.URL) { u.User = url.UserPassword("nobody", "hunter2") }, core.Denied, "check the login"},
			{func(u *url.URL) { u.Path = "/missing" }, core.Misconfigured, "missing"},
			{func(u *url.URL) { u.RawQuery = "sslmode=require" }, core.Misconfigured, "the server has no TLS"},
		} {
			u := server
			c.change(&u)
			err := tryLock(t, newDB(u), sqldb.PostgreSQL, &sqldb.Options{CloseDB: true})
			assert.Equal(t, c.class, core.Explain(err).Class, "%v", err)
			assert.ErrorContains(t, err, c.text)
			assert.NotContains(t, fmt.Sprint(err), "hunter2")
		}
	})
}

// Sessions that stay read-only stand for those of a former primary.
func TestNewerConstructorsOfPgxLeaveAFormerPrimary(t *testing.T) {
	eachPgxConstructor(t, func(t *testing.T, server url.URL, newDB func(url.URL) *sql.DB) {
		admin := openDB(t, "pgx", server.String())
		exec := func(statement string) {
			_, err := admin.ExecContext(context.WithoutCancel(t.Context()), statement)
			require.NoError(t, err)
		}
		role := "role_" + strings.ToLower(rand.Text())
		exec("CREATE ROLE " + role + " LOGIN SUPERUSER PASSWORD 'hunter2'")
		exec("ALTER ROLE " + role + " SET default_transaction_read_only = on")
		require.NoError(t, tryLock(t, admin, sqldb.PostgreSQL, nil)) // It creates the table.
		server.User = url.UserPassword(role, "hunter2")
		p, err := sqldb.New(newDB(server), sqldb.PostgreSQL, &sqldb.Options{CloseDB: true})
		require.NoError(t, err)
		defer p.Close()
		_, err = p.NewLock(role).TryAcquire(t.Context())
		require.ErrorIs(t, err, core.ErrUnavailable)

		exec("ALTER ROLE " + role + " RESET default_transaction_read_only")
		_, err = core.Within(p.NewLock(role), 15*time.Second).Acquire(t.Context())
		require.NoError(t, err)
	})
}
