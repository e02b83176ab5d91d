package migratelock_test

import (
	"errors"
	"testing"

	"github.com/golang-migrate/migrate/v4/database"
	dbstub "github.com/golang-migrate/migrate/v4/database/stub"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// The driver's error for that flag is what keeps a migration from beginning after a loss of the lock.
func TestAssumesMigrateSetsTheDirtyFlagBeforeEachMigration(t *testing.T) {
	p := host(t, memory.NewServer())
	begun := 0
	m := migration(t, db{&dbstub.Stub{CurrentVersion: database.NilVersion}, func() {
		begun++
		if n, err := p.Break(t.Context(), core.KindLock, "migrations"); n != 1 || err != nil {
			t.Errorf("%d holds were broken, %v", n, err)
		}
	}}, p)
	if err := m.Up(); !errors.Is(err, core.ErrLost) {
		t.Errorf("Up returned %v, want %v", err, core.ErrLost)
	}
	if begun != 1 {
		t.Errorf("%d migrations were begun, want 1", begun)
	}
}
