//go:build !nosqlite

package adaptertest

import (
	"database/sql"
	"path/filepath"
	"testing"

	"github.com/pressly/goose/v3"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite" // It takes long to compile, so make test sets the tag nosqlite.
)

func TestGooseOnSQLiteStopsAfterALoss(t *testing.T) {
	t.Parallel()
	db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "app.db"))
	require.NoError(t, err)
	defer db.Close()
	gooseStopsAfterALoss(t, goose.DialectSQLite3, db)
}
