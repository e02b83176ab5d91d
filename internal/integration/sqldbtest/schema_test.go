package sqldbtest

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/sqldb"
)

// Logins that only "$user" leads to different schemas never get a table each, also if they start at the same time. The
// error of a refused login names the existing table, and the login can share the table by that name.
func TestOneTableForAllSchemas(t *testing.T) {
	t.Parallel()
	source, table := sourceOf(t, "postgres"), uniqueName()
	admin, _ := providerWithTable(t, source, "")
	errs, schemas := make([]error, 4), make([]string, 4)
	holds := make([]core.Handle, len(schemas))
	defer runtime.KeepAlive(holds) // The refused logins must find the lock held.
	var all sync.WaitGroup
	for i := range schemas {
		schemas[i] = uniqueName()
		execute(t, admin, "CREATE SCHEMA "+schemas[i])
	}
	for i, schema := range schemas {
		_, p := providerWithTable(t, source+"&search_path=%22$user%22,"+schema, table)
		all.Go(func() { holds[i], errs[i] = p.NewLock("a").TryAcquire(t.Context()) })
	}
	all.Wait()
	var schema string
	require.NoError(t, admin.QueryRow("SELECT string_agg(schemaname, ' and ') FROM pg_tables WHERE tablename = $1", table).Scan(&schema))
	require.Contains(t, schemas, schema)
	for i, err := range errs {
		if schemas[i] == schema {
			require.NoError(t, err)
			continue
		}
		require.ErrorIs(t, err, errors.ErrUnsupported)
		require.ErrorContains(t, err, "(table in a URL) to "+schema+"."+table)
		_, p := providerWithTable(t, source+"&search_path="+schemas[i], schema+"."+table)
		_, err = p.NewLock("a").TryAcquire(t.Context())
		require.ErrorIs(t, err, core.ErrNotAcquired)
	}
}

// A search_path that was set to another schema gets locks of its own, of which Check warns. One that names
// the table's schema does not, even if the login may not use that.
func TestTableForEachTenant(t *testing.T) {
	t.Parallel()
	source, table := sourceOf(t, "postgres"), uniqueName()
	admin, _ := providerWithTable(t, source, "")
	var schema string
	for i := range 2 {
		schema = uniqueName()
		execute(t, admin, "CREATE SCHEMA "+schema)
		_, p := providerWithTable(t, source+"&search_path="+schema+",public", table)
		keepHold(t, p.NewLock("a").TryAcquire)
		report, err := p.Check(t.Context())
		require.NoError(t, err)
		require.Equal(t, i > 0, strings.Contains(fmt.Sprint(report.Warnings), "each have a table"))
	}
	login := uniqueName()
	execute(t, admin, "CREATE ROLE "+login+" LOGIN", "CREATE SCHEMA AUTHORIZATION "+login)
	_, p := providerWithTable(t, strings.Replace(source, "postgres@", login+"@", 1)+"&search_path="+schema+","+login, table)
	_, err := p.NewLock("a").TryAcquire(t.Context())
	require.ErrorContains(t, err, "lacks USAGE")
}

// A running provider does not create a second table after its own was moved, whatever its search_path.
func TestMovedTableIsNotCreatedAgain(t *testing.T) {
	t.Parallel()
	table, schema := uniqueName(), uniqueName()
	db, p := providerWithTable(t, sourceOf(t, "postgres")+"&search_path=public", table)
	require.NoError(t, core.Do(t.Context(), p.NewLock("a"), func(context.Context) error { return nil }))
	execute(t, db, "CREATE SCHEMA "+schema, "ALTER TABLE "+table+" SET SCHEMA "+schema)
	_, err := p.NewLock("b").TryAcquire(t.Context())
	require.ErrorContains(t, err, "does not see it")
}

// A table that exists is used wherever search_path finds it, whatever its schema is called. Check names a
// second one.
func TestExistingTableIsKept(t *testing.T) {
	t.Parallel()
	table := uniqueName()
	schema := `"odd? \ ""` + table + `"`
	db, p := providerWithTable(t, sourceOf(t, "postgres")+"&search_path="+strings.ReplaceAll(url.QueryEscape(schema), "+", "%20"), table)
	db.SetMaxOpenConns(1)
	execute(t, db, "CREATE SCHEMA "+schema, sqldb.TableSQL(sqldb.PostgreSQL, table), sqldb.TableSQL(sqldb.PostgreSQL, "public."+table))
	keepHold(t, p.NewLock("a").TryAcquire)
	require.NoError(t, db.QueryRow("SELECT 1 FROM "+schema+"."+table+" WHERE name = 'la'").Scan(new(int)))
	report, err := p.Check(t.Context())
	require.NoError(t, err)
	require.Contains(t, fmt.Sprint(report.Warnings), "public each have a table "+table)

	// If it is dropped, the provider does not switch to the other one.
	execute(t, db, "SET search_path TO public", "DROP TABLE "+schema+"."+table)
	keepHold(t, p.NewLock("b").TryAcquire)
	require.NoError(t, db.QueryRow("SELECT 1 FROM "+schema+"."+table+" WHERE name = 'lb'").Scan(new(int)))
}

// A provider stays with its table when the program switches a shared connection to another schema, also if
// the table must be created again.
func TestTableOutlastsAChangeOfSchema(t *testing.T) {
	t.Parallel()
	for name, use := range map[string]string{"postgres": "SET search_path TO ", "mariadb": "USE "} {
		t.Run(name, func(t *testing.T) {
			source, table, schema := sourceOf(t, name), uniqueName(), uniqueName()
			if name == "mariadb" { // The name of the first schema needs quotes.
				admin, _ := providerWithTable(t, source, "")
				execute(t, admin, "CREATE SCHEMA `bü ro?"+table+"`")
				source = source[:strings.LastIndex(source, "/")+1] + url.PathEscape("bü ro?"+table)
			}
			admin, other := providerWithTable(t, source, table)
			db, p := providerWithTable(t, source, table)
			db.SetMaxOpenConns(1)
			_, err := p.Inspect(t.Context(), "a")
			require.NoError(t, err)
			execute(t, db, "CREATE SCHEMA "+schema, use+schema)
			for _, lock := range []string{"a", "b"} {
				keepHold(t, p.NewLock(lock).TryAcquire)
				_, err = other.NewLock(lock).TryAcquire(t.Context())
				require.ErrorIs(t, err, core.ErrNotAcquired)
				execute(t, admin, "DROP TABLE "+table)
			}
		})
	}
}
