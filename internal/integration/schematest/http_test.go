//go:build unix

package schematest

import (
	"fmt"
	"net/url"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/sqldb"
)

// addHTTPLayer adds the roles and the default privileges of Supabase. The login worker has those privileges too, and
// switcher gets them by SET ROLE.
func (d database) addHTTPLayer() database {
	d.exec("postgres", `create role anon; create role service_role bypassrls; create role authenticator login noinherit in role anon, service_role;
		create role switcher login noinherit in role anon;
		alter default privileges for role app, postgres grant all on tables to anon, service_role, worker, authenticator;
		alter default privileges for role app, postgres grant all on sequences to anon, service_role, worker`)
	return d
}

// The statements with which a request of PostgREST begins. Each alone must keep it from the rows.
const (
	asAnonymous = "set local role anon"
	asRequest   = "select set_config('request.method', 'GET', true)"
)

// served reports whether a statement of a request succeeds and finds a row. It changes nothing.
func (d database) served(begin, sql string) bool { return d.succeeds("authenticator", begin, sql) }

func (d database) succeeds(login, begin, sql string) (succeeds bool) {
	d.t.Helper()
	d.session(login, func(conn *pgx.Conn) {
		_, err := conn.Exec(d.t.Context(), "begin; "+begin)
		require.NoError(d.t, err)
		tag, err := conn.Exec(d.t.Context(), sql)
		succeeds = err == nil && (tag.RowsAffected() > 0 || tag.String() == "TRUNCATE TABLE")
		_, err = conn.Exec(d.t.Context(), "rollback")
		require.NoError(d.t, err)
	})
	return succeeds
}

// requireClosed fails if a request can read or change a table that has rows.
func (d database) requireClosed(table string) {
	d.t.Helper()
	key := d.text("select attname from pg_attribute where attrelid = '" + table + "'::regclass and attnum = 1")
	newRow := d.text(fmt.Sprintf("select quote_literal(to_jsonb(t) || jsonb_build_object('%s', 'new')) from %s t limit 1", key, table))
	for _, sql := range []string{
		"select from " + table,
		fmt.Sprintf("update %s set %s = %[2]s", table, key),
		"delete from " + table,
		"truncate " + table,
		fmt.Sprintf("insert into %s select * from jsonb_populate_record(null::%[1]s, %s)", table, newRow),
	} {
		require.True(d.t, d.succeeds("postgres", "", sql), sql)
		require.False(d.t, d.served(asAnonymous, sql), sql)
		require.False(d.t, d.served(asRequest, sql), sql)
	}
}

func TestNewTablesAreClosedToRequests(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newDatabase(t, nil).addHTTPLayer()
		p := d.open("app", where.params)
		require.NoError(t, runJob(t.Context(), p, "first"))
		d.requireClosed(where.table)

		d.exec("postgres", "drop table "+where.table)
		require.NoError(t, runJob(t.Context(), p, "after the drop"))
		d.requireClosed(where.table)
		require.True(t, d.served("set local role service_role", "select from "+where.table), "a trusted caller keeps its rights")
		require.Empty(t, d.check("app", where.params).Warnings)
	})
}

func TestEachLoginWorksOnAClosedTable(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newDatabase(t, nil).addHTTPLayer()
		require.NoError(t, runJob(t.Context(), d.open("app", where.params), "first"))
		setRole := "&options=" + url.PathEscape("-c role=anon")
		for i, login := range [][2]string{
			{"next", ""}, {"worker", ""}, {"switcher", setRole}, {"authenticator", ""}, {"authenticator", setRole + "&application_name=distlock"},
		} {
			p := d.open(login[0], where.params+login[1])
			require.ErrorIs(t, runJob(t.Context(), p, "first"), core.ErrDone, login)
			require.NoError(t, runJob(t.Context(), p, fmt.Sprint("job ", i)), login)
		}
	})
}

func TestProcessesCreateAClosedTableTogether(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newDatabase(t, nil).addHTTPLayer()
		var jobs sync.WaitGroup
		for i := range 6 {
			p := d.open("app", where.params)
			jobs.Go(func() { assert.NoError(t, runJob(t.Context(), p, fmt.Sprint("job ", i))) })
		}
		jobs.Wait()
		d.requireClosed(where.table)
	})
}

func TestRequestsCannotSetANewSequence(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, nil).addHTTPLayer()
	d.open("app", "")
	d.exec("postgres", postgres.TokenSQL("locks.token"))
	for _, sequence := range []string{"public.distlock_token", "locks.token"} {
		require.False(t, d.served(asAnonymous, "select setval('"+sequence+"', 256)"), sequence)
		require.Equal(t, "true", d.text("select has_sequence_privilege('worker', '"+sequence+"', 'update')"), "other roles keep their rights")
	}
}

func TestPrintedSQLMakesSafeTables(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, nil).addHTTPLayer()
	valueSQL := sqlOf(t, core.Explain(runJob(t.Context(), d.open("worker", "token_sequence=locks.token"), "denied")).Fix)
	recordSQL := sqlOf(t, core.Explain(runJob(t.Context(), d.open("worker", "mode=table&no_create=true"), "denied")).Fix)
	for range 2 { // A migration may run at each start.
		for _, sql := range []string{valueSQL, recordSQL, sqldb.TableSQL(sqldb.PostgreSQL, "locks.records"), postgres.FenceSQL()} {
			d.exec("app", sql)
		}
	}
	for _, where := range places()[1:] {
		require.NoError(t, runJob(t.Context(), d.open("worker", where.params), "job"))
		d.requireClosed(where.table)
		require.Equal(t, "owners", d.ownerOf(where.table))
	}
	p := d.open("app", "")
	require.NoError(t, d.fence(p, "worker", ""))
	require.NoError(t, d.fence(p, "switcher", "set role anon"))
	d.requireClosed("distlock_fence")
	require.Equal(t, "owners", d.ownerOf("distlock_fence"))
}

// Row-level security would make a dump fail for a role that may only read.
func TestOtherServersGetNoRowSecurity(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, nil)
	d.exec("app", postgres.FenceSQL())
	for _, where := range places() {
		p := d.openObserved("app", where.params, &watcher{warned: func(err error) { t.Error(err) }})
		require.NoError(t, runJob(t.Context(), p, "job"))
		report := d.check("app", where.params)
		require.Empty(t, report.Warnings)
		require.Empty(t, report.Advice)
	}
	require.Equal(t, "0", d.text("select count(*) from pg_class where relrowsecurity"))
}

func TestCheckClosesNothingButPrintsTheSQL(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newDatabase(t, nil)
		p := d.open("app", where.params)
		require.NoError(t, runJob(t.Context(), p, "before the layer"))
		d.exec("app", postgres.FenceSQL())
		require.NoError(t, d.fence(p, "app", ""))
		d.addHTTPLayer().exec("app", "grant all on all tables in schema public, locks to anon, worker; grant all on all sequences in schema public, locks to anon")

		d.exec("app", postgres.FenceSQL())
		require.NoError(t, runJob(t.Context(), d.open("app", where.params), "after the layer"))
		warnings := d.check("app", where.params).Warnings
		for _, table := range []string{where.table, "distlock_fence"} {
			require.True(t, d.served(asAnonymous, "select from "+table), "nothing has altered %s", table)
		}
		about(t, warnings, "distlock_fence", "is open", "anon", "row_security=on", "application_name=distlock")
		for _, warning := range warnings {
			require.Contains(t, warning, "is open")
			d.exec("app", sqlOf(t, warning))
		}
		d.requireClosed(where.table)
		d.requireClosed("distlock_fence")
		require.Equal(t, "0", d.text("select count(*) from pg_sequence where has_sequence_privilege('anon', seqrelid, 'update')"))
		require.Empty(t, d.check("app", where.params).Warnings)
		require.ErrorIs(t, runJob(t.Context(), d.open("worker", where.params), "before the layer"), core.ErrDone)

		d.exec("app", "create policy everybody on "+where.table+" using (true)")
		d.exec("app", sqlOf(t, about(t, d.check("app", where.params).Warnings, "is open")))
		d.requireClosed(where.table)
		require.Empty(t, d.check("app", where.params).Warnings)
	})
}

func TestATableWithoutGrantsIsNotOpen(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, nil)
	require.NoError(t, runJob(t.Context(), d.open("app", "mode=table"), "job"))
	require.Empty(t, d.addHTTPLayer().check("app", "mode=table").Warnings)
}

// A role that may not read the catalogs still closes its table, and its check does not pass.
func TestHiddenCatalogs(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newDatabase(t, nil).addHTTPLayer()
		d.exec("postgres", "revoke select on pg_roles, pg_publication from public")
		require.NoError(t, runJob(t.Context(), d.open("app", where.params), "job"))
		require.False(t, d.served(asAnonymous, "select from "+where.table))
		d.exec("app", postgres.FenceSQL())
		require.Equal(t, "true", d.text("select relrowsecurity from pg_class where relname = 'distlock_fence'"))
		about(t, d.check("app", where.params).Warnings, "cannot tell", "distlock_fence")
	})
}

func TestNamesStayText(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, map[string]string{"standard_conforming_strings": "off"}).addHTTPLayer()
	const schema = `it's $distlock$ 100% \ {oid}`
	const owner = `"Own'er"" $$; %s"`
	d.exec("postgres", `create role `+owner+`; grant `+owner+` to app; create schema "`+schema+`" authorization `+owner+`;
		create role "an""on' %I" role authenticator; alter default privileges for role app grant all on tables to "an""on' %I"`)
	params := "token_sequence=" + url.PathEscape(schema+".token's")
	require.NoError(t, runJob(t.Context(), d.open("app", params), "job"))
	require.Empty(t, d.check("app", params).Warnings)
	d.exec("app", `set search_path = "`+schema+`"; `+postgres.FenceSQL())
	require.Equal(t, "3", d.text(`select count(*) from pg_class where relkind in ('r', 'S') and pg_get_userbyid(relowner) like 'Own%'`))
}

// No policy binds an owner, so a role of PostgREST must not become one.
func TestARoleOfRequestsOwnsTheSchema(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newDatabase(t, nil).addHTTPLayer()
		d.exec("postgres", "grant owners to anon")
		if d.text("select to_regrole('pg_database_owner')") != "" {
			d.exec("postgres", "alter schema public owner to pg_database_owner")
		}
		require.NoError(t, runJob(t.Context(), d.open("app", where.params), "job"))
		d.exec("app", postgres.FenceSQL())
		require.Equal(t, "app", d.ownerOf(where.table))
		require.Equal(t, "app", d.ownerOf("distlock_fence"))
		d.requireClosed(where.table)
		report := d.check("app", where.params)
		require.Empty(t, report.Warnings)
		require.NotRegexp(t, "TABLE .* OWNER TO (owners|pg_database_owner)", report.Advice)

		d.exec("postgres", "alter table "+where.table+" owner to owners")
		require.True(t, d.served(asAnonymous, "delete from "+where.table))
		d.exec("app", sqlOf(t, about(t, d.check("app", where.params).Warnings, "is open")))
		d.requireClosed(where.table)
		require.Empty(t, d.check("app", where.params).Warnings)
		require.ErrorIs(t, runJob(t.Context(), d.open("next", where.params), "job"), core.ErrDone)
		require.NoError(t, runJob(t.Context(), d.open("next", where.params), "another job"))
	})
}

// Such a policy begins to admit requests when the fix enables row-level security.
func TestTheFixRestrictsADormantPolicy(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, nil)
	require.NoError(t, runJob(t.Context(), d.open("app", ""), "job"))
	d.addHTTPLayer().exec("app", "create policy everybody on distlock_word using (true)")
	d.exec("app", sqlOf(t, about(t, d.check("app", "").Warnings, "is open")))
	d.requireClosed("distlock_word")
}
