package torture

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/postgres"
)

// postgres starts one server, whose holds last as long as their sessions. The notification that a
// session has ended takes time, hence the bound.
func (b *backend) postgres(ctx context.Context) error {
	clocks, err := b.clocks(1)
	if err != nil {
		return err
	}
	// Tokens grow if the clock is set or if the sequence is dropped, but not if both happens.
	changed := b.roundSettings.pick("sequence", "stays", "changes") == "changes"
	// Waits leave a quarter of the unreserved connections free. With eight of those the server always looks nearly
	// full, and yet refuses nobody: all logins are superusers, unless the sequence changes.
	reserved := "3"
	if !changed && b.roundSettings.pick("connections", "plenty", "nearly-full") == "nearly-full" {
		reserved = "292"
	}
	// A kill must not undo commits, because tokens come from a sequence. A server that shuts down
	// waits for clients that have connected and are silent, until authentication_timeout. After a
	// restart all clients log in at once, which may take two seconds on a busy machine.
	srv, err := testenv.StartPostgres(ctx, testenv.PostgresConfig{Settings: map[string]string{
		"max_connections": "300", "superuser_reserved_connections": reserved, "synchronous_commit": "on", "authentication_timeout": "4s",
	}, Env: clocks[0].Environ()})
	if err != nil {
		return err
	}
	b.closers = append(b.closers, srv.Close)
	network := b.network(srv.Addr())
	a := &adminSession{url: srv.URL()}
	b.closers = append(b.closers, a.Close)
	if err := a.exec(postgresLogins() + failingCommitsSQL); err != nil {
		return err
	}
	pooler, err := b.pooler(ctx, srv, "session")
	if err != nil {
		return err
	}
	keys := b.roundSettings.pick("keys", "hashed", "hashed", "hashed", "medallion", "hashtext", "hashtextextended")
	endSilent, err := b.pickSilentSessions(a)
	if err != nil {
		return err
	}
	b.client = func(d *picker, l route) Client {
		return postgresClient(d, l, pooler.Addr(), keys, changed, d.pick("end_silent_sessions", endSilent...) == "true")
	}
	b.bound, b.maxIdle = 500*time.Millisecond, 600*time.Millisecond
	b.maxSilence = postgresSilence
	run := a.run
	// A server that is down has no sessions. There is no retry: a server that is shutting down
	// waits for every client that it refuses, so retries would keep it from ending.
	b.killSessions = func(pid int) error {
		err := run(killProcess, pid)
		if e := (*pgconn.PgError)(nil); errors.As(err, &e) && strings.HasPrefix(e.Code, "42") {
			return err // The statement is wrong.
		}
		return nil
	}
	restart := func(how testenv.Shutdown) func() error {
		return func() error { return srv.Restart(context.Background(), how) }
	}
	b.faults = faults{
		{faultKind{classSession, "of a holder"}, 12, func() error { return run(killHolder) }},
		{faultKind{classSession, "any"}, 2, func() error { return run(killAny) }},
		{faultKind{classCut, "all connections"}, 3, network.cut},
		{faultKind{classImpaired, "slow"}, 1, network.slow},
		{faultKind{classImpaired, "silent for a while"}, 1, func() error { return network.silence(rand.N(600 * time.Millisecond)) }},
		{faultKind{classStopped, "for a while"}, 1, pause(&srv.Server, 300*time.Millisecond)},
		{faultKind{classServer, "restarted at once"}, 2, restart(testenv.Immediate)},
		{faultKind{classServer, "restarted"}, 1, restart(testenv.Fast)},
		{faultKind{classServer, "killed and started"}, 2, func() error { return killAndRestart(&srv.Server) }},
		{faultKind{classServer, "the pooler killed and started"}, 1, func() error { return killAndRestart(&pooler.Server) }},
		{faultKind{classCommit, "of values"}, 1, func() error { return a.failCommits("public.distlock_word") }},
	}
	if changed {
		b.faults = append(b.faults, sequenceFaults(a)...)
	} else if b.holdsLocks == nil { // A step of the clock can delay the server's timers by as much.
		b.faults = append(b.faults, fault{faultKind{classClock, "for a while"}, 1, func() error {
			return stepClock(clocks[0], time.Hour, rand.N(500*time.Millisecond), func() {})
		}})
	}
	b.waitHealthy = func(context.Context) error { return run(`select 1`) }
	b.leftovers = func(ctx context.Context) ([]string, error) {
		return awaitNoLeftovers(ctx, 5*time.Second, a.leftovers)
	}
	return nil
}

// pickSilentSessions returns the values of end_silent_sessions that the processes of a round pick from. If all
// have the option, the server must free the locks of paused and partitioned processes by itself.
func (b *backend) pickSilentSessions(a *adminSession) ([]string, error) {
	switch err := a.run(`select from pg_settings where name = 'idle_session_timeout'`); {
	case errors.Is(err, errNoTarget): // PostgreSQL 13
		return []string{"false"}, nil
	case err != nil:
		return nil, err
	case b.roundSettings.pick("silent_sessions", "some-end", "all-end") == "some-end":
		return []string{"false", "true"}, nil
	}
	b.holdsLocks = func(pid int) bool { return !errors.Is(a.run(locksOfProcess, pid), errNoTarget) }
	return []string{"true"}, nil
}

// postgresClient picks the settings of a process with advisory locks. In rounds that change the
// token sequence, few processes create it, or it would never be missing for long.
func postgresClient(d *picker, l route, pooler, keys string, changed, endSilent bool) (c Client) {
	login, noCreate := d.pick("isolation", postgresIsolations...), false
	if changed {
		switch d.pick("role", "creates", "owner", "owner", "owner", "unprivileged", "unprivileged", "unprivileged", "unprivileged") {
		case "owner":
			noCreate = true
		case "unprivileged":
			login, c.Tokenless = login+"_unprivileged", true
		}
	}
	source := postgresURL(l, login)
	pooled := d.pick("pooler", "none", "session") != "none"
	if pooled {
		l[0].SetTarget(pooler)
	}
	if d.pick("client", "url", "pgxpool") == "pgxpool" {
		c.PgxPool = &PgxPoolClient{URL: source, AllowPooler: pooled, NoCreate: noCreate, EndSilentSessions: endSilent}
		c.PgxPool.Keys = map[string]postgres.KeyScheme{"medallion": postgres.Medallion, "hashtext": postgres.HashText, "hashtextextended": postgres.HashTextExtended}[keys]
		return c
	}
	c.URL = fmt.Sprintf("%s&ping_interval=%v&ping_timeout=%v&server_timeout=%v&allow_pooler=%v&no_create=%v&keys=%s&end_silent_sessions=%v",
		source, pingInterval, pingTimeout, serverTimeout, pooled, noCreate, keys, endSilent)
	if !changed {
		c.URL += "&require_token=" + d.pick("require_token", "false", "true")
	}
	// With wait_slice or max_queue, standbys wait in the server's queue, as those of earlier releases do.
	limit := d.pick("limits", "default", "default", "max_waiters=1", "holds_per_session=1", "max_queue=1&wait_slice=100ms", "wait_slice=5s&idle_timeout=1m")
	if limit != "default" {
		c.URL += "&" + limit
	}
	return c
}

// postgresIsolations are the default isolation levels of the logins.
var postgresIsolations = []string{"read-committed", "repeatable-read", "serializable"}

// postgresRights are those of the logins, by their suffixes.
var postgresRights = map[string]string{"": "superuser", "_schema": "superuser", "_elsewhere": "superuser", "_unprivileged": ""}

// postgresLogins makes four logins for each isolation level, because the settings of a login
// also hold behind a pooler. The first has the name of the level. The others have a suffix:
//
//   - _schema has a schema of its own, which comes first in its search_path;
//   - _elsewhere has a search_path without the schema public;
//   - _unprivileged is no superuser.
func postgresLogins() string {
	var b strings.Builder
	b.WriteString("create schema other;")
	for _, level := range postgresIsolations {
		for suffix, rights := range postgresRights {
			fmt.Fprintf(&b, "create role %[1]q login %[2]s; alter role %[1]q set default_transaction_isolation = '%[3]s';",
				level+suffix, rights, strings.ReplaceAll(level, "-", " "))
		}
		fmt.Fprintf(&b, "create schema authorization %q; alter role %q set search_path = other;", level+"_schema", level+"_elsewhere")
	}
	return b.String()
}

func postgresURL(l route, login string) string {
	return "postgres://" + login + "@" + l[0].Addr() + "/postgres?sslmode=disable"
}

// pooler starts PgBouncer in front of a server. It accepts every login of the server, reconnects as
// soon as the server is back, and keeps no idle session that would count as a leftover.
func (b *backend) pooler(ctx context.Context, srv *testenv.Postgres, mode string) (*testenv.PgBouncer, error) {
	users := []string{`"postgres" ""`}
	for _, level := range postgresIsolations {
		for suffix := range postgresRights {
			users = append(users, fmt.Sprintf(`%q ""`, level+suffix))
		}
	}
	file, err := b.serverFile(strings.Join(users, "\n") + "\n")
	if err != nil {
		return nil, err
	}
	size := "100"
	if mode == "transaction" {
		size = "4" // The processes share these sessions.
	}
	pooler, err := testenv.StartPgBouncer(ctx, testenv.PgBouncerConfig{Upstream: srv, Mode: mode, Settings: map[string]string{
		"auth_file": file, "default_pool_size": size, "server_login_retry": "0.1", "server_idle_timeout": "1",
		"log_connections": "0", "log_disconnections": "0",
	}})
	if err != nil {
		return nil, err
	}
	// PgBouncer 1.18 may exit on a cancel request ("bad client state"), so it is restarted, as a
	// service manager would do.
	ctx, cancel := context.WithCancel(ctx)
	var supervisor sync.WaitGroup
	supervisor.Go(func() {
		for sleep(ctx, 20*time.Millisecond) {
			_ = pooler.Start(ctx) // Start does nothing while it runs; a failure is retried.
		}
	})
	b.closers = append(b.closers, pooler.Close, func() error {
		cancel()
		supervisor.Wait()
		return nil
	})
	return pooler, nil
}

// These are shorter than the defaults. A process gives up on a silent server after pingInterval and
// pingTimeout, which takes up to 1.7 s. That must be before two thirds of serverTimeout, after
// which it expects that others may hold.
const (
	pingInterval    = 500 * time.Millisecond
	pingTimeout     = time.Second
	serverTimeout   = 3 * time.Second
	postgresSilence = 2 * time.Second
)

// killHolder terminates a session that has a lock, killAny a session of any worker, and killProcess
// all sessions of one process, whose application name contains its id.
const (
	killHolder = `select pg_terminate_backend(pid) from (
		select distinct pid from pg_locks where locktype = 'advisory' and mode = 'ExclusiveLock' and granted
	) as holders order by random() limit 1`
	killAny = `select pg_terminate_backend(pid) from pg_stat_activity
		where backend_type = 'client backend' and pid <> pg_backend_pid() order by random() limit 1`
	killProcess    = `select pg_terminate_backend(pid) from pg_stat_activity where split_part(application_name, ':', 2) = $1::int::text`
	locksOfProcess = `select from pg_locks join pg_stat_activity using (pid)
		where locktype = 'advisory' and granted and split_part(application_name, ':', 2) = $1::int::text`
	leftoversSQL = `select 'lock ' || classid || ' ' || objid || ' ' || objsubid || ' of ' || pid from pg_locks where locktype = 'advisory'
		union all
		select 'session of ' || application_name || ': ' || coalesce(query, '') from pg_stat_activity
		where backend_type = 'client backend' and pid <> pg_backend_pid()`
)
