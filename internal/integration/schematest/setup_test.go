//go:build unix

package schematest

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/postgres"
)

// A database belongs to the role owners, which cannot log in. So do its schemas public and locks.
type database struct {
	t      *testing.T
	server *testenv.Postgres
}

// newDatabase starts a server. The logins app and next are members of owners, and worker is not.
func newDatabase(t *testing.T, settings map[string]string) database {
	t.Helper()
	d := database{t, testenv.NewPostgres(t, testenv.PostgresConfig{Settings: settings})}
	d.exec("postgres", `create role owners; create role app login in role owners; create role next login in role owners; create role worker login;
		alter database postgres owner to owners; alter schema public owner to owners;
		create schema locks authorization owners; grant usage on schema locks to public`)
	return d
}

// url returns the URL of a login, with further parameters.
func (d database) url(login, params string) string {
	u, err := url.Parse(d.server.URL())
	require.NoError(d.t, err)
	u.User = url.User(login)
	u.RawQuery = strings.Trim(u.RawQuery+"&"+params, "&")
	return u.String()
}

// session calls f with a new connection of a login.
func (d database) session(login string, f func(*pgx.Conn)) {
	d.t.Helper()
	conn, err := pgx.Connect(d.t.Context(), d.url(login, ""))
	require.NoError(d.t, err)
	defer conn.Close(d.t.Context())
	f(conn)
}

func (d database) exec(login, sql string) {
	d.t.Helper()
	d.session(login, func(conn *pgx.Conn) {
		_, err := conn.Exec(d.t.Context(), sql)
		require.NoError(d.t, err, sql)
	})
}

// text returns the only value of a query of the superuser.
func (d database) text(sql string) (value string) {
	d.t.Helper()
	d.session("postgres", func(conn *pgx.Conn) {
		require.NoError(d.t, conn.QueryRow(d.t.Context(), "select coalesce(("+sql+")::text, '')").Scan(&value), sql)
	})
	return value
}

func (d database) exists(name string) bool { return d.text("select to_regclass('"+name+"')") != "" }

func (d database) ownerOf(name string) string {
	return d.text("select pg_get_userbyid(relowner) from pg_class where oid = '" + name + "'::regclass")
}

func (d database) open(login, params string) core.Provider {
	d.t.Helper()
	return d.openObserved(login, params, nil)
}

func (d database) openObserved(login, params string, observer core.Observer) core.Provider {
	d.t.Helper()
	p, err := distlock.OpenWith(d.t.Context(), d.url(login, params), &distlock.Options{Observer: observer})
	require.NoError(d.t, err)
	d.t.Cleanup(func() { _ = p.Close() })
	return p
}

// check returns the report of a new provider.
func (d database) check(login, params string) *core.Report {
	d.t.Helper()
	report, err := core.Check(d.t.Context(), d.open(login, params))
	require.NoError(d.t, err)
	report.Warnings = slices.DeleteFunc(report.Warnings, func(warning string) bool { // These are about the test's server and machine.
		return strings.HasPrefix(warning, "fsync is off") || strings.HasPrefix(warning, "before PostgreSQL 14") || strings.HasPrefix(warning, "a request took")
	})
	return report
}

// fence commits a transaction of a login that is fenced by a lock of p. The statement setup comes first.
func (d database) fence(p core.Provider, login, setup string) (err error) {
	d.t.Helper()
	ctx := d.t.Context()
	h, err := p.NewLock("fenced").Acquire(ctx)
	require.NoError(d.t, err)
	d.session(login, func(conn *pgx.Conn) {
		_, err = conn.Exec(ctx, setup)
		require.NoError(d.t, err)
		err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return postgres.Fence(ctx, tx, h, "accounts") })
	})
	return errors.Join(err, h.Release(ctx))
}

// A place is where a provider keeps the values of its jobs.
type place struct {
	name   string
	params string // of the URL
	table  string
}

func places() []place {
	return []place{
		{"advisory", "", "public.distlock_word"},
		{"advisory in a schema", "token_sequence=locks.token", "locks.distlock_word"},
		{"table", "mode=table", "public.distlock_records"},
		{"table in a schema", "mode=table&table=locks.records", "locks.records"},
	}
}

// inEachPlace runs a test for each place, in parallel.
func inEachPlace(t *testing.T, test func(*testing.T, place)) {
	t.Parallel()
	for _, where := range places() {
		t.Run(where.name, func(t *testing.T) {
			t.Parallel()
			test(t, where)
		})
	}
}

// runJob starts a daily job. Its zone has about noon, so that the day does not end during a test.
func runJob(ctx context.Context, p core.Provider, name string) error {
	noon := time.FixedZone("noon", (12-time.Now().UTC().Hour())*3600)
	return core.NewJob(p, name, core.Daily(noon), nil).Run(ctx, func(context.Context) error { return nil })
}

// about returns the only text of a report that has all the words.
func about(t *testing.T, texts []string, words ...string) string {
	t.Helper()
	found := slices.DeleteFunc(slices.Clone(texts), func(text string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(text, word) })
	})
	require.Len(t, found, 1, "%q in %q", words, texts)
	return found[0]
}

// sqlOf returns the SQL with which a warning or a fix ends.
func sqlOf(t *testing.T, text string) string {
	t.Helper()
	_, sql, found := strings.Cut(text, ":\n")
	require.True(t, found, text)
	return sql
}

// A watcher calls a function for each warning of a provider.
type watcher struct {
	mu     sync.Mutex
	warned func(error)
}

func (w *watcher) Observe(_ context.Context, e core.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if e.Type == core.EventDegraded {
		w.warned(e.Err)
	}
}
