package sqldbtest

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
)

// Check reports a transaction pooler, and warns if the driver prepares statements behind it.
func TestCheckFindsPooler(t *testing.T) {
	dsn := backends.Variable(t, "DISTLOCK_TEST_PGBOUNCER_TRANSACTION")
	p, err := openProvider("postgres "+dsn+"&default_query_exec_mode=exec", nil)
	require.NoError(t, err)
	defer p.Close()
	r, err := core.Checker(p).Check(t.Context())
	require.NoError(t, err)
	require.Equal(t, "yes, of transactions", r.Facts["pooler"])
	require.NotContains(t, strings.Join(r.Warnings, "\n"), "prepares")

	direct, err := openProvider("postgres "+os.Getenv("DISTLOCK_TEST_POSTGRES"), nil)
	require.NoError(t, err)
	defer direct.Close()
	r, err = core.Checker(direct).Check(t.Context())
	require.NoError(t, err)
	require.Equal(t, "no", r.Facts["pooler"])
}

func TestCheckFindsAPoolerWithOneConnection(t *testing.T) {
	t.Parallel()
	pooler := testenv.NewPgBouncer(t, testenv.PgBouncerConfig{
		Upstream: testenv.NewPostgres(t, testenv.PostgresConfig{}), Mode: "transaction", Settings: map[string]string{"default_pool_size": "1"},
	})
	p, err := openProvider("postgres "+pooler.URL()+"&default_query_exec_mode=exec", nil)
	require.NoError(t, err)
	defer p.Close()
	r, err := core.Checker(p).Check(t.Context())
	require.NoError(t, err)
	require.Equal(t, "yes, of transactions", r.Facts["pooler"])
}

func TestCheckNamesAColumnOfNamesThatIsNotBytea(t *testing.T) {
	t.Parallel()
	db, dialect, err := Open(sourceOf(t, "postgres"))
	require.NoError(t, err)
	defer db.Close()
	for _, kind := range []string{"text", "character varying"} {
		table := ownTable{t, db, dialect, uniqueName()}
		execute(t, db, "CREATE TABLE "+table.name+" (name "+kind+" PRIMARY KEY, version bigint NOT NULL, value bytea NOT NULL)")
		url := backends.With(backends.Variable(t, testenv.PostgresVar), "mode=table&table="+table.name)
		warnings := func() []string {
			p := open(t, url)
			defer p.Close()
			r, err := core.Check(t.Context(), p)
			require.NoError(t, err)
			return slices.DeleteFunc(r.Warnings, func(w string) bool { return !strings.Contains(w, "bytea") })
		}
		const name = `a\ü`
		write := func(p core.Provider, name, text string) {
			h := tryAcquire(t, p.NewLock(name))
			require.NoError(t, core.WriteValue(t.Context(), h, text))
			require.NoError(t, h.Release(t.Context()))
			require.NoError(t, p.Close())
		}
		write(open(t, url), name, "older")
		// A version is a time, in µs, that can be ahead by a round trip. So the first row gets an hour older.
		execute(t, db, "UPDATE "+table.name+" SET version = version - 3600000000")
		write(table.open(), name, "newer")
		require.Equal(t, 2, table.count("position('older' IN value) + position('newer' IN value) > 0"), "each driver has its own row")
		write(open(t, url), "checkpoint", "kept")
		require.NoError(t, tryAcquire(t, table.open().NewLock("checkpoint")).Release(t.Context()))

		found := warnings()
		require.Len(t, found, 1)
		require.Contains(t, found[0], "has the type "+kind)
		execute(t, db, strings.Split(found[0], "\n")[1:]...)
		require.Empty(t, warnings())
		value, err := core.ReadValue(t.Context(), open(t, url).NewLock(name))
		require.NoError(t, err)
		require.Equal(t, "newer", value.Text)
		value, err = core.ReadValue(t.Context(), open(t, url).NewLock("checkpoint"))
		require.NoError(t, err)
		require.Equal(t, "kept", value.Text, "an empty row has replaced a value")

		domain := uniqueName()
		execute(t, db, "CREATE DOMAIN "+domain+" AS bytea", "ALTER TABLE "+table.name+" ALTER name TYPE "+domain)
		require.Empty(t, warnings())
	}
}
