package mongodb

import (
	"crypto/rand"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// TestMain also serves as the second process of the conformance suite.
func TestMain(m *testing.M) { recordtest.Main(locktest.Tidy(m), Scheme()) }

// serverURL returns the URL of a collection on the shared replica set, with timeouts long enough for a busy machine.
func serverURL(t testing.TB, collection string) string {
	t.Helper()
	return recordtest.ServerURL(t, "mongodb") + "&serverSelectionTimeoutMS=30000&collection=" + collection
}

// The suites run on a URL with the default of every option but the collection.
func TestConformanceMongoDB(t *testing.T) { recordtest.RunURL(t, Scheme(), serverURL(t, "suites")) }

func TestNightlyConformance(t *testing.T) {
	locktest.Nightly(t)
	url := serverURL(t, "suites")
	t.Run("every-case", func(t *testing.T) {
		recordtest.RunURL(t, Scheme(), url, func(h *locktest.Harness) { h.Brief = false })
	})
	t.Run("fifo", func(t *testing.T) { recordtest.RunURL(t, Scheme(), url+"&fifo=true") })
}

// The optional interfaces are found by type assertion, so a wrong signature would only turn a feature off.
var _ interface {
	record.Batcher
	record.Examiner
	record.InexactClock
	record.Lister
	record.Locator
	record.Scanner
	record.Watcher
} = (*watchingStore)(nil)

// openStore returns a store with a client of its own.
func openStore(t testing.TB, collection string) *watchingStore {
	t.Helper()
	p, err := Open(t.Context(), serverURL(t, collection), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	s, _, _ := record.StoreOf(p)
	return s.(*watchingStore)
}

// oneClock is a store on a single server, so that the suite allows for no skew.
type oneClock struct{ *watchingStore }

func (s oneClock) ClockError() (resolution, skew time.Duration) {
	resolution, _ = s.watchingStore.ClockError()
	return resolution, 0
}

func TestStore(t *testing.T) {
	collection := "store_" + rand.Text()
	recordtest.Run(t, func(t testing.TB) record.Store { return oneClock{openStore(t, collection)} })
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
