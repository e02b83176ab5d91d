//go:build unix

package schematest

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	_ "github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/sqldb"
)

func TestRowSecurityGetsAFixThatWorks(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newDatabase(t, nil)
		owner := d.open("app", where.params)
		require.NoError(t, runJob(t.Context(), owner, "first"))
		d.exec("app", postgres.FenceSQL())
		d.exec("app", "grant all on all tables in schema public, locks to worker; grant all on all sequences in schema public, locks to worker")
		d.exec("app", "alter table "+where.table+" enable row level security; alter table distlock_fence enable row level security")
		require.Empty(t, d.check("app", where.params).Warnings, "no policy binds the owner")

		err := runJob(t.Context(), d.open("worker", where.params), "second")
		require.Equal(t, core.Denied, core.Explain(err).Class)
		fix := core.Explain(err).Fix
		require.Contains(t, fix, "row-level security")
		for _, policy := range []string{"", "for select using (true)", "using (false)", "to next using (true)"} {
			if policy != "" {
				d.exec("app", "drop policy if exists theirs on "+where.table+"; create policy theirs on "+where.table+" "+policy)
			}
			if report, err := core.Check(t.Context(), d.open("worker", where.params)); err != nil {
				require.Equal(t, fix, core.Explain(err).Fix, policy)
			} else {
				require.Contains(t, report.Warnings, fix, policy)
			}
		}
		d.exec("app", sqlOf(t, fix))
		require.NoError(t, runJob(t.Context(), d.open("worker", where.params), "second"))

		require.Contains(t, core.Explain(d.fence(owner, "worker", "")).Fix, "row-level security")
		d.exec("app", sqlOf(t, about(t, d.check("worker", where.params).Warnings, "row-level security", "distlock_fence")))
		require.NoError(t, d.fence(owner, "worker", ""))
		require.Empty(t, d.check("worker", where.params).Warnings)

		d.exec("app", "create policy tenants on distlock_fence as restrictive using (resource <> current_user)")
		about(t, d.check("worker", where.params).Advice, "distlock_fence", "was not checked")
	})
}

// A policy hides a row without an error. Once writes nothing before it runs, so only its read can notice that.
func TestRowSecurityRepeatsNoJob(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newDatabase(t, nil)
		slot := time.Now().Truncate(time.Hour)
		runs := 0
		once := func(p core.Provider) error {
			return core.Once(t.Context(), p.NewLock("job"), slot, func(context.Context) error {
				runs++
				return nil
			})
		}
		require.NoError(t, once(d.open("app", where.params)))
		d.exec("app", "grant all on "+where.table+" to worker; alter table "+where.table+" enable row level security")
		worker := d.open("worker", where.params)
		fix := core.Explain(once(worker)).Fix
		require.Equal(t, 1, runs)

		d.exec("app", sqlOf(t, fix))
		require.ErrorIs(t, once(worker), core.ErrDone)
		value, err := core.ReadValue(t.Context(), worker.NewLock("without a value"))
		require.NoError(t, err)
		require.Zero(t, value)
	})
}

func TestRowSecurityRefusesAWrite(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, nil)
	require.NoError(t, runJob(t.Context(), d.open("app", ""), "job"))
	d.exec("app", "alter table distlock_word enable row level security")
	h, err := d.open("worker", "").NewLock("a").Acquire(t.Context())
	require.NoError(t, err)
	require.Contains(t, core.Explain(core.WriteValue(t.Context(), h, "text")).Fix, "row-level security")
	require.NoError(t, h.Release(t.Context()))
}

func TestRowSecurityWithLibPQ(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, nil)
	d.exec("app", sqldb.FenceSQL(sqldb.PostgreSQL)+"; grant all on distlock_fence to worker; alter table distlock_fence enable row level security")
	h, err := d.open("app", "").NewLock("a").Acquire(t.Context())
	require.NoError(t, err)
	for _, params := range []string{"", "row_security=off"} {
		tx, err := d.openDB("postgres", "worker", params).BeginTx(t.Context(), nil)
		require.NoError(t, err)
		require.Contains(t, core.Explain(sqldb.Fence(t.Context(), tx, sqldb.PostgreSQL, h, "accounts")).Fix, "row-level security")
	}
	require.NoError(t, h.Release(t.Context()))
}

func (d database) openDB(driver, login, params string) *sql.DB {
	db, err := sql.Open(driver, d.url(login, params))
	require.NoError(d.t, err)
	d.t.Cleanup(func() { _ = db.Close() })
	return db
}

// Each setting of a role or a database changes how the server writes a result, or reads a statement.
func TestSettingsOfARole(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, nil).addHTTPLayer()
	for i, setting := range []string{
		"bytea_output = escape",
		"extra_float_digits = -15",
		"quote_all_identifiers = on",
		"standard_conforming_strings = off",
		"backslash_quote = off",
		"client_encoding = LATIN1",
		"DateStyle = 'SQL, DMY'",
		"IntervalStyle = sql_standard",
		"TimeZone = 'Pacific/Chatham'",
		"array_nulls = off",
		"transform_null_equals = on",
		"row_security = off",
		"client_min_messages = debug1",
	} {
		t.Run(strings.Fields(setting)[0], func(t *testing.T) {
			d := database{t, d.server}
			login := fmt.Sprint("login", i)
			d.exec("postgres", fmt.Sprintf("create role %s login in role owners; alter role %[1]s set %s; create schema %[1]s authorization owners", login, setting))
			useEverything(t, d.open(login, "token_sequence="+login+".token"))
			useEverything(t, d.open(login, "mode=table&table="+login+".by_url"))
			for _, driver := range []string{"pgx", "postgres"} {
				p, err := sqldb.New(d.openDB(driver, login, ""), sqldb.PostgreSQL, &sqldb.Options{Table: login + ".by_" + driver})
				require.NoError(t, err)
				useEverything(t, p)
				require.NoError(t, p.Close())
			}
		})
	}
}

// useEverything makes a provider write, and read back, names, values and times. It then closes the provider.
func useEverything(t *testing.T, p core.Provider) {
	t.Helper()
	ctx := t.Context()
	const name = `größe's \x41 \\ ✓`
	for range 2 {
		h, err := p.NewLock(name).Acquire(ctx)
		require.NoError(t, err)
		require.NoError(t, core.WriteValue(ctx, h, name))
		value, err := core.ReadValue(ctx, p.NewLock(name))
		require.NoError(t, err)
		require.Equal(t, core.Value{Token: h.Token(), Text: name}, value)
		objects, err := core.Inspect(ctx, p, name)
		require.NoError(t, err)
		require.Len(t, objects, 1)
		require.Len(t, objects[0].Holders, 1)
		if since := objects[0].Holders[0].Since; !since.IsZero() {
			require.WithinDuration(t, time.Now(), since, time.Hour)
		}
		objects, err = core.List(ctx, p, "")
		require.NoError(t, err)
		require.NotEmpty(t, objects)
		require.NoError(t, h.Release(ctx))
	}
	require.NoError(t, runJob(ctx, p, "job "+name))
	require.ErrorIs(t, runJob(ctx, p, "job "+name), core.ErrDone)
	report, err := core.Check(ctx, p)
	require.NoError(t, err)
	require.NotRegexp(t, "bytea|is open|row-level", report.Warnings)
	require.NoError(t, p.Close())
}

// A provider does not leave bytea_output changed in a connection of the program.
func TestTheProgramKeepsItsByteaOutput(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, map[string]string{"bytea_output": "escape"})
	db := d.openDB("pgx", "app", "default_query_exec_mode=exec")
	db.SetMaxOpenConns(1)
	p, err := sqldb.New(db, sqldb.PostgreSQL, nil)
	require.NoError(t, err)
	defer p.Close()
	require.NoError(t, runJob(t.Context(), p, "job"))
	var setting string
	require.NoError(t, db.QueryRowContext(t.Context(), "show bytea_output").Scan(&setting))
	require.Equal(t, "escape", setting)
}

// A login of advisory locks that has row_security=off would otherwise be shut out of a closed table.
func TestRowSecurityOffOnAClosedTable(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, map[string]string{"row_security": "off"}).addHTTPLayer()
	require.NoError(t, runJob(t.Context(), d.open("app", ""), "job"))
	require.ErrorIs(t, runJob(t.Context(), d.open("worker", ""), "job"), core.ErrDone)
}

func TestPrismasURLIsLedToATable(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, nil)
	pooler := testenv.NewPgBouncer(t, testenv.PgBouncerConfig{Upstream: d.server, Mode: "transaction"})
	for _, url := range []string{d.server.URL(), pooler.URL()} {
		_, err := distlock.Open(t.Context(), url+"&pgbouncer=true")
		require.Contains(t, core.Explain(err).Fix, "mode=table")
		p, err := distlock.Open(t.Context(), url+"&pgbouncer=true&mode=table")
		require.NoError(t, err)
		require.NoError(t, runJob(t.Context(), p, url))
		require.NoError(t, p.Close())
	}
}

// A session pooler queues a login for which it has no connection.
func TestAMissingValueNeedsNoSecondConnection(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, nil).addHTTPLayer()
	require.NoError(t, runJob(t.Context(), d.open("app", ""), "job"))
	p := d.open("worker", "")
	require.NoError(t, runJob(t.Context(), p, "connects"))
	d.exec("postgres", "alter role worker connection limit 0")
	value, err := core.ReadValue(t.Context(), p.NewLock("without a value"))
	require.NoError(t, err)
	require.Zero(t, value)

	d.exec("app", "drop policy distlock_not_over_http on distlock_word")
	_, err = core.ReadValue(t.Context(), p.NewLock("without a value"))
	require.Contains(t, core.Explain(err).Fix, "row-level security", "the provider has seen the policies without a login")

	d.exec("postgres", "revoke select on pg_policy from public")
	_, err = core.ReadValue(t.Context(), p.NewLock("without a value"))
	require.NoError(t, err)
}
