// Package recordtest tests that a store keeps the contract of package record: one test for each
// rule, which prints the rule when it fails. [Memory] is a store that passes.
//
//	func TestStore(t *testing.T) {
//		recordtest.Run(t, func(t testing.TB) record.Store { return open(t) })
//	}
//
// Run the suite against each kind of server that the store supports: compatible servers ignore some
// conditions without an error. Only if the store is a [ReplyLoser] can the suite find that its client retries.
//
// [RunURL] also runs the suite of core/locktest on the store's locks, which finds what goes wrong under load. A backend
// with a [record.Driver] needs only this:
//
//	func TestMain(m *testing.M) { recordtest.Main(locktest.Tidy(m), Scheme()) }
//
//	func TestConformanceExample(t *testing.T) {
//		recordtest.RunURL(t, Scheme(), recordtest.ServerURL(t, "example"))
//	}
package recordtest

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/record"
)

// Run runs the suite. open returns a new client of one store, which all clients share and which may have other
// records. open must close the client at the end of the test.
func Run(t *testing.T, open func(t testing.TB) record.Store) {
	t.Helper()
	for _, r := range rules {
		t.Run(r.name, func(t *testing.T) {
			r.test(&ruleTest{T: t, rule: r.text, open: open, a: open(t), b: open(t), prefix: "x" + rand.Text() + " ", tags: make(map[string]string)})
		})
	}
}

// A rule of the contract, and its test.
type rule struct {
	name, text string
	test       func(t *ruleTest)
}

// A ruleTest is the test of one rule, with two clients.
type ruleTest struct {
	*testing.T
	rule   string
	open   func(t testing.TB) record.Store
	a, b   record.Store
	prefix string // of all its keys

	tags map[string]string // that swaps have returned, by key and version
}

// A ValueLimiter is a store whose values are limited to less than the 256 KiB that the suite otherwise tries.
type ValueLimiter interface {
	// MaxValueSize returns the length of the longest value, in bytes.
	MaxValueSize() int
}

// A ReplyLoser is a store on a network that the test controls, such as a proxy or an http.RoundTripper. A test
// can add the method by embedding its store in a struct.
type ReplyLoser interface {
	// LoseNextReply lets the server execute the next write of this client, and then fails the connection
	// instead of passing on the reply. The failure must happen below the retries of the client.
	LoseNextReply()
}

// stored returns what Swap needs of the record with that version, which may not exist.
func (t *ruleTest) stored(key string, version uint64) record.Record {
	return record.Record{Version: version, Tag: t.tags[fmt.Sprint(version, key)]}
}

func (t *ruleTest) violation(format string, args ...any) {
	t.Helper()
	t.Errorf(format+"\nThe rule: "+t.rule, args...)
}

func (t *ruleTest) read(s record.Store, key string) record.Record {
	t.Helper()
	r, err := s.Read(t.Context(), key)
	if err != nil {
		t.Fatalf("Read(%q) failed: %v\nThe rule: %s", key, err, t.rule)
	}
	return r
}

func (t *ruleTest) swap(s record.Store, key string, old, next uint64, value string) bool {
	t.Helper()
	r, done, err := s.Swap(t.Context(), key, t.stored(key, old), record.Record{Version: next, Value: []byte(value)})
	if err != nil {
		t.Fatalf("Swap(%q) failed: %v\nThe rule: %s", key, err, t.rule)
	}
	if done {
		t.tags[fmt.Sprint(next, key)] = r.Tag
	}
	return done
}

// expect checks what both clients read.
func (t *ruleTest) expect(key string, version uint64, value string) {
	t.Helper()
	for _, s := range []record.Store{t.a, t.b} {
		if r := t.read(s, key); r.Version != version || string(r.Value) != value {
			t.violation("%.50q has version %d and %d bytes, want version %d and %d bytes", key, r.Version, len(r.Value), version, len(value))
		}
	}
}

var rules = []rule{
	{"no-record", "A record that does not exist has version 0 and no value, and Read still returns the time.", func(t *ruleTest) {
		if r := t.read(t.a, t.prefix); r.Version != 0 || len(r.Value) > 0 || r.Now.IsZero() {
			t.violation("the record is %+v", r)
		}
	}},
	{"swap", "A swap is done if the record has the old version, where 0 means none, and otherwise changes nothing. A store with tags refuses a version without a tag.", func(t *ruleTest) {
		const big = 1<<63 - 1
		for i, step := range []struct {
			old, next uint64
			want      bool
		}{{7, 8, false}, {0, 5, true}, {0, 6, false}, {4, 6, false}, {6, 7, false}, {5, big - 1, true}, {big - 2, big, false}, {big - 1, big, true}} {
			s := []record.Store{t.a, t.b}[i%2]
			if done := t.swap(s, t.prefix, step.old, step.next, "v"); done != step.want {
				t.violation("step %d: the swap from %d to %d was done: %v", i, step.old, step.next, done)
			}
		}
		t.expect(t.prefix, big, "v")
	}},
	{"same-value", "A swap is done, and reported as done, even if the value stays the same.", func(t *ruleTest) {
		if !t.swap(t.a, t.prefix, 0, 1, "v") || !t.swap(t.a, t.prefix, 1, 2, "v") || t.swap(t.b, t.prefix, 1, 2, "v") {
			t.violation("a swap reports the wrong result")
		}
	}},
	{"values", "A value comes back as it was, whatever bytes it has, and up to 256 KiB or the store's own limit.", func(t *ruleTest) {
		all := make([]byte, 256)
		for i := range all {
			all[i] = byte(i)
		}
		version, longest := uint64(0), strings.Repeat(string(all), 1024)
		if s, ok := t.a.(ValueLimiter); ok {
			longest = longest[:min(len(longest), s.MaxValueSize())]
		}
		for _, v := range []string{"", string(all), "' \\ \" % ? $1 :x", longest, ""} {
			if !t.swap(t.a, t.prefix, version, version+1, v) {
				t.violation("the swap of %d bytes was not done", len(v))
			}
			version++
			t.expect(t.prefix, version, v)
		}
	}},
	{"keys", "Keys that differ in any byte are different keys, up to 208 bytes.", func(t *ruleTest) {
		long := t.prefix + strings.Repeat("k", 207-len(t.prefix))
		keys := []string{"a", "A", "a ", " a", "a\x00", "a\x00\x00", "ä", "a\u0308", "\xff", "a\xff\xfe", "a'", `a\`, `a"`, "a%", "a_", "ß", "ss", "a/b", "a//b", "a?b"}
		for i := range keys {
			keys[i] = t.prefix + keys[i]
		}
		keys = append(keys, long+"1", long+"2")
		for i, key := range keys {
			if !t.swap(t.a, key, 0, uint64(i+1), key) {
				t.violation("%q was there before", key)
			}
		}
		for i, key := range keys {
			t.expect(key, uint64(i+1), key)
		}
	}},
	{"one-winner", "Of any number of swaps from one version, one is done, whether there is a record or not.", func(t *ruleTest) {
		clients := []record.Store{t.a, t.b, t.open(t), t.open(t)}
		for version := range uint64(20) {
			old := t.read(t.a, t.prefix)
			var won atomic.Int64
			var all sync.WaitGroup
			for i, s := range clients {
				for range 2 {
					all.Go(func() {
						next := record.Record{Version: version + 1, Value: []byte{byte(i)}}
						if _, done, err := s.Swap(t.Context(), t.prefix, old, next); err != nil {
							t.Errorf("Swap failed: %v", err)
						} else if done {
							won.Add(1)
						}
					})
				}
			}
			all.Wait()
			if won.Load() != 1 {
				t.violation("%d swaps from version %d were done", won.Load(), version)
			}
		}
	}},
	{"clock", "All clients read one clock, within its stated error, which advances; a swap returns that clock too, or no time.", testClock},
	{"context", "Read and Swap fail if their context has ended, and a swap is not done then.", func(t *ruleTest) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := t.a.Read(ctx, t.prefix); err == nil {
			t.violation("Read has succeeded")
		}
		if _, _, err := t.a.Swap(ctx, t.prefix, record.Record{}, record.Record{Version: 1}); err == nil {
			t.violation("Swap has succeeded")
		}
		t.expect(t.prefix, 0, "")
	}},
	{"deleted", "A swap of a record that was deleted fails, and does not create the record again.", testDeleted},
	{"tags", "A store with tags returns the same tag from Swap and Read, and is no Batcher.", testTags},
	{"holder", "A store returns the Holder that a swap has stored, or never returns one.", testHolder},
	{"timers", "A store returns the Timers that a swap has stored, or never returns any.", testTimers},
	{"lost-reply", "A swap that has changed the record never reports false without an error; turn the client's retries off.", testLostReply},
	{"watcher", "Watch reports the latest state of its record, also if that changed before the call, and ends with its context.", testWatcher},
	{"locker", "Change stores what the function makes of the record, and nobody changes it in between.", testLocker},
	{"batcher", "ReadAll and SwapAll do what Read and Swap do, each record by itself.", testBatcher},
	{"lister", "List returns the records that have a value and whose key begins with the prefix, and no others.", testLister},
	{"sweeper", "Sweep deletes the records without a value whose version is below the limit, and no others.", testSweeper},
	{"sweep-race", "Sweep never deletes a record that has got a value meanwhile; each deletion must be conditional.", testSweepRace},
	{"scanner", "Scan returns, in pages, the records that have a value and whose version is below the limit, and no others.", testScanner},
}

func testClock(t *ruleTest) {
	var resolution, skew time.Duration
	if c, ok := t.a.(record.InexactClock); ok {
		resolution, skew = c.ClockError()
	}
	began, first := time.Now(), t.read(t.a, t.prefix).Now
	last := first
	for i := range 20 {
		time.Sleep(time.Millisecond + resolution/19)
		now := t.read([]record.Store{t.a, t.b}[i%2], t.prefix).Now
		if now.Before(last.Add(-skew)) {
			t.violation("the clock goes back, from %v to %v", last, now)
		}
		last = now
	}
	if went, took := last.Sub(first), time.Since(began); went < 10*time.Millisecond-skew || went > took+10*time.Millisecond+resolution+skew {
		t.violation("it advanced by %v in %v", went, took)
	}
	r, done, err := t.a.Swap(t.Context(), t.prefix, record.Record{}, record.Record{Version: 1})
	if after := t.read(t.b, t.prefix).Now; err != nil || !done || !r.Now.IsZero() && (r.Now.Before(last.Add(-skew)) || r.Now.After(after.Add(skew))) {
		t.violation("between %v and %v a swap returns %v; it was done: %v, %v", last, after, r.Now, done, err)
	}
}
