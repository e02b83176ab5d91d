//go:build unix

package addresstest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"database/sql/driver"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
	"github.com/distlock/distlock-go/sqldb"
)

const (
	option = "failover=11s"
	pause  = 11 * time.Second
)

// eachSetup runs f for all setups at the same time, whatever -parallel says, because each waits for a pause.
func eachSetup(t *testing.T, f func(t *testing.T, b backends.Backend)) {
	var all sync.WaitGroup
	for _, name := range setups() {
		all.Go(func() { t.Run(name, func(t *testing.T) { f(t, backends.Named(name)) }) })
	}
	all.Wait()
}

func setups() []string { return []string{"redis", "postgres", "table", "mysql"} }

func open(t *testing.T, url string) core.Provider {
	t.Helper()
	p, err := distlock.Open(t.Context(), url)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Close()) })
	return p
}

// check returns the fact about failovers, and the warning about the option or "".
func check(t *testing.T, p core.Provider) (fact, warning string) {
	t.Helper()
	r, err := core.Check(t.Context(), p)
	require.NoError(t, err)
	for _, w := range r.Warnings {
		if strings.Contains(w, "Options.Failover") {
			warning += w
		}
	}
	return r.Facts["failover"], warning
}

func TestFromTheFirstUseToTheLast(t *testing.T) {
	t.Parallel()
	eachSetup(t, func(t *testing.T, b backends.Backend) {
		ctx := t.Context()
		d := b.New(t, backends.Config{})
		p := open(t, backends.With(d.URL, option))
		without := open(t, d.URL)
		fact, warning := check(t, without)
		require.Contains(t, fact, "two holders, until the next check")
		require.Empty(t, warning, "Open writes no marker")
		fact, _ = check(t, open(t, backends.With(d.URL, "no_follow=true")))
		require.Contains(t, fact, "two holders, for as long as")

		fact, warning = check(t, p)
		require.Contains(t, fact, "keeps one holder if (not checked)")
		require.Empty(t, warning, "a first check")
		_, warning = check(t, without)
		require.Empty(t, warning, "Check writes no marker")

		beforeMarker := time.Now()
		var jobs sync.WaitGroup
		for _, wait := range []time.Duration{-1, 0, 5 * time.Second} {
			jobs.Go(func() {
				var ran time.Time
				job := core.NewJob(p, wait.String(), core.Every(24*time.Hour, time.UTC), &core.JobOptions{Wait: wait, Standbys: 3})
				assert.NoError(t, job.Run(ctx, func(context.Context) error {
					ran = time.Now()
					return nil
				}))
				assert.True(t, ran.After(beforeMarker.Add(pause-time.Millisecond)), "the job runs after the pause")
			})
		}
		jobs.Wait()

		h, err := p.NewLock("x").TryAcquire(ctx)
		require.NoError(t, err)
		_, err = without.NewLock("x").TryAcquire(ctx)
		require.ErrorIs(t, err, core.ErrNotAcquired)
		if collector, ok := without.(*sqldb.Provider); ok {
			_, err := collector.GC(ctx, 0)
			require.NoError(t, err)
		}
		listed, err := core.List(ctx, p, "")
		require.NoError(t, err)
		require.Len(t, listed, 1, "the marker is no lock")
		if b.Exports {
			require.Equal(t, core.NotReady, core.Explain(core.HoldFor(ctx, p.NewLock("fixed"), time.Hour)).Class)
			for _, importer := range []core.Provider{p, without, p} {
				text, err := core.Export(ctx, h)
				require.NoError(t, err)
				h, err = core.Import(ctx, importer.NewLock("x"), text)
				require.NoError(t, err)
			}
		}
		require.NoError(t, p.Close())

		_, warning = check(t, without)
		_, command, found := strings.Cut(warning, "run: ")
		require.True(t, found, warning)
		runAsOperator(t, b, d, command)
		_, warning = check(t, without)
		require.Empty(t, warning)
	})
}

func runAsOperator(t *testing.T, b backends.Backend, d *backends.Deployment, command string) {
	if b.Name == "redis" {
		client := goredis.NewClient(&goredis.Options{Addr: d.Addrs[0]})
		defer client.Close()
		var args []any
		for arg := range strings.FieldsSeq(command) {
			args = append(args, arg)
		}
		require.NoError(t, client.Do(t.Context(), args...).Err())
		return
	}
	driverName := "pgx"
	dsn, _, _ := strings.Cut(d.URL, "?")
	if b.Name == "mysql" {
		driverName = "mysql"
		dsn = d.User + "@tcp(" + d.Addrs[0] + ")/" + d.Place
	}
	db, err := sql.Open(driverName, dsn)
	require.NoError(t, err)
	defer db.Close()
	_, err = db.ExecContext(t.Context(), command)
	require.NoError(t, err)
}

func requireRefused(t *testing.T, err error, alternative string) {
	t.Helper()
	require.ErrorIs(t, err, errors.ErrUnsupported)
	require.Equal(t, core.Option("Failover"), core.Explain(err).Option, err)
	require.Contains(t, core.Explain(err).Fix, alternative)
}

func TestOpenRefusesWhatTheProofDoesNotCover(t *testing.T) {
	t.Parallel()
	node, _, _ := strings.Cut(backends.Variable(t, "DISTLOCK_TEST_REDIS_CLUSTER"), ",")
	master, sentinels, _ := strings.Cut(backends.Variable(t, "DISTLOCK_TEST_REDIS_SENTINEL"), "@")
	sentinel, _, _ := strings.Cut(sentinels, ",")
	sessions := backends.Variable(t, "DISTLOCK_TEST_PGBOUNCER_SESSION")
	transactions := backends.Variable(t, "DISTLOCK_TEST_PGBOUNCER_TRANSACTION")

	pg := testenv.NewPostgres(t, testenv.PostgresConfig{})
	admin, err := pgx.Connect(t.Context(), pg.URL())
	require.NoError(t, err)
	defer admin.Close(t.Context())
	_, err = admin.Exec(t.Context(), "create role app login; revoke execute on function pg_postmaster_start_time from public")
	require.NoError(t, err)
	hidden := "postgres://app@" + pg.Addr() + "/postgres?sslmode=disable"
	several := strings.Replace(pg.URL(), pg.Addr(), pg.Addr()+","+locktest.Refusing(t), 1)

	noInfo := testenv.NewRedis(t, testenv.RedisConfig{})
	client := noInfo.Client()
	defer client.Close()
	require.NoError(t, client.ACLSetUser(t.Context(), "default", "-info").Err())

	for name, c := range map[string]struct{ url, alternative string }{
		"cluster":              {"redis://" + node + "?mode=cluster", "RedLock"},
		"node of a cluster":    {"redis://" + node, "RedLock"},
		"one sentinel":         {"redis+sentinel://" + sentinel + "/" + master, "each sentinel"},
		"INFO denied":          {noInfo.URL(), "allow INFO"},
		"pooler":               {sessions, "directly"},
		"allowed pooler":       {sessions + "&allow_pooler=true", "directly"},
		"table, sessions":      {sessions + "&mode=table", "directly"},
		"table, transactions":  {transactions + "&mode=table", "directly"},
		"table, query mode":    {transactions + "&mode=table&default_query_exec_mode=exec", "directly"},
		"hidden identity":      {hidden, "allow pg_postmaster_start_time"},
		"table, hidden":        {hidden + "&mode=table", "every replica"},
		"several hosts":        {several, "one address"},
		"table, several hosts": {several + "&mode=table", "one address"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := distlock.Open(t.Context(), backends.With(c.url, option))
			requireRefused(t, err, c.alternative)
		})
	}
}

func TestWrongValues(t *testing.T) {
	for _, name := range setups() {
		for _, wrong := range []string{"failover=10s", "failover=true", "failover=-20s", "failover=2h", "no_follow=20s"} {
			_, err := distlock.Open(t.Context(), backends.With(backends.Named(name).Shared(t), wrong))
			require.ErrorIs(t, err, core.ErrInvalid, "%s with %s", name, wrong)
		}
	}
	_, err := redis.OpenRedLock([]string{locktest.Refusing(t)}, &redis.Options{Failover: pause})
	require.ErrorIs(t, err, core.ErrInvalid)
}

func TestClientsOfTheProgram(t *testing.T) {
	client := goredis.NewClient(&goredis.Options{Addr: locktest.Refusing(t)})
	defer client.Close()
	_, err := redis.New(client, &redis.Options{Failover: pause})
	requireRefused(t, err, "use Open")

	mysqlConfig, err := mysql.ParseDSN(backends.Variable(t, "DISTLOCK_TEST_MARIADB"))
	require.NoError(t, err)
	mysqlConnector, err := mysql.NewConnector(mysqlConfig)
	require.NoError(t, err)
	pgxConfig, err := pgx.ParseConfig(backends.Variable(t, "DISTLOCK_TEST_POSTGRES"))
	require.NoError(t, err)
	for dialect, connector := range map[sqldb.Dialect]driver.Connector{sqldb.MySQL: mysqlConnector, sqldb.PostgreSQL: stdlib.GetConnector(*pgxConfig)} {
		t.Run(dialect.String(), func(t *testing.T) {
			opts := &sqldb.Options{Failover: pause, Table: "marked_" + strings.ToLower(rand.Text())}
			db := sql.OpenDB(connector)
			defer db.Close()
			_, err := sqldb.New(db, dialect, opts)
			requireRefused(t, err, "sqldb.Open")

			p, err := sqldb.Open(t.Context(), connector, dialect, opts)
			require.NoError(t, err)
			report, err := p.Check(t.Context())
			require.NoError(t, err)
			require.Contains(t, report.Facts["grants"], "after the first acquire")
			_, err = core.Within(p.NewLock("x"), pause/2).Acquire(t.Context())
			require.ErrorContains(t, err, "grants are paused")
			require.NoError(t, p.Close())
			_, err = db.ExecContext(t.Context(), "DROP TABLE "+opts.Table)
			require.NoError(t, err)
		})
	}
}
