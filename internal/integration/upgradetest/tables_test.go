//go:build unix

package upgradetest

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/tools/release"
)

// The last release that left its tables open to PostgREST works on the tables that today's code has closed, and
// the reverse, also after the SQL of today's check. The login that did not create a table does not own it either, so
// the policy applies to it.
func TestRollingUpgradeOfTables(t *testing.T) {
	t.Parallel()
	programs := buildBoth(t, release.LastWithOlderDrivers, "values")
	for mode, params := range map[string]string{"postgres": "", "table": "&mode=table"} {
		for name, creator := range map[string]version{"old creates": before, "new creates": now} {
			t.Run(mode+"/"+name, func(t *testing.T) {
				t.Parallel()
				server := testenv.NewPostgres(t, testenv.PostgresConfig{})
				admin, err := pgx.Connect(t.Context(), server.URL())
				require.NoError(t, err)
				defer admin.Close(t.Context())
				exec := func(sql string) {
					_, err := admin.Exec(t.Context(), sql)
					require.NoError(t, err)
				}
				exec(`create role owners; create role app login in role owners; create role worker login; alter database postgres owner to owners;
					create role anon; create role authenticator login noinherit in role anon;
					alter default privileges for role app grant all on tables to anon, worker;
					alter default privileges for role app grant all on sequences to anon, worker`)
				_, address, _ := strings.Cut(server.URL(), "@")
				app := "postgres://app@" + address + params
				worker := "postgres://worker@" + address + params

				require.Equal(t, "true", run(t, ".", programs[creator], app, "once", "0"))
				fixes := fixesOfOpenObjects(t, app)
				require.Equal(t, creator == before, len(fixes) > 0, "only the old objects are open")
				for _, program := range programs {
					require.Equal(t, "false", run(t, ".", program, worker, "once", "0"))
				}
				for _, fix := range fixes {
					exec(fix)
				}
				require.Empty(t, fixesOfOpenObjects(t, app))
				shareValues(t, backends.Named(mode), worker, programs[before], programs[now])
			})
		}
	}
}

// fixesOfOpenObjects returns the SQL by which today's check closes tables and sequences to PostgREST.
func fixesOfOpenObjects(t *testing.T, url string) (fixes []string) {
	t.Helper()
	p, err := distlock.Open(t.Context(), url)
	require.NoError(t, err)
	defer p.Close()
	report, err := core.Check(t.Context(), p)
	require.NoError(t, err)
	for _, warning := range report.Warnings {
		if problem, sql, _ := strings.Cut(warning, ":\n"); strings.Contains(problem, "is open") {
			fixes = append(fixes, sql)
		}
	}
	return fixes
}
