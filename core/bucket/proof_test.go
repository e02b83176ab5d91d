package bucket

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/record"
)

// A proxy changes the writes that reach a server.
type proxy struct {
	*server
	put func(ctx context.Context, path, tag string, body []byte) (Object, error)
}

func (p proxy) Put(ctx context.Context, path, tag string, body []byte) (Object, error) {
	return p.put(ctx, path, tag, body)
}

func storeOn(t *testing.T, b Bucket) *Store {
	s := NewStore(b, Place{Bucket: "b", Prefix: "p/", Endpoint: "a"}, 0)
	t.Cleanup(func() { s.Close() })
	return s
}

func wantRefusal(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestTwoWinnersAreRememberedUntilACheckPasses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		s.defect = "two steps"
		wantRefusal(t, create(t, s.store(t, "a"), "a"))
		s.defect = ""
		time.Sleep(2 * scratchLifetime)
		_, err := s.store(t, "b").Sweep(t.Context(), math.MaxInt64)
		must(t, err)
		wantRefusal(t, create(t, s.store(t, "a"), "a"))
		_, err = s.provider(t).Check(t.Context())
		must(t, err)
		must(t, create(t, s.store(t, "a"), "a"))
	})
}

func TestLuckyFirstRacesProveNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		s.defect = "two steps"
		var writes atomic.Int64
		wantRefusal(t, create(t, storeOn(t, proxy{s, func(ctx context.Context, path, tag string, body []byte) (Object, error) {
			if n := writes.Add(1); n <= racers || tag != "" { // Only later creates overlap.
				time.Sleep(time.Duration(n) * 2 * time.Millisecond)
			}
			return s.Put(ctx, path, tag, body)
		}}), "a"))
	})
}

func TestFaultsStoreNoRefusal(t *testing.T) {
	for _, fault := range []error{StatusError(429, "", ""), StatusError(500, "", ""), context.DeadlineExceeded} {
		for period := range int64(36) {
			synctest.Test(t, func(t *testing.T) {
				s := newServer()
				var writes atomic.Int64
				_ = create(t, storeOn(t, proxy{s, func(ctx context.Context, path, tag string, body []byte) (Object, error) {
					n := writes.Add(1)
					time.Sleep(time.Duration(n) * time.Millisecond)
					if o, err := s.Put(ctx, path, tag, body); n%(period+1) != 0 {
						return o, err
					}
					return Object{}, fault
				}}), "a")
				must(t, create(t, s.store(t, "a"), "b"))
			})
		}
	}
}

// A quoting server returns its tags in quotes, but accepts them only without.
type quoting struct{ *server }

func quoted(o Object, err error) (Object, error) {
	if o.Tag != "" {
		o.Tag = `"` + o.Tag + `"`
	}
	return o, err
}

func (q quoting) Get(ctx context.Context, path string) (Object, error) {
	return quoted(q.server.Get(ctx, path))
}

func (q quoting) Put(ctx context.Context, path, tag string, body []byte) (Object, error) {
	return quoted(q.server.Put(ctx, path, tag, body))
}

func TestServerThatWantsUnquotedTags(t *testing.T) {
	s := quoting{newServer()}
	must(t, create(t, storeOn(t, s), "a"))
	s.requests = 0
	store := storeOn(t, s)
	old, err := store.Read(t.Context(), "a")
	must(t, err)
	if _, done, err := store.Swap(t.Context(), "a", old, record.Record{Version: 1}); !done || s.requests != 3 {
		t.Errorf("Swap returned %v, %v after %d requests", done, err, s.requests)
	}
	if n, err := storeOn(t, s).Sweep(t.Context(), 2); n != 1 {
		t.Errorf("Sweep returned %d, %v", n, err)
	}
}

func TestEndlessConflictsEndATry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		must(t, create(t, s.store(t, "a"), "a"))
		s.latency = 10 * time.Millisecond
		p, err := record.New(storeOn(t, proxy{s, func(context.Context, string, string, []byte) (Object, error) { return Object{}, ErrCondition }}), nil)
		must(t, err)
		defer p.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := p.NewLock("a").TryAcquire(ctx); ctx.Err() != nil || !strings.Contains(fmt.Sprint(err), "keeps refusing") {
			t.Errorf("got %v", err)
		}
	})
}

// refusedServer returns a sound server with a stored refusal.
func refusedServer(t *testing.T) *server {
	s := newServer()
	s.store(t, "a").prover.withdraw(t.Context(), true)
	wantRefusal(t, create(t, s.store(t, "a"), "a"))
	return s
}

func TestCheckClearsTheRefusalOfAServerWithSlowConflicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := refusedServer(t)
		_, err := storeOn(t, proxy{s, func(ctx context.Context, path, tag string, body []byte) (Object, error) {
			o, err := s.Put(ctx, path, tag, body)
			if err != nil {
				time.Sleep(4 * time.Second)
			}
			return o, err
		}}).Examine(t.Context())
		must(t, err)
		must(t, create(t, s.store(t, "a"), "a"))
	})
}

func TestCheckKeepsARefusalThatIsStoredMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := refusedServer(t)
		s.latency = time.Second
		other := s.store(t, "a")
		time.AfterFunc(2*time.Second, func() { other.prover.withdraw(t.Context(), true) })
		_, err := s.store(t, "a").Examine(t.Context())
		wantRefusal(t, err)
	})
}

func TestLostRepliesToForbiddenWritesDoNotChangeTheVerdict(t *testing.T) {
	for defect, check := range map[string]func(*testing.T, error){"": must, "missing": wantRefusal} {
		synctest.Test(t, func(t *testing.T) {
			s := newServer()
			s.defect = defect
			s.latency = time.Millisecond
			var writes atomic.Int64
			check(t, create(t, storeOn(t, proxy{s, func(ctx context.Context, path, tag string, body []byte) (Object, error) {
				afterRaces := writes.Add(1) - 2*racers
				if o, err := s.Put(ctx, path, tag, body); afterRaces < 1 || afterRaces > 3 {
					return o, err
				}
				return Object{}, errors.New("connection reset")
			}}), "a"))
		})
	}
}

func TestCheckWarnsOfAServerThatRejectsAllDeletes(t *testing.T) {
	s := newServer()
	s.defect = "never deletes"
	report, err := s.store(t, "a").Examine(t.Context())
	must(t, err)
	if !strings.Contains(fmt.Sprint(report.Warnings), "rejects a delete") {
		t.Errorf("the report is %+v", report)
	}
}

func TestRefusalSaysThatItWasNotStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		s.defect = "two steps"
		_, err := storeOn(t, proxy{s, func(ctx context.Context, path, tag string, body []byte) (Object, error) {
			if strings.Contains(path, "proof") {
				return Object{}, StatusError(503, "", "")
			}
			return s.Put(ctx, path, tag, body)
		}}).Examine(t.Context())
		if wantRefusal(t, err); !strings.Contains(fmt.Sprint(err), "could not be stored") {
			t.Errorf("got %v", err)
		}
	})
}
