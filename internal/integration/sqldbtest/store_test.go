package sqldbtest

import (
	"testing"

	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
	"github.com/distlock/distlock-go/sqldb"
)

func TestStore(t *testing.T) {
	for name, source := range Sources(t) {
		t.Run(name, func(t *testing.T) {
			recordtest.Run(t, func(t testing.TB) record.Store {
				db, dialect, err := Open(source)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { db.Close() })
				s, err := sqldb.NewStore(db, dialect, nil)
				if err != nil {
					t.Fatal(err)
				}
				return s
			})
		})
	}
}
