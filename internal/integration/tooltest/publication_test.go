//go:build unix

package tooltest

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/testenv"
)

// doctor leaves a database with a publication of all tables as it is. A job creates its table, and warns.
func TestDoctorCreatesNothingUnderAPublication(t *testing.T) {
	t.Parallel()
	for name, params := range map[string]string{"advisory": "", "table": "&mode=table"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := testenv.NewPostgres(t, testenv.PostgresConfig{Settings: map[string]string{"wal_level": "logical"}})
			url := server.URL() + params
			admin, err := pgx.Connect(t.Context(), server.URL())
			require.NoError(t, err)
			defer admin.Close(t.Context())
			_, err = admin.Exec(t.Context(), "create publication everything for all tables")
			require.NoError(t, err)
			objects := func() (n int) {
				require.NoError(t, admin.QueryRow(t.Context(), "select count(*) from pg_class where relname like 'distlock%'").Scan(&n))
				return n
			}

			out := run(t, url, 1, "doctor")
			require.Contains(t, out, "the publication everything would include it")
			require.Contains(t, out, "on each subscriber first, and then in this database")
			require.Zero(t, objects())

			printed, err := command(t, url, "run", "--once-per", "day", "report", "--", "true").CombinedOutput()
			require.NoError(t, err, "%s", printed)
			require.Contains(t, string(printed), "the publication everything includes it")
			require.NotZero(t, objects())
		})
	}
}
