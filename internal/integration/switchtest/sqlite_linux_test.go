//go:build !nosqlite

package switchtest

import (
	"testing"

	_ "modernc.org/sqlite" // It takes long to compile, so make test sets the tag nosqlite.

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
)

func TestNightlyDroppedProvidersOfSQLite(t *testing.T) {
	locktest.Nightly(t)
	checkDropped(t, backends.Named("table"), "sqlite://"+t.TempDir()+"/locks.db")
}
