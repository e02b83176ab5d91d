//go:build unix

package schematest

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres"
)

func TestTablesOutlastTheFirstLogin(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newDatabase(t, nil)
		first := d.open("app", where.params)
		require.NoError(t, runJob(t.Context(), first, "dropped"))
		d.exec("postgres", "drop table "+where.table)
		require.NoError(t, runJob(t.Context(), first, "job"))
		d.exec("app", postgres.FenceSQL())
		require.NoError(t, first.Close())
		d.exec("postgres", "drop owned by app; drop role app")

		next := d.open("next", where.params)
		require.ErrorIs(t, runJob(t.Context(), next, "job"), core.ErrDone)
		require.NoError(t, d.fence(next, "next", ""))
	})
}

// The database's owner may lack the schema, or be a role that the login cannot become. The table is then created all the same.
func TestATableStaysWithALoginThatHasNoHeir(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, nil)
	d.exec("postgres", `create schema lent; grant all on schema lent to app; grant all on schema locks to worker;
		create role aloof login noinherit in role owners; grant all on schema locks to aloof`)
	logins := map[string]string{"app": "lent.records", "worker": "locks.of_worker", "aloof": "locks.of_aloof"}
	if d.text("select current_setting('server_version_num')::int >= 160000") == "true" {
		d.exec("postgres", "create role heir login; grant owners to heir with set false")
		logins["heir"] = "locks.of_heir"
	}
	for login, table := range logins {
		require.NoError(t, runJob(t.Context(), d.open(login, "mode=table&table="+table), "job"), login)
		require.Equal(t, login, d.ownerOf(table))
		about(t, d.check(login, "mode=table&table="+table).Advice, "belongs to the login "+login, "permanent_role")
	}
}

func TestCheckNamesALoginThatOwnsATable(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newDatabase(t, nil)
		require.NoError(t, runJob(t.Context(), d.open("app", where.params), "job"))
		d.exec("postgres", "alter table "+where.table+" owner to app")
		report := d.check("app", where.params)
		require.Empty(t, report.Warnings)
		advice := about(t, report.Advice, "belongs to the login app")
		require.Equal(t, "app", d.ownerOf(where.table))

		if strings.Contains(where.params, "mode=table") { // Every role may use the table of advisory locks.
			_, err := core.Check(t.Context(), d.open("next", where.params))
			require.Equal(t, core.Denied, core.Explain(err).Class)
			require.Equal(t, advice, core.Explain(err).Fix)
		}
		d.exec("app", sqlOf(t, advice))
		require.Equal(t, "owners", d.ownerOf(where.table))
		require.Empty(t, d.check("next", where.params).Advice)
	})
}

// Since PostgreSQL 15 the schema public belongs to whoever owns the database. A table that only its owner may use must not.
func TestATableKeepsItsUsersWhenTheDatabaseChangesHands(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, nil)
	if d.text("select to_regrole('pg_database_owner')") != "" {
		d.exec("postgres", "alter schema public owner to pg_database_owner")
	}
	require.NoError(t, runJob(t.Context(), d.open("app", "mode=table"), "job"))
	d.exec("postgres", "alter database postgres owner to postgres")
	require.ErrorIs(t, runJob(t.Context(), d.open("next", "mode=table"), "job"), core.ErrDone)
}

// The group of the logins may create tables, but owns nothing.
func TestCheckNamesAnExpiredLoginWithoutAnHeir(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, nil)
	d.exec("postgres", "create role writers; create role early login in role writers; create role late login in role writers; grant all on schema locks to writers")
	const params = "mode=table&table=locks.records"
	require.NoError(t, runJob(t.Context(), d.open("early", params), "job"))
	d.exec("postgres", "alter role early nologin")

	advice := about(t, d.check("postgres", params).Advice, "belongs to the login early")
	_, err := core.Check(t.Context(), d.open("late", params))
	require.Equal(t, advice, core.Explain(err).Fix)

	d.exec("postgres", strings.ReplaceAll(sqlOf(t, advice), "permanent_role", "writers")+" drop owned by early")
	require.Empty(t, d.check("late", params).Advice)
	require.ErrorIs(t, runJob(t.Context(), d.open("late", params), "job"), core.ErrDone)
}
