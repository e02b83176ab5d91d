//go:build unix

package postgrestest

import (
	"os"
	"reflect"
	"regexp"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
)

// A new option of pgx fails this test until the documentation says whether the provider uses it.
func TestEveryOptionOfPgxIsDocumented(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../postgres/doc.go")
	require.NoError(t, err)
	var missing []string
	for _, config := range []reflect.Type{reflect.TypeFor[pgxpool.Config](), reflect.TypeFor[pgx.ConnConfig](), reflect.TypeFor[pgconn.Config]()} {
		for f := range config.Fields() {
			if f.IsExported() && !f.Anonymous && f.Name != "ConnConfig" && !regexp.MustCompile(" "+f.Name+"[,.]").Match(page) {
				missing = append(missing, f.Name)
			}
		}
	}
	require.Empty(t, missing)
}
