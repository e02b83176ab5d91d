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

// A stallTest has an engine whose backend can refuse connections, or never reply. It checks core.Activity.Stalled,
// the time for which the backend has left requests unanswered.
type stallTest struct {
	*testing.T
	f      *fakeBackend
	e      *Engine
	server atomic.Pointer[func(context.Context) error] // what happens to each request
}

// refuseConnection fails a request at once, as a closed port does.
func refuseConnection(context.Context) error {
	return MayPass(errclass.New(core.Unreachable, errDown, ""))
}

// neverReply blocks a request until its context ends, as a silent server does.
func neverReply(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

// replyNormally lets a request through to the fake backend.
func replyNormally(context.Context) error { return nil }

// runStallTest runs a subtest in virtual time, with a server that replies normally at first.
func runStallTest(t *testing.T, name string, test func(s *stallTest)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := &stallTest{T: t}
			s.setServer(replyNormally)
			send := func(ctx context.Context) error { return (*s.server.Load())(ctx) }
			s.f = &fakeBackend{onClaim: send, onRelease: send, onRenew: func(ctx context.Context, _ int) error { return send(ctx) }}
			s.e = s.f.defaultEngine(t)
			time.Sleep(time.Hour) // No time of the test is the zero value.
			test(s)
			s.setServer(replyNormally)
		})
	})
}

// setServer decides what happens to all further acquires, releases and renewals.
func (s *stallTest) setServer(behavior func(context.Context) error) { s.server.Store(&behavior) }

func (s *stallTest) lock(name string) core.Lock { return s.f.lock(s.e, name) }

// wantStalledBetween checks that core.Activity.Stalled is within the bounds.
func (s *stallTest) wantStalledBetween(least, most time.Duration, when string) {
	s.Helper()
	synctest.Wait()
	if got := s.e.Activity().Stalled(); got < least || got > most {
		s.Errorf("%s Stalled is %v, want %v to %v", when, got, least, most)
	}
}

// wantStalled checks the exact value of core.Activity.Stalled.
func (s *stallTest) wantStalled(want time.Duration, when string) {
	s.Helper()
	s.wantStalledBetween(want, want, when)
}

// acquireAndCancelAfter makes an acquire whose caller cancels it after d.
func (s *stallTest) acquireAndCancelAfter(d time.Duration) {
	ctx, cancel := context.WithCancel(s.Context())
	defer cancel()
	time.AfterFunc(d, cancel)
	_, _ = s.lock("a").Acquire(ctx)
}

// acquireWithTimeout makes an acquire that is expected to time out.
func (s *stallTest) acquireWithTimeout(l core.Lock, timeout time.Duration) {
	_, _ = core.Within(l, timeout).Acquire(s.Context())
}

// sendFailingRequest takes the server down, and sends one request, which fails at once.
func (s *stallTest) sendFailingRequest() {
	s.setServer(refuseConnection)
	_, _ = s.lock("refused").TryAcquire(s.Context())
}

// failRequestsFor causes a stall of the length d, by two failing requests that far apart. The server stays down.
func (s *stallTest) failRequestsFor(d time.Duration) {
	s.sendFailingRequest()
	time.Sleep(d)
	s.sendFailingRequest()
}

// holdElsewhere makes another process hold a lock for a day.
func (s *stallTest) holdElsewhere(name string) {
	s.f.mu.Lock()
	defer s.f.mu.Unlock()
	s.f.owners = map[string]*fakeClaim{name: {until: time.Now().Add(24 * time.Hour)}}
}

// forEachWayToGiveUp runs a test during an outage, once for each way in which a call can end without a reply. Each call takes callTime.
func forEachWayToGiveUp(t *testing.T, callTime time.Duration, test func(s *stallTest, failingCall func())) {
	timeOut := func(s *stallTest) { s.acquireWithTimeout(s.lock("a"), callTime) }
	for name, c := range map[string]struct {
		server func(context.Context) error
		call   func(s *stallTest) // fails after callTime
	}{
		"timeouts on a silent port":   {server: neverReply, call: timeOut},
		"timeouts on a closed port":   {server: refuseConnection, call: timeOut},
		"cancellations":               {server: neverReply, call: func(s *stallTest) { s.acquireAndCancelAfter(callTime) }},
		"TryAcquire on a closed port": {server: refuseConnection, call: func(s *stallTest) { s.failRequestsFor(callTime) }},
		"timeouts of callers that queue behind each other": {server: neverReply, call: func(s *stallTest) {
			var callers sync.WaitGroup
			for _, timeout := range []time.Duration{callTime / 4, callTime / 2, callTime * 3 / 4, callTime} {
				callers.Go(func() { s.acquireWithTimeout(s.lock("a"), timeout) })
				synctest.Wait()
			}
			callers.Wait()
		}},
		"reads of a value": {server: refuseConnection, call: func(s *stallTest) {
			// The reads of this lock get no reply, and each times out.
			lock := s.e.NewLock("a", silentValue{fakeClaimer{s.f, "a"}})
			_, _ = core.ReadValue(s.Context(), core.Within(lock, callTime))
		}},
	} {
		runStallTest(t, name, func(s *stallTest) {
			s.setServer(c.server)
			test(s, func() { c.call(s) })
		})
	}
}

// Activity.Stalled says for how long the backend has left requests unanswered. It covers a whole outage even if each
// caller gives up after a second, whether by a timeout, a cancellation or a failed try.
func TestAStallAddsUpWhenCallersGiveUp(t *testing.T) {
	const (
		calls    = 20
		callTime = time.Second
	)
	forEachWayToGiveUp(t, callTime, func(s *stallTest, failingCall func()) {
		for range calls {
			failingCall()
		}
		s.wantStalled(calls*callTime, "after the calls")
	})
}

// Activity.Stalled says for how long the backend has left requests unanswered. Without further requests it stays as it is
// for stallMemory (2 minutes), and then returns to 0. The next outage counts from there.
func TestAnIdleProcessForgetsAStall(t *testing.T) {
	const callTime = time.Second
	forEachWayToGiveUp(t, callTime, func(s *stallTest, failingCall func()) {
		failingCall()
		failingCall()

		time.Sleep(stallMemory - time.Nanosecond)
		s.wantStalled(2*callTime, "just under stallMemory after two calls")
		time.Sleep(time.Nanosecond)
		s.wantStalled(0, "stallMemory after the last call")

		failingCall()
		s.wantStalled(callTime, "after one call in the next outage")
	})
}

// A silentValue is a claimer whose reads of the lock's value get no reply.
type silentValue struct{ fakeClaimer }

func (silentValue) ReadWord(ctx context.Context) (core.Value, error) {
	return core.Value{}, neverReply(ctx)
}

// Activity.Stalled says for how long the backend has left requests unanswered. Any reply after an outage resets it to 0.
func TestEachKindOfReplyEndsAStall(t *testing.T) {
	const outage = time.Second
	for name, getReply := range map[string]func(s *stallTest, held core.Handle){
		"a grant":               func(s *stallTest, _ core.Handle) { holdUntilCleanup(s.T, s.lock("b")) },
		"a try finds a holder":  func(s *stallTest, _ core.Handle) { _, _ = s.lock("taken").TryAcquire(s.Context()) },
		"a wait finds a holder": func(s *stallTest, _ core.Handle) { go s.lock("taken").Acquire(s.Context()) },
		"a release":             func(s *stallTest, held core.Handle) { _ = held.Release(s.Context()) },
		"a renewal":             func(*stallTest, core.Handle) { time.Sleep(leaseDuration / 3) }, // One is due by then.
	} {
		runStallTest(t, name, func(s *stallTest) {
			s.holdElsewhere("taken")
			held := holdUntilCleanup(s.T, s.lock("a"))
			s.failRequestsFor(outage)
			s.setServer(replyNormally)
			s.wantStalled(outage, "before the reply")

			getReply(s, held)
			s.wantStalled(0, "after the reply")
		})
	}
}

// Activity.Stalled says for how long the backend has left requests unanswered. Outcomes that can occur without a
// reply from the server do not reset it.
func TestWhatIsNoReplyLeavesAStall(t *testing.T) {
	const outage = time.Second
	for name, cause := range map[string]func(s *stallTest, held core.Handle){
		"a try finds a holder in its own process": func(s *stallTest, _ core.Handle) {
			_, _ = s.lock("a").TryAcquire(s.Context())
		},
		"a background release has nothing to send": func(s *stallTest, _ core.Handle) {
			s.e.GiveBack(func(context.Context) error { return nil })
		},
		"a release fails at once": func(s *stallTest, held core.Handle) { _ = held.Release(s.Context()) },
		"a backend reports a loss because its connection is gone": func(s *stallTest, held core.Handle) {
			s.setServer(func(context.Context) error { return errors.Join(core.ErrLost, core.ErrUnavailable) })
			time.Sleep(leaseDuration / 3) // A renewal is due by then, and gets that error.
			lostAfter(s.T, held, time.Now())
		},
		"a backend rejects an argument": func(s *stallTest, _ core.Handle) {
			s.setServer(func(context.Context) error { return core.ErrInvalid })
			time.Sleep(time.Second) // The stall would grow by this time if the request counted as unanswered.
			_, _ = s.lock("b").TryAcquire(s.Context())
		},
	} {
		runStallTest(t, name, func(s *stallTest) {
			held := holdUntilCleanup(s.T, s.lock("a"))
			s.failRequestsFor(outage) // The server stays down.
			cause(s, held)
			s.wantStalled(outage, "afterwards")
		})
	}
}

// Activity.Stalled says for how long the backend has left requests unanswered. It also shows an outage to a process
// that only holds a lock: by its renewals until the lock is lost, and then by the releases in the background.
func TestAStallOfAProcessThatOnlyHolds(t *testing.T) {
	const (
		firstRenewal   = leaseDuration / 3           // of a lease of 10 s; the first request of the outage
		renewalTimeout = leaseDuration / 4           // after which a renewal counts as unanswered at the latest
		untilLoss      = trustedLease - firstRenewal // The lock is lost at trustedLease, about 9.9 s.
		releasesLast   = 10 * time.Second            // the default of Config.GiveBackTimeout
		longestPause   = time.Second                 // between two of those releases
	)
	for name, server := range map[string]func(context.Context) error{"closed port": refuseConnection, "silent port": neverReply} {
		runStallTest(t, name, func(s *stallTest) {
			h := acquire(s.T, s.lock("a"))
			s.setServer(server)

			// By the loss, at least the first renewal has failed or timed out. At most, renewals have failed until the loss.
			lostAfter(s.T, h, time.Now()) // This waits for the loss.
			s.wantStalledBetween(renewalTimeout, untilLoss, "at the loss")

			// The engine then tries to release the lost lock for releasesLast. Its last try may come one pause before the end.
			time.Sleep(time.Minute)
			s.wantStalledBetween(untilLoss+releasesLast-longestPause, untilLoss+releasesLast, "after the releases in the background")
		})
	}
}

// Activity.Stalled says for how long the backend has left requests unanswered. A request that is cancelled after
// stallTimeout (100 ms), the time that a healthy backend may take, counts. The idle time after it does not.
func TestOneCancelledRequestIsNoLongStall(t *testing.T) {
	runStallTest(t, "", func(s *stallTest) {
		s.setServer(neverReply)
		s.acquireAndCancelAfter(stallTimeout)
		time.Sleep(time.Minute)
		s.wantStalled(stallTimeout, "a minute later") // only the time of the request itself
	})
}

// Activity.Stalled says for how long the backend has left requests unanswered. A healthy backend may take
// stallTimeout (100 ms). Requests that are cancelled sooner do not count, and neither does the time between them.
func TestNoStallOnAHealthyBackend(t *testing.T) {
	const justInTime = stallTimeout - time.Nanosecond
	runStallTest(t, "", func(s *stallTest) {
		s.setServer(neverReply)
		s.acquireAndCancelAfter(justInTime)
		time.Sleep(time.Minute)
		s.acquireAndCancelAfter(justInTime)
		s.wantStalled(0, "after the second request")
	})
}

// Activity.Stalled says for how long the backend has left requests unanswered. A request fails, and the next one comes
// a minute later and hangs. Both count as one outage, but only once the second is older than a healthy reply: stallTimeout (100 ms).
func TestOnlyALateRequestContinuesAnOldStall(t *testing.T) {
	const justInTime = stallTimeout - time.Nanosecond
	runStallTest(t, "", func(s *stallTest) {
		const idle = time.Minute
		s.sendFailingRequest()
		time.Sleep(idle)
		s.setServer(neverReply)
		go s.lock("a").Acquire(s.Context())
		time.Sleep(justInTime)
		s.wantStalled(0, "before the reply is late")
		time.Sleep(time.Nanosecond)
		s.wantStalled(idle+stallTimeout, "once the reply is late") // from the old failure until now
	})
}

// Activity.Stalled says for how long the backend has left requests unanswered. The time for which acquires wait for
// a holder does not count, whether that holder is in another process or in this one.
func TestWaitsForHoldersAreNoStall(t *testing.T) {
	runStallTest(t, "", func(s *stallTest) {
		const timeout = time.Hour
		s.holdElsewhere("taken")
		holdUntilCleanup(s.T, s.lock("a"))
		// One waits at the server, one queues behind that waiter, and one behind the holder in this process.
		for _, name := range []string{"taken", "taken", "a"} {
			go s.acquireWithTimeout(s.lock(name), timeout)
		}
		time.Sleep(timeout - time.Nanosecond)
		s.wantStalled(0, "during the waits")
		time.Sleep(time.Nanosecond)
		s.wantStalled(0, "after they have timed out")
	})
}

// Activity.Stalled says for how long the backend has left requests unanswered. If an outage begins after a long wait
// for a holder in another process, only the outage counts.
func TestAWaitForAHolderIsNoPartOfAStall(t *testing.T) {
	const waitForHolder = time.Hour
	runStallTest(t, "", func(s *stallTest) {
		const (
			outage       = 20 * time.Second
			longestPause = time.Second // between two requests of a wait
		)
		s.holdElsewhere("taken")
		go s.lock("taken").Acquire(s.Context())
		go s.lock("taken").Acquire(s.Context()) // This one queues behind the first.
		time.Sleep(waitForHolder)

		s.setServer(refuseConnection)
		time.Sleep(outage)
		// Up to one pause at each end of the outage has no request.
		s.wantStalledBetween(outage-2*longestPause, outage, "in the outage")

		s.setServer(replyNormally)
		time.Sleep(2 * longestPause)
		s.wantStalled(0, "after the outage")
	})
}

// Activity.Stalled says for how long the backend has left requests unanswered. An acquire that waits for a holder in
// its own process sends nothing. If its first request then hangs, only the time of that request counts.
func TestAWaitInTheLocalQueueIsNoPartOfAStall(t *testing.T) {
	const waitForHolder = time.Hour
	runStallTest(t, "", func(s *stallTest) {
		const silence = time.Second
		h := acquire(s.T, s.lock("a"))
		go s.lock("a").Acquire(s.Context())
		time.Sleep(waitForHolder)

		s.f.onClaim = neverReply   // Releases still work.
		_ = h.Release(s.Context()) // Now the waiter sends its first request.
		time.Sleep(silence)
		s.wantStalled(silence, "after the release")
	})
}

// Activity.Stalled says for how long the backend has left requests unanswered. A long wait for a holder times out
// shortly after other requests have failed. That timeout is no unanswered request, so it adds nothing to their stall.
func TestTheTimeoutOfAWaitDoesNotProlongAStall(t *testing.T) {
	const waitForHolder = time.Hour
	runStallTest(t, "", func(s *stallTest) {
		const (
			outage    = time.Second
			remaining = time.Second // of the wait, after the last failed request
		)
		s.holdElsewhere("taken")
		// This wait blocks at the server, and sends no further requests.
		go s.acquireWithTimeout(s.e.NewLock("taken", blockingClaimer{fakeClaimer{s.f, "taken"}}), waitForHolder)
		time.Sleep(waitForHolder - outage - remaining)

		s.failRequestsFor(outage)
		time.Sleep(remaining)
		s.wantStalled(outage, "after the wait has timed out")
	})
}

// A blockingClaimer reports a holder, and then waits at the server until its context ends.
type blockingClaimer struct{ fakeClaimer }

func (blockingClaimer) Wait(ctx context.Context, busy func(error)) (Claim, error) {
	busy(nil)
	return nil, neverReply(ctx)
}

// Activity.Stalled says for how long the backend has left requests unanswered. If one server of a cluster is silent,
// the oldest acquire that waits for it counts, whatever the other server does.
func TestAStallOfOneServerAmongOthers(t *testing.T) {
	runStallTest(t, "", func(s *stallTest) {
		silentServer := &fakeBackend{onClaim: neverReply}
		firstSentAt := time.Now()
		for _, name := range []string{"a", "b"} {
			go s.acquireWithTimeout(silentServer.lock(s.e, name), time.Hour) // It hangs for the rest of the test.
			time.Sleep(10 * time.Second)
		}

		_ = acquire(s.T, s.lock("on the other server")).Release(s.Context())
		s.wantStalled(time.Since(firstSentAt), "after a reply of the other server")

		s.failRequestsFor(time.Second)
		s.wantStalled(time.Since(firstSentAt), "during a shorter outage of the other server")
	})
}

// Activity.Stalled says for how long the backend has left requests unanswered. Once another server of the cluster has replied,
// an acquire that hangs on a silent server counts only while it lasts. What is left afterwards is the other server's own outage.
func TestAStallOfOneServerEndsWithItsAcquires(t *testing.T) {
	runStallTest(t, "", func(s *stallTest) {
		const (
			timeout     = time.Minute
			otherOutage = time.Second
		)
		silentServer := &fakeBackend{onClaim: neverReply}
		deadline := time.Now().Add(timeout)
		for _, name := range []string{"a", "b"} {
			go s.acquireWithTimeout(silentServer.lock(s.e, name), time.Until(deadline))
			time.Sleep(time.Second)
		}
		_ = acquire(s.T, s.lock("on the other server")).Release(s.Context())
		s.failRequestsFor(otherOutage)

		time.Sleep(time.Until(deadline))
		s.wantStalled(otherOutage, "as soon as the acquires on the silent server have timed out")
	})
}

// Activity.Stalled says for how long the backend has left requests unanswered. It counts from the request that was
// sent first, even if later requests fail sooner.
func TestAStallBeginsWithTheEarliestRequest(t *testing.T) {
	runStallTest(t, "", func(s *stallTest) {
		const firstTimeout = 5 * time.Second
		silentServer := &fakeBackend{onClaim: neverReply}
		go s.acquireWithTimeout(silentServer.lock(s.e, "a"), firstTimeout)

		// Later requests fail while the first one hangs.
		time.Sleep(time.Second)
		s.failRequestsFor(time.Second)

		time.Sleep(time.Minute) // The stall stops growing when the last request, which is the first one sent, has timed out.
		s.wantStalled(firstTimeout, "after all requests have failed")
	})
}

// A partlyDown renewer renews only the lock with the name up. The servers of the other locks refuse connections.
type partlyDown struct{ up string }

func (p partlyDown) Renew(ctx context.Context, claims []Claim) []error {
	errs := make([]error, len(claims))
	for i, c := range claims {
		if c.(*fakeClaim).name != p.up {
			errs[i] = refuseConnection(ctx)
		}
	}
	return errs
}

// renewBatch sends one batch that renews the locks "a" and "b". Only the renewal of the lock with the name succeeding succeeds.
func (s *stallTest) renewBatch(succeeding string) {
	s.e.cfg.Renewer = partlyDown{up: succeeding}
	s.e.renew(s.Context(), []lease.Holder{&hold{claim: &fakeClaim{name: "a"}}, &hold{claim: &fakeClaim{name: "b"}}})
}

// Activity.Stalled says for how long the backend has left requests unanswered. A batch that renews the locks "a" and "b"
// resets it even if only one of them succeeds, as when one server of a cluster is down.
func TestOneRenewedClaimIsAReply(t *testing.T) {
	const outage = time.Second
	for _, succeeding := range []string{"a", "b"} {
		runStallTest(t, succeeding, func(s *stallTest) {
			s.failRequestsFor(outage)
			s.wantStalled(outage, "before the batch")

			s.renewBatch(succeeding)
			s.wantStalled(0, "after the batch")

			// A stall lasts from its first failed request to its last, so a new one begins at 0.
			s.sendFailingRequest()
			s.wantStalled(0, "after the first failed request of a new outage")
		})
	}
}

// Activity.Stalled is the time from the first to the last of the requests that have failed since the backend's last reply. In a batch
// that renews the locks "a" and "b", one renewal succeeds and the other fails. That failure does not count as such a first request.
func TestTheFailedHalfOfABatchBeginsNoStall(t *testing.T) {
	for _, succeeding := range []string{"a", "b"} {
		runStallTest(t, succeeding, func(s *stallTest) {
			s.renewBatch(succeeding)
			time.Sleep(time.Second) // Stalled would be this second if it counted from the batch.
			s.sendFailingRequest()
			s.wantStalled(0, "after the first failed request since the batch")
		})
	}
}

// A distantClaimer learns after roundTrip that the lock is held. Its next request outlasts the caller.
type distantClaimer struct {
	fakeClaimer
	e         *Engine
	roundTrip time.Duration
}

func (c distantClaimer) Wait(ctx context.Context, busy func(error)) (Claim, error) {
	time.Sleep(c.roundTrip)
	c.e.Replied()
	<-ctx.Done()
	busy(nil)
	return nil, core.ErrNotAcquired
}

// callWithTimeouts makes 20 calls in a row, each with that timeout, so that a false stall would add up. Early in each call it
// reads Activity, as a collector of metrics does, which records the request in flight as unanswered so far.
func (s *stallTest) callWithTimeouts(timeout time.Duration, call func(context.Context)) {
	for range 20 {
		ctx, cancel := context.WithTimeout(s.Context(), timeout)
		time.AfterFunc(timeout/4, func() { s.e.Activity() })
		call(ctx)
		cancel()
	}
}

// Activity.Stalled says for how long the backend has left requests unanswered. A distant server replies that the lock is held,
// and the caller times out during its second attempt. The first reply must count, or a healthy server would look stalled.
func TestARefusalIsAReplyAlthoughTheCallerGivesUp(t *testing.T) {
	const roundTrip = time.Second
	runStallTest(t, "", func(s *stallTest) {
		s.callWithTimeouts(2*roundTrip, func(ctx context.Context) {
			s.setServer(func(context.Context) error {
				time.Sleep(roundTrip)
				s.setServer(neverReply) // The reply to the second attempt would come after the timeout.
				return core.ErrNotAcquired
			})
			_, _ = s.lock("a").Acquire(ctx)
		})
		s.wantStalled(0, "after the calls")
	})
}

// Activity.Stalled says for how long the backend has left requests unanswered. A backend finds the lock held after a round trip,
// tells the engine of that reply by Engine.Replied, and waits in the server's queue until the caller times out. That is no stall.
func TestATimeoutInTheServersQueueIsNoStall(t *testing.T) {
	const roundTrip = time.Second
	runStallTest(t, "", func(s *stallTest) {
		backend := distantClaimer{fakeClaimer: fakeClaimer{s.f, "a"}, e: s.e, roundTrip: roundTrip}
		s.callWithTimeouts(2*roundTrip, func(ctx context.Context) { _, _ = s.e.NewLock("a", backend).Acquire(ctx) })
		s.wantStalled(0, "after the calls")
	})
}

// Activity.Stalled says for how long the backend has left requests unanswered. A backend finds the lock held, and the caller
// times out while the backend asks for the holder's name. The backend still returns ErrNotAcquired, which counts as a reply.
func TestATryThatFindsAHolderAtItsDeadlineIsNoStall(t *testing.T) {
	runStallTest(t, "", func(s *stallTest) {
		s.setServer(func(ctx context.Context) error {
			<-ctx.Done()
			return core.ErrNotAcquired
		})
		s.callWithTimeouts(2*time.Second, func(ctx context.Context) { _, _ = s.lock("a").TryAcquire(ctx) })
		s.wantStalled(0, "after the calls")
	})
}

// A standby waits to take over from a holder, which may rightly take any time. Activity marks an Acquire with a context
// from AsStandby as such, so that monitoring can tell it from a wait that is stuck.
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
