//go:build unix

package schematest

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres"
)

// requireJobsWork fails unless a job runs once for a login.
func (d database) requireJobsWork(login, params string) {
	d.t.Helper()
	p := d.open(login, params)
	require.NoError(d.t, runJob(d.t.Context(), p, "job"))
	require.ErrorIs(d.t, runJob(d.t.Context(), p, "job"), core.ErrDone)
}

func TestATableInASchemaNeedsNoCatalog(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, nil)
	d.exec("postgres", "revoke select on pg_class, pg_namespace from public")
	d.requireJobsWork("app", "mode=table&table=locks.records")
}

func TestJobsNeedNoFunctionOfRowSecurity(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newDatabase(t, nil)
		d.exec("postgres", "revoke execute on function row_security_active(text), row_security_active(oid) from public")
		d.requireJobsWork("app", where.params)
	})
}

func TestAnEventTriggerRefusesTheHandOver(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newDatabase(t, nil).addHTTPLayer()
		d.exec("postgres", `create function refuse() returns event_trigger language plpgsql as $$ begin
				if exists (select from pg_event_trigger_ddl_commands() e join pg_class c on c.oid = e.objid where c.relowner = 'owners'::regrole) then
					raise 'tables keep their owner';
				end if;
			end $$;
			create event trigger refuse on ddl_command_end when tag in ('ALTER TABLE') execute function refuse()`)
		d.requireJobsWork("app", where.params)
		d.requireClosed(where.table)
		d.exec("app", postgres.FenceSQL())
		require.Equal(t, "app", d.ownerOf(where.table))
		require.Equal(t, "app", d.ownerOf("distlock_fence"))
	})
}

func TestAnEventTriggerGivesNewTablesAway(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newDatabase(t, nil).addHTTPLayer()
		d.exec("postgres", `create role keepers;
			create function give() returns event_trigger security definer language plpgsql as $$ declare name text; begin
				for name in select object_identity from pg_event_trigger_ddl_commands() where object_type = 'table' loop
					execute format('alter table %s owner to keepers; grant all on %1$s to app', name);
				end loop;
			end $$;
			create event trigger give on ddl_command_end when tag in ('CREATE TABLE') execute function give()`)
		d.requireJobsWork("app", where.params)
		d.exec("app", postgres.FenceSQL())
		warnings := d.check("app", where.params).Warnings
		about(t, warnings, "is open", "distlock_fence")
		require.Len(t, warnings, 2)
	})
}

func TestTablesAreClosedWithoutTheVersion(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newDatabase(t, nil).addHTTPLayer()
		d.exec("postgres", "revoke execute on function version() from public")
		d.requireJobsWork("app", where.params)
		d.requireClosed(where.table)
	})
}
