//go:build unix

package postgrestest

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/testenv"
)

const refuses = "language plpgsql as $$begin raise 'refused here'; end$$;"

// PostgreSQL-compatible servers, and those not on Linux, may lack a function or a setting. The
// provider works without each of them. A server whose locks give no mutual exclusion is refused.
func TestCompatibleServers(t *testing.T) {
	t.Parallel()
	for name, functions := range map[string]string{
		"no WAL position": "create function other.pg_current_wal_insert_lsn() returns pg_lsn " + refuses,
		"no control file": "create function other.pg_current_wal_insert_lsn() returns pg_lsn " + refuses +
			"create function other.pg_control_checkpoint(out timeline_id int) " + refuses + "create function other.pg_control_system(out system_identifier int8) " + refuses,
		"no such setting": `create function other.set_config(name text, value text, local bool) returns text language plpgsql as $$begin
			if name = 'client_connection_check_interval' then raise 'not on this platform'; end if; return pg_catalog.set_config(name, value, local); end$$`,
		"locks that do nothing": `create function other.version() returns text language sql as $$select 'CockroachDB CCL v22.1'$$;
			create function other.pg_try_advisory_lock(k int8) returns bool language sql as 'select true';
			create function other.pg_advisory_unlock(k int8) returns bool language sql as 'select true'`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, c := database(t)
			user, url := role(t, db, c, "")
			exec(t, c, "create schema other; grant usage on schema other to public; "+functions)
			exec(t, c, "alter role "+user+" set search_path = other, pg_catalog")
			p, err := distlock.Open(t.Context(), url)
			if name == "locks that do nothing" {
				require.ErrorIs(t, err, errors.ErrUnsupported)
				require.ErrorIs(t, err, core.ErrUnavailable)
				return
			}
			require.NoError(t, err)
			defer p.Close()
			h := acquire(t, p.NewLock("a"))
			require.NotZero(t, h.Token())
			_, err = open(t, db, nil).NewLock("a").TryAcquire(t.Context())
			require.ErrorIs(t, err, core.ErrNotAcquired)
			release(t, h)
			shown := query[string](t, c, "select coalesce(max(application_name), '') from pg_stat_activity where usename = $1", user)
			require.Contains(t, shown, "distlock ", "the other settings are applied")
		})
	}
}

// An unreachable synchronous standby blocks every commit, but no lock operation.
func TestUnreachableStandbyBlocksNoLock(t *testing.T) {
	t.Parallel()
	pg := server(t, testenv.PostgresConfig{Settings: map[string]string{"synchronous_standby_names": "ghost"}})
	p := open(t, pg.URL(), nil)
	old := acquire(t, p.NewLock("old"))
	for range 40 { // The server writes WAL for one in 32 sequence values.
		h, err := p.NewLock("new").TryAcquire(t.Context())
		require.NoError(t, err)
		release(t, h)
	}
	checkStillHeld(t, old)
	release(t, old)
}

// URL parameters reach the server unchanged, and those of libpq are understood. An unknown
// parameter makes the URL invalid.
func TestParametersOfAURL(t *testing.T) {
	t.Parallel()
	db, _ := database(t)
	for _, params := range []string{
		"options=-c%20statement_timeout%3D1000", "application_name=my%20app", "search_path=tenant1,%20public", "TimeZone=Europe%2FBerlin",
		"gssencmode=disable&keepalives=1&hostaddr=127.0.0.1&fallback_application_name=x&sslcompression=0",
	} {
		p, err := distlock.Open(t.Context(), db+"&"+params)
		require.NoError(t, err, params)
		release(t, acquire(t, p.NewLock("a")))
		require.NoError(t, p.Close())
	}
	_, err := distlock.Open(t.Context(), db+"&no_such_parameter=1")
	require.ErrorIs(t, err, core.ErrInvalid)
}

func TestPGliteIsRefused(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	user, url := role(t, db, c, "")
	exec(t, c, `create schema other; grant usage on schema other to public;
		create function other.version() returns text language sql as $$select 'PostgreSQL 17.5 on wasm32-unknown-emscripten'$$`)
	exec(t, c, "alter role "+user+" set search_path = other, pg_catalog")
	for _, parameters := range []string{"", "&allow_pooler=true"} {
		_, err := distlock.Open(t.Context(), url+parameters)
		require.ErrorIs(t, err, errors.ErrUnsupported)
		require.Contains(t, core.Explain(err).Fix, "mode=table")
	}
}
