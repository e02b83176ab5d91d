package core_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// The handle of AcquireAll is lost as soon as one of its locks is. The other locks stay held until it is released,
// because the caller's work may still run.
func TestCompositeIsLostWithAMember(t *testing.T) {
	p := open(t, nil)
	h, err := core.AcquireAll(t.Context(), p.NewLock("a"), p.NewLock("b"))
	if err != nil {
		t.Fatal(err)
	}
	lose(t, p, "b")
	<-h.Done()
	if !errors.Is(h.Err(), core.ErrLost) || !strings.Contains(h.Err().Error(), `"b"`) {
		t.Errorf("Err is %v; it must name the lock that was lost", h.Err())
	}
	if isFree(t, p.NewLock("a")) {
		t.Error("the other lock was released before the composite")
	}

	if err := h.Release(t.Context()); !errors.Is(err, core.ErrLost) {
		t.Errorf("Release returned %v, want ErrLost", err)
	}
	if !isFree(t, p.NewLock("a")) {
		t.Error("the other lock is held after the release of the composite")
	}
}

// After a pause of the process, a lease may be over before any timer has closed Done. So Err of the handle of
// AcquireAll asks each member, and closes its own Done if one is lost.
func TestCompositeErrAsksTheMembers(t *testing.T) {
	p := open(t, nil)
	stale := &staleHandle{}
	h, err := core.AcquireAll(t.Context(), p.NewLock("a"), staleLock{p.NewLock("b"), stale})
	if err != nil {
		t.Fatal(err)
	}
	if h.Err() != nil {
		t.Fatalf("Err is %v before the loss, want nil", h.Err())
	}

	stale.late = true // From now on Err of b reports a loss, but its Done stays open.
	if !errors.Is(h.Err(), core.ErrLost) {
		t.Errorf("Err is %v although a member is past its deadline", h.Err())
	}
	select {
	case <-h.Done():
	default:
		t.Error("Err reports the loss, but Done is open")
	}
	_ = h.Release(t.Context())
}

// A staleLock returns h as the handle of its hold.
type staleLock struct {
	core.Lock
	h *staleHandle
}

func (l staleLock) Acquire(ctx context.Context) (h core.Handle, err error) {
	l.h.Handle, err = l.Lock.Acquire(ctx)
	return l.h, err
}

// A staleHandle reports a loss in Err once late is set, and does not close Done.
type staleHandle struct {
	core.Handle
	late bool
}

func (h *staleHandle) Err() error {
	if h.late {
		return core.ErrLost
	}
	return h.Handle.Err()
}

// If the release of one lock fails, the handle of AcquireAll still releases the others. A second Release returns the
// same error.
func TestCompositeReleaseContinuesAfterAFailure(t *testing.T) {
	p := open(t, nil)
	failure := errors.New("connection reset")
	failsToRelease := loggedLock{Lock: p.NewLock("b"), callLog: &callLog{}, release: failure}
	h, err := core.AcquireAll(t.Context(), p.NewLock("a"), failsToRelease, p.NewLock("c"))
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := h.Release(t.Context()); !errors.Is(err, failure) {
			t.Errorf("Release returned %v, want %v", err, failure)
		}
	}
	for _, name := range []string{"a", "c"} {
		if !isFree(t, p.NewLock(name)) {
			t.Errorf("%s is still held: its release was skipped", name)
		}
	}
}

// lostCompositeOnSilentBackend returns a handle of AcquireAll that has lost one of its three locks. The backend does
// not reply to releases. When the test ends, all three locks must be free.
func lostCompositeOnSilentBackend(t *testing.T) core.Handle {
	t.Helper()
	p := open(t, nil)
	h, err := core.AcquireAll(t.Context(), slowReleaseLock{p.NewLock("a")}, slowReleaseLock{p.NewLock("b")}, slowReleaseLock{p.NewLock("c")})
	if err != nil {
		t.Fatal(err)
	}
	lose(t, p, "a")
	<-h.Done()
	t.Cleanup(func() {
		for _, name := range []string{"a", "b", "c"} {
			free, err := p.NewLock(name).TryAcquire(context.Background())
			if err != nil {
				t.Errorf("%s is not free after the release: %v", name, err)
				continue
			}
			_ = free.Release(context.Background())
		}
	})
	return h
}

// expectReleaseTimesOutAfter calls h.Release(ctx), which must return after wantTook with an error that matches both
// DeadlineExceeded and ErrLost.
func expectReleaseTimesOutAfter(ctx context.Context, t *testing.T, h core.Handle, wantTook time.Duration) {
	t.Helper()
	start := time.Now()
	err := h.Release(ctx)
	if took := time.Since(start); took != wantTook || !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, core.ErrLost) {
		t.Errorf("Release returned %v after %v; want the deadline, and ErrLost, after %v", err, took, wantTook)
	}
}

// If the backend does not reply, Release of a handle of AcquireAll waits until its context ends, but at most for one
// release timeout (5 s). It ignores a context that has already ended, so that a deferred Release still frees the locks.
func TestCompositeReleaseReturnsWithItsContext(t *testing.T) {
	for name, test := range map[string]struct{ contextEndsIn, wantTook time.Duration }{
		"the context ends first":         {contextEndsIn: time.Second, wantTook: time.Second},
		"the release timeout ends first": {contextEndsIn: time.Hour, wantTook: slowReleaseTimeout},
		"the context has already ended":  {contextEndsIn: 0, wantTook: slowReleaseTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := lostCompositeOnSilentBackend(t)
				ctx, cancel := context.WithTimeout(t.Context(), test.contextEndsIn)
				defer cancel()
				expectReleaseTimesOutAfter(ctx, t, h, test.wantTook)
			})
		})
	}
}

// While one Release of a handle of AcquireAll waits for a backend that does not reply, further calls wait for that first
// call, and share its result. Such a call returns earlier only if its own context ends during the wait.
func TestLaterCompositeReleasesWaitForTheFirst(t *testing.T) {
	for name, first := range map[string]struct{ contextEndsIn, takes time.Duration }{
		"the first call ends with its context":         {contextEndsIn: time.Second, takes: time.Second},
		"the first call ends with the release timeout": {contextEndsIn: time.Hour, takes: slowReleaseTimeout},
		"the first call ignores its ended context":     {contextEndsIn: 0, takes: slowReleaseTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := lostCompositeOnSilentBackend(t)
				var callers sync.WaitGroup
				firstCtx, cancel := context.WithTimeout(t.Context(), first.contextEndsIn)
				defer cancel()
				callers.Go(func() { expectReleaseTimesOutAfter(firstCtx, t, h, first.takes) })
				synctest.Wait() // The first call waits for the backend.

				// A later call without a deadline returns with the first call.
				callers.Go(func() { expectReleaseTimesOutAfter(context.Background(), t, h, first.takes) })

				// So does a call whose context has already ended, because Release ignores such a context.
				alreadyEnded, cancel := context.WithCancel(t.Context())
				cancel()
				callers.Go(func() { expectReleaseTimesOutAfter(alreadyEnded, t, h, first.takes) })

				// A call with an earlier deadline returns at that deadline.
				const briefTimeout = 10 * time.Millisecond
				brief, cancel := context.WithTimeout(t.Context(), briefTimeout)
				defer cancel()
				callers.Go(func() { expectReleaseTimesOutAfter(brief, t, h, briefTimeout) })
				callers.Wait()
			})
		})
	}
}

// slowReleaseTimeout is when the release of a slowReleaseLock gives up. It equals the default of driver.Config.ReleaseTimeout.
const slowReleaseTimeout = 5 * time.Second

// A slowReleaseLock simulates a backend that does not reply to a release. As with a real provider, Release returns when
// its context ends or after slowReleaseTimeout, and ignores a context that has ended before the call.
type slowReleaseLock struct{ core.Lock }

func (l slowReleaseLock) Acquire(ctx context.Context) (core.Handle, error) {
	h, err := l.Lock.Acquire(ctx)
	return slowReleaseHandle{h}, err
}

type slowReleaseHandle struct{ core.Handle }

func (h slowReleaseHandle) Release(ctx context.Context) error {
	if ctx.Err() != nil {
		ctx = context.WithoutCancel(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, slowReleaseTimeout)
	defer cancel()
	<-ctx.Done()
	return errors.Join(ctx.Err(), h.Handle.Release(ctx))
}
