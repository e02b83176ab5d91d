//go:build unix

package addresstest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
)

// newPostgresWithApp returns a server, the URL of a role without privileges, and a function that runs SQL as the superuser.
func newPostgresWithApp(t *testing.T) (pg *testenv.Postgres, appURL string, run func(string)) {
	pg = testenv.NewPostgres(t, testenv.PostgresConfig{})
	run = func(sql string) {
		admin, err := pgx.Connect(t.Context(), pg.URL())
		require.NoError(t, err)
		defer admin.Close(t.Context())
		_, err = admin.Exec(t.Context(), sql)
		require.NoError(t, err)
	}
	run("create role app login; revoke create on schema public from public")
	return pg, "postgres://app@" + pg.Addr() + "/postgres?sslmode=disable", run
}

func TestCheckPromisesNoLimitThatItCannotKeep(t *testing.T) {
	t.Parallel()
	sessions := backends.Variable(t, "DISTLOCK_TEST_PGBOUNCER_SESSION")
	transactions := backends.Variable(t, "DISTLOCK_TEST_PGBOUNCER_TRANSACTION")
	pg, app, run := newPostgresWithApp(t)
	run("create schema authorization app; revoke execute on function pg_control_system from public")
	several := strings.Replace(app, pg.Addr(), pg.Addr()+","+testenv.NewPostgres(t, testenv.PostgresConfig{StandbyOf: pg}).Addr(), 1)
	noInfo := testenv.NewRedis(t, testenv.RedisConfig{})
	client := noInfo.Client()
	defer client.Close()
	require.NoError(t, client.ACLSetUser(t.Context(), "default", "-info").Err())

	for name, c := range map[string]struct{ url, reason string }{
		"pooler":               {sessions + "&allow_pooler=true", "a pooler"},
		"several hosts":        {several, "if (not checked) each process can then reach the new primary"},
		"table, sessions":      {sessions + "&mode=table", "a pooler"},
		"table, transactions":  {transactions + "&mode=table", "a pooler"},
		"table, several hosts": {several + "&mode=table", "first of several hosts"},
		"table, no history":    {app + "&mode=table", "does not say which primary"},
		"INFO denied":          {noInfo.URL(), "master_replid2"},
	} {
		t.Run(name, func(t *testing.T) {
			fact, _ := check(t, open(t, c.url))
			require.Contains(t, fact, c.reason)
			require.NotContains(t, fact, "20 to 25 s")
		})
	}
}

// Check writes no marker, and still finds out that the role could not.
func TestCheckWithTheOptionFindsMissingPrivileges(t *testing.T) {
	t.Parallel()
	pg, app, run := newPostgresWithApp(t)
	advisory := open(t, backends.With(app, option))
	_, err := advisory.NewLock("x").TryAcquire(t.Context())
	require.Contains(t, core.Explain(err).Fix, "distlock_word")
	_, err = core.Check(t.Context(), advisory)
	require.Equal(t, core.Denied, core.Explain(err).Class, err)
	_, sql, _ := strings.Cut(core.Explain(err).Fix, ":\n")
	run(sql)
	check(t, advisory)

	table := open(t, backends.With(app+"&mode=table", option))
	_, err = core.Check(t.Context(), table)
	require.Contains(t, core.Explain(err).Fix, "CREATE TABLE")
	check(t, open(t, pg.URL()+"&mode=table"))
	run("grant select on all tables in schema public to app")
	_, err = core.Check(t.Context(), table)
	require.Equal(t, core.Denied, core.Explain(err).Class, err)
}

func TestCheckFindsSentinelBehindAnAddress(t *testing.T) {
	t.Parallel()
	watched := testenv.NewRedisSentinel(t, testenv.RedisSentinelConfig{DownAfter: 10 * pause})
	advice := func(url string) string {
		r, err := core.Check(t.Context(), open(t, url))
		require.NoError(t, err)
		require.Empty(t, r.Warnings)
		return strings.Join(r.Advice, "")
	}
	require.Contains(t, advice(watched.Primary.URL()), "redis+sentinel://")
	require.Contains(t, advice(backends.With(watched.Primary.URL(), option)), "redis+sentinel://")
	require.Empty(t, advice("redis+sentinel://"+strings.Join(watched.Addrs(), ",")+"/"+watched.Name))
	require.Empty(t, advice(testenv.NewRedis(t, testenv.RedisConfig{}).URL()))
}

func TestNightlyCheckOfATableFindsTwoPrimaries(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	first := testenv.NewPostgres(t, testenv.PostgresConfig{})
	second := testenv.NewPostgres(t, testenv.PostgresConfig{StandbyOf: first})
	requireRoles := func(other *testenv.Postgres, role string, warns bool) {
		for _, format := range []string{
			"postgres://postgres@127.0.0.1:%d,127.0.0.1:%d/postgres?sslmode=disable&target_session_attrs=primary&mode=table",
			"host=127.0.0.1,127.0.0.1 port=%d,%d user=postgres sslmode=disable mode=table",
		} {
			r, err := core.Check(t.Context(), open(t, fmt.Sprintf(format, first.Port(), other.Port())))
			require.NoError(t, err)
			require.Equal(t, first.Addr()+" primary, "+other.Addr()+" "+role, r.Facts["hosts"], r.Warnings)
			require.Equal(t, warns, strings.Contains(strings.Join(r.Warnings, ""), "are each a primary"), r.Warnings)
		}
	}
	requireRoles(first, "primary", false)
	requireRoles(second, "standby", false)
	require.NoError(t, second.Promote(t.Context()))
	requireRoles(second, "primary", true)
	require.NoError(t, second.Kill())
	requireRoles(second, "does not answer", false)
}

// With advisory locks, the option failover reads pg_last_wal_replay_lsn to notice that the server has restarted itself.
// A hosted server may refuse that. The option then works without it, asks only once, and Check says what is lost.
func TestAServerMayHideItsLastRecovery(t *testing.T) {
	t.Parallel()
	pg, appURL, run := newPostgresWithApp(t)
	run("grant create on schema public to app")
	advice := func() string {
		p := open(t, backends.With(appURL, option))
		r, err := core.Check(t.Context(), p)
		require.NoError(t, err)
		return strings.Join(r.Advice, "\n")
	}
	require.NotContains(t, advice(), "pg_last_wal_replay_lsn")

	run("revoke execute on function pg_last_wal_replay_lsn from public")
	require.Contains(t, advice(), "cannot call pg_last_wal_replay_lsn")
	require.Equal(t, 1, strings.Count(pg.Log(), "permission denied for function pg_last_wal_replay_lsn"))
}
