package mongodb

import (
	"context"
	"crypto/rand"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// TestMain also serves as the second process of the conformance suite.
func TestMain(m *testing.M) {
	locktest.Main(locktest.Tidy(m), func(url string, o core.Observer) (core.Provider, error) {
		return Open(context.Background(), url, &Options{Observer: o})
	})
}

// serverURL returns the URL of the shared replica set, with timeouts long enough for a busy machine.
func serverURL(t testing.TB) string {
	t.Helper()
	url := os.Getenv("DISTLOCK_TEST_MONGODB")
	if strings.Contains(os.Getenv("DISTLOCK_TEST_SKIP"), "mongodb") {
		t.Skip("DISTLOCK_TEST_SKIP lists mongodb")
	}
	if url == "" && os.Getenv("DISTLOCK_REQUIRE_SERVERS") == "1" {
		t.Fatal("DISTLOCK_TEST_MONGODB is not set")
	}
	if url == "" {
		t.Skip("DISTLOCK_TEST_MONGODB is not set")
	}
	return url + "&serverSelectionTimeoutMS=30000"
}

// The suite runs on a URL with the default of every option.
func TestConformanceMongoDB(t *testing.T) {
	h := harness(serverURL(t))
	h.Brief = true
	locktest.Run(t, h)
}

func TestNightlyConformance(t *testing.T) {
	t.Run("every-case", func(t *testing.T) { locktest.Run(t, harness(serverURL(t))) })
	t.Run("fifo", func(t *testing.T) {
		h := harness(serverURL(t) + "&fifo=true")
		h.Fair, h.Brief = true, true
		locktest.Run(t, h)
	})
}

func harness(url string) locktest.Harness {
	return locktest.Harness{
		Open: func(t testing.TB, o core.Observer) core.Provider {
			p, err := Open(context.Background(), url, &Options{Observer: o})
			if err != nil {
				t.Fatal(err)
			}
			return p
		},
		Lose: func(t testing.TB, p core.Provider, kind core.Kind, name string) {
			if _, err := core.Break(t.Context(), p, kind, name); err != nil {
				t.Fatal(err)
			}
		},
		Process: url,
		Tokens:  true, Words: true, Raised: true, Lease: 30 * time.Second, Renewed: true,
		Parallel: 2, Waiting: 40, // With more, the requests of a case queue at the server for seconds.
	}
}

// The optional interfaces are found by type assertion, so a wrong signature would only turn a feature off.
var _ interface {
	record.Batcher
	record.Examiner
	record.InexactClock
	record.Lister
	record.Scanner
	record.Watcher
} = (*watchingStore)(nil)

// openStore returns a store with a client of its own.
func openStore(t testing.TB, collection string) *watchingStore {
	t.Helper()
	p, err := Open(t.Context(), serverURL(t), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return &watchingStore{store: newStore(p.ownClient.Database("test"), Options{Collection: collection})}
}

func TestStore(t *testing.T) {
	collection := "store_" + rand.Text()
	recordtest.Run(t, func(t testing.TB) record.Store { return openStore(t, collection) })
}

func TestBatchLargerThanOneCommand(t *testing.T) {
	s := openStore(t, "batch_"+rand.Text())
	var swaps []record.Exchange
	var stored []document
	for i := range 2*maxBatch + 1 {
		x := record.Exchange{Key: rand.Text(), Old: record.Record{Version: 1}, Next: record.Record{Version: 2, Value: []byte("ours")}}
		swaps, stored = append(swaps, x), append(stored, newDocument(x.Key, x.Old))
		if i == maxBatch+7 { // Another process was first, and has chosen the same version.
			stored[i] = newDocument(x.Key, record.Record{Version: 2, Value: []byte("theirs")})
		}
	}
	if _, err := s.collection.InsertMany(t.Context(), stored); err != nil {
		t.Fatal(err)
	}
	done, _, err := s.SwapAll(t.Context(), swaps)
	if err != nil || len(done) != len(swaps) {
		t.Fatalf("SwapAll returned %d results, %v", len(done), err)
	}
	for i := range done {
		if done[i] != (i != maxBatch+7) {
			t.Errorf("swap %d was done: %v", i, done[i])
		}
	}
	if all, err := s.List(t.Context(), ""); err != nil || len(all) != len(swaps) {
		t.Errorf("List returned %d of %d records, %v", len(all), len(swaps), err)
	}
}
