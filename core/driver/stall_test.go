package driver

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/internal/lease"
)

// A stallTest has an engine whose backend can refuse its requests, or never reply.
type stallTest struct {
	*testing.T
	f     *fakeBackend
	e     *Engine
	fault atomic.Pointer[func(context.Context) error]
}

func refuse(context.Context) error { return MayPass(errclass.New(core.Unreachable, errDown, "")) }

func neverReply(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func reply(context.Context) error { return nil }

func runStallTest(t *testing.T, name string, test func(s *stallTest)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := &stallTest{T: t}
			s.set(reply)
			send := func(ctx context.Context) error { return (*s.fault.Load())(ctx) }
			s.f = &fakeBackend{onClaim: send, onRelease: send, onRenew: func(ctx context.Context, _ int) error { return send(ctx) }}
			s.e = s.f.engine(t, nil)
			time.Sleep(time.Hour) // No time of the test is the zero value.
			test(s)
			s.set(reply)
		})
	})
}

func (s *stallTest) set(fault func(context.Context) error) { s.fault.Store(&fault) }

func (s *stallTest) lock(name string) core.Lock { return s.f.lock(s.e, name) }

// wantBetween checks the stall.
func (s *stallTest) wantBetween(least, most time.Duration, when string) {
	s.Helper()
	synctest.Wait()
	if got := s.e.Activity().Stalled(); got < least || got > most {
		s.Errorf("%s the stall is %v, want %v to %v", when, got, least, most)
	}
}

func (s *stallTest) want(stall time.Duration, when string) {
	s.Helper()
	s.wantBetween(stall, stall, when)
}

// cancelAfter makes an acquire whose caller cancels it.
func (s *stallTest) cancelAfter(d time.Duration) {
	ctx, cancel := context.WithCancel(s.Context())
	defer cancel()
	time.AfterFunc(d, cancel)
	_, _ = s.lock("a").Acquire(ctx)
}

// refusedFor makes two attempts that are refused, d apart.
func (s *stallTest) refusedFor(d time.Duration) {
	s.set(refuse)
	_, _ = s.lock("refused").TryAcquire(s.Context())
	time.Sleep(d)
	_, _ = s.lock("refused").TryAcquire(s.Context())
}

// holdElsewhere makes another process hold a lock for a day.
func (s *stallTest) holdElsewhere(name string) {
	s.f.mu.Lock()
	defer s.f.mu.Unlock()
	s.f.owners = map[string]*fakeClaim{name: {until: time.Now().Add(24 * time.Hour)}}
}

func TestAStallAddsUpWhenCallersGiveUp(t *testing.T) {
	for name, test := range map[string]struct {
		fault func(context.Context) error
		call  func(s *stallTest) // takes a second
	}{
		"timeouts on a silent port": {neverReply, func(s *stallTest) { _, _ = core.Within(s.lock("a"), time.Second).Acquire(s.Context()) }},
		"timeouts on a closed port": {refuse, func(s *stallTest) { _, _ = core.Within(s.lock("a"), time.Second).Acquire(s.Context()) }},
		"cancellations":             {neverReply, func(s *stallTest) { s.cancelAfter(time.Second) }},
		"tries on a closed port":    {refuse, func(s *stallTest) { s.refusedFor(time.Second) }},
		"timeouts in the local queue": {neverReply, func(s *stallTest) {
			var callers sync.WaitGroup
			for i := range 4 {
				callers.Go(func() { _, _ = core.Within(s.lock("a"), time.Duration(i+1)*time.Second/4).Acquire(s.Context()) })
				synctest.Wait()
			}
			callers.Wait()
		}},
		"reads of a value": {refuse, func(s *stallTest) {
			lock := s.e.NewLock("a", silentValue{fakeClaimer{s.f, "a"}})
			_, _ = core.ReadValue(s.Context(), core.Within(lock, time.Second))
		}},
	} {
		runStallTest(t, name, func(s *stallTest) {
			s.set(test.fault)
			for range 20 {
				test.call(s)
			}
			s.want(20*time.Second, "after 20 calls")
			time.Sleep(stallMemory - 1)
			s.want(20*time.Second, "while the process is idle")
			time.Sleep(time.Nanosecond)
			s.want(0, "long after the last request")
			test.call(s)
			s.want(time.Second, "in the next outage")
		})
	}
}

// A silentValue is a lock whose value is never read.
type silentValue struct{ fakeClaimer }

func (silentValue) ReadWord(ctx context.Context) (core.Value, error) {
	return core.Value{}, neverReply(ctx)
}

func TestEachKindOfReplyEndsAStall(t *testing.T) {
	for name, request := range map[string]func(s *stallTest, held core.Handle){
		"grant":   func(s *stallTest, _ core.Handle) { acquire(s.T, s.lock("b")) },
		"refusal": func(s *stallTest, _ core.Handle) { _, _ = s.lock("taken").TryAcquire(s.Context()) },
		"wait":    func(s *stallTest, _ core.Handle) { go s.lock("taken").Acquire(s.Context()) },
		"release": func(s *stallTest, held core.Handle) { _ = held.Release(s.Context()) },
		"renewal": func(*stallTest, core.Handle) { time.Sleep(leaseDuration / 3) },
	} {
		runStallTest(t, name, func(s *stallTest) {
			s.holdElsewhere("taken")
			held := acquire(s.T, s.lock("a"))
			s.refusedFor(time.Second)
			s.set(reply)
			s.want(time.Second, "before the reply")
			request(s, held)
			s.want(0, "after the reply")
		})
	}
}

func TestWhatIsNoReplyLeavesAStall(t *testing.T) {
	for name, event := range map[string]func(s *stallTest, held core.Handle){
		"refusal by the local queue": func(s *stallTest, _ core.Handle) { _, _ = s.lock("a").TryAcquire(s.Context()) },
		"release of nothing":         func(s *stallTest, _ core.Handle) { s.e.GiveBack(reply) },
		"failed release":             func(s *stallTest, held core.Handle) { _ = held.Release(s.Context()) },
		"loss": func(s *stallTest, held core.Handle) {
			s.set(func(context.Context) error { return errors.Join(core.ErrLost, core.ErrUnavailable) })
			time.Sleep(leaseDuration / 3)
			lostAfter(s.T, held, time.Now())
		},
		"error that is not the backend's": func(s *stallTest, _ core.Handle) {
			s.set(func(context.Context) error { return core.ErrInvalid })
			time.Sleep(time.Second)
			_, _ = s.lock("b").TryAcquire(s.Context())
		},
	} {
		runStallTest(t, name, func(s *stallTest) {
			held := acquire(s.T, s.lock("a"))
			s.refusedFor(time.Second)
			event(s, held)
			s.want(time.Second, "afterwards")
		})
	}
}

func TestAStallOfAProcessThatOnlyHolds(t *testing.T) {
	for name, fault := range map[string]func(context.Context) error{"closed port": refuse, "silent port": neverReply} {
		runStallTest(t, name, func(s *stallTest) {
			h := acquire(s.T, s.lock("a"))
			s.set(fault)
			lostAfter(s.T, h, time.Now())
			s.wantBetween(leaseDuration/4, leaseDuration*2/3, "after the renewals")
			time.Sleep(time.Minute)
			s.wantBetween(15*time.Second, 2*leaseDuration, "after the releases in the background")
		})
	}
}

func TestNoStallOnAHealthyBackend(t *testing.T) {
	runStallTest(t, "one cancelled request", func(s *stallTest) {
		s.set(neverReply)
		s.cancelAfter(stallTimeout)
		time.Sleep(time.Minute)
		s.want(stallTimeout, "a minute later")
	})
	runStallTest(t, "requests that are cancelled at once", func(s *stallTest) {
		s.set(neverReply)
		s.cancelAfter(stallTimeout - 1)
		time.Sleep(time.Minute)
		s.cancelAfter(stallTimeout - 1)
		s.want(0, "after the second")
	})
	runStallTest(t, "a request in flight after an old failure", func(s *stallTest) {
		s.refusedFor(0)
		time.Sleep(time.Minute)
		s.set(neverReply)
		go s.lock("a").Acquire(s.Context())
		time.Sleep(stallTimeout - 1)
		s.want(0, "while a reply is not late")
		time.Sleep(time.Nanosecond)
		s.want(time.Minute+stallTimeout, "once it is")
	})
	runStallTest(t, "waiters", func(s *stallTest) {
		s.holdElsewhere("taken")
		acquire(s.T, s.lock("a"))
		for _, name := range []string{"taken", "taken", "a"} {
			go core.Within(s.lock(name), time.Hour).Acquire(s.Context())
		}
		time.Sleep(time.Hour - 1)
		s.want(0, "during the waits")
		time.Sleep(time.Nanosecond)
		s.want(0, "after them")
	})
}

func TestAWaitForAHolderIsNoPartOfAStall(t *testing.T) {
	runStallTest(t, "at the backend", func(s *stallTest) {
		s.holdElsewhere("taken")
		go s.lock("taken").Acquire(s.Context())
		go s.lock("taken").Acquire(s.Context())
		time.Sleep(time.Hour)
		s.set(refuse)
		time.Sleep(20 * time.Second)
		s.wantBetween(18*time.Second, 20*time.Second, "in the outage")
		s.set(reply)
		time.Sleep(2 * time.Second)
		s.want(0, "after it")
	})
	runStallTest(t, "in the local queue", func(s *stallTest) {
		h := acquire(s.T, s.lock("a"))
		go s.lock("a").Acquire(s.Context())
		time.Sleep(time.Hour)
		s.f.onClaim = neverReply
		_ = h.Release(s.Context())
		time.Sleep(time.Second)
		s.want(time.Second, "a second after its turn has come")
	})
	runStallTest(t, "that ends in the outage", func(s *stallTest) {
		s.holdElsewhere("taken")
		go core.Within(s.e.NewLock("taken", blockingClaimer{fakeClaimer{s.f, "taken"}}), time.Hour).Acquire(s.Context())
		time.Sleep(time.Hour - 2*time.Second)
		s.refusedFor(time.Second)
		time.Sleep(time.Second)
		s.want(time.Second, "after the wait")
	})
}

// A blockingClaimer waits at the server until its context ends.
type blockingClaimer struct{ fakeClaimer }

func (blockingClaimer) Wait(ctx context.Context, busy func(error)) (Claim, error) {
	busy(nil)
	return nil, neverReply(ctx)
}

// An acquire whose own server is silent counts only while it lasts, because others have had replies since.
func TestAStallOfOneServerAmongOthers(t *testing.T) {
	runStallTest(t, "", func(s *stallTest) {
		silent := &fakeBackend{onClaim: neverReply}
		go core.Within(silent.lock(s.e, "a"), time.Minute).Acquire(s.Context())
		time.Sleep(20 * time.Second)
		go core.Within(silent.lock(s.e, "b"), 40*time.Second).Acquire(s.Context())
		time.Sleep(time.Second)
		_ = acquire(s.T, s.lock("c")).Release(s.Context())
		s.want(21*time.Second, "after a reply of another server")
		s.refusedFor(time.Second)
		s.want(22*time.Second, "beside a shorter stall")
		time.Sleep(38 * time.Second)
		s.want(time.Second, "after the acquires have ended")
	})
}

func TestAStallBeginsWithTheEarliestRequest(t *testing.T) {
	runStallTest(t, "", func(s *stallTest) {
		silent := &fakeBackend{onClaim: neverReply}
		go core.Within(silent.lock(s.e, "a"), 5*time.Second).Acquire(s.Context())
		time.Sleep(time.Second)
		s.refusedFor(time.Second)
		time.Sleep(time.Minute)
		s.want(5*time.Second, "after a later request has failed first")
	})
}

// A partlyDown renewer renews only the claim of one name.
type partlyDown struct{ up string }

func (p partlyDown) Renew(ctx context.Context, claims []Claim) (errs []error) {
	for _, c := range claims {
		if errs = append(errs, nil); c.(*fakeClaim).name != p.up {
			errs[len(errs)-1] = refuse(ctx)
		}
	}
	return errs
}

func TestOneRenewedClaimIsAReply(t *testing.T) {
	for _, up := range []string{"a", "b"} {
		runStallTest(t, up, func(s *stallTest) {
			holders := []lease.Holder{&hold{claim: &fakeClaim{name: "a"}}, &hold{claim: &fakeClaim{name: "b"}}}
			s.refusedFor(time.Second)
			s.e.cfg.Renewer = partlyDown{up}
			s.e.renew(s.Context(), holders)
			s.want(0, "after the renewal")
			s.refusedFor(0)
			s.want(0, "after a single refusal")
			s.e.renew(s.Context(), holders)
			time.Sleep(time.Second)
			s.refusedFor(0)
			s.want(0, "after a refusal that follows the renewal")
		})
	}
}

// A distantClaimer is refused after a second. Its next request outlasts the caller.
type distantClaimer struct {
	fakeClaimer
	e *Engine
}

func (c distantClaimer) Wait(ctx context.Context, busy func(error)) (Claim, error) {
	time.Sleep(time.Second)
	c.e.Replied()
	<-ctx.Done()
	busy(nil)
	return nil, core.ErrNotAcquired
}

func TestARefusalIsAReplyAlthoughTheCallerGivesUp(t *testing.T) {
	for name, call := range map[string]func(ctx context.Context, s *stallTest){
		"before the wait is reported": func(ctx context.Context, s *stallTest) {
			_, _ = s.e.NewLock("a", distantClaimer{fakeClaimer{s.f, "a"}, s.e}).Acquire(ctx)
		},
		"while a try looks up the holder": func(ctx context.Context, s *stallTest) {
			s.set(func(ctx context.Context) error {
				<-ctx.Done()
				return core.ErrNotAcquired
			})
			_, _ = s.lock("a").TryAcquire(ctx)
		},
		"during the second attempt": func(ctx context.Context, s *stallTest) {
			s.set(func(context.Context) error {
				time.Sleep(time.Second)
				s.set(neverReply)
				return core.ErrNotAcquired
			})
			_, _ = s.lock("a").Acquire(ctx)
		},
	} {
		runStallTest(t, name, func(s *stallTest) {
			for range 20 {
				ctx, cancel := context.WithTimeout(s.Context(), 2*time.Second)
				time.AfterFunc(time.Second/2, func() { s.e.Activity() }) // A collection sees the request in flight.
				call(ctx, s)
				cancel()
			}
			s.want(0, "after 20 calls")
		})
	}
}

func TestAsStandby(t *testing.T) {
	runStallTest(t, "", func(s *stallTest) {
		s.holdElsewhere("taken")
		go s.lock("taken").Acquire(AsStandby(s.Context()))
		time.Sleep(time.Hour)
		if a := s.e.Activity(); len(a.Waits) != 1 || !a.Waits[0].Standby {
			s.Errorf("the waits are %+v, want one standby", a.Waits)
		}
	})
}
