package distlock

import (
	"context"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/locktest"
)

// TestMain fails if goroutines or descriptors are left in the end. It also serves as the second
// process of the conformance suite.
func TestMain(m *testing.M) { locktest.Main(locktest.Tidy(m), openObserved) }

func openObserved(url string, o Observer) (Provider, error) {
	return OpenWith(context.Background(), url, &Options{Observer: o})
}

// A table in PostgreSQL is the one backend that only this module can open: package sqldb brings
// no driver.
func TestTableConformance(t *testing.T) {
	url := with(server(t, "DISTLOCK_TEST_POSTGRES"), "mode=table")
	locktest.Run(t, locktest.Harness{
		Open: func(t testing.TB, o Observer) Provider {
			p, err := openObserved(url, o)
			if err != nil {
				t.Fatal(err)
			}
			return p
		},
		Lose: func(t testing.TB, p Provider, kind Kind, name string) {
			if _, err := Break(t.Context(), p, kind, name); err != nil {
				t.Fatal(err)
			}
		},
		Process: url,
		Tokens:  true, Words: true, Raised: true, Lease: 15 * time.Second, Renewed: true,
		Parallel: 4, Waiting: 40, Brief: true,
	})
}
