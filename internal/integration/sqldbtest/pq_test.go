package sqldbtest

import (
	"database/sql"
	"os"
	"strings"
	"testing"

	_ "github.com/lib/pq" // the driver "postgres"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/sqldb"
)

// Without binary_parameters, lib/pq parses a statement in one request and runs it in the next,
// and a pooler may switch the connection in between.
func TestCheckWarnsOfLibPQBehindAPooler(t *testing.T) {
	pooler := backends.Variable(t, "DISTLOCK_TEST_PGBOUNCER_TRANSACTION")
	for dsn, warns := range map[string]bool{pooler: true, pooler + "&binary_parameters=yes": false, os.Getenv("DISTLOCK_TEST_POSTGRES"): false} {
		db, err := sql.Open("postgres", dsn)
		require.NoError(t, err)
		p, err := sqldb.New(db, sqldb.PostgreSQL, &sqldb.Options{CloseDB: true})
		require.NoError(t, err)
		defer p.Close()
		r, err := p.Check(t.Context())
		if err != nil && warns { // The fault has hit the check's own lock.
			t.Log(err)
			continue
		}
		require.NoError(t, err)
		require.Equal(t, warns, strings.Contains(strings.Join(r.Warnings, "\n"), "binary_parameters=yes"), "%s: %q", dsn, r.Warnings)
	}
}
