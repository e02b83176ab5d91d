package remote

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/file/internal/flock"
)

const lease = 90 * time.Second

// A server grants every lock. It is also the claimer, each claim and each file.
type server struct {
	mount    *Mount
	lease    time.Duration
	back     atomic.Pointer[time.Time] // calls block until then
	delay    atomic.Int64              // of each reply
	lastRead atomic.Pointer[time.Time] // when that arrived
	dropped  atomic.Bool               // the server has dropped the locks
	blocked  atomic.Int64              // calls, each of which would be a thread
	held     atomic.Int64              // locks
}

func withServer(t *testing.T, lease time.Duration, test func(*testing.T, *server)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		engine, err := driver.New(driver.Config{Backend: "file", NeverBlocks: true})
		if err != nil {
			t.Fatal(err)
		}
		s := &server{lease: lease, mount: &Mount{Engine: engine, IsLocal: func() bool { return false }}}
		s.awayFor(0)
		test(t, s)
		began := time.Now()
		_ = engine.Close()
		var closed atomic.Bool
		_ = s.mount.Close(func() error {
			closed.Store(s.held.Load() == 0)
			return nil
		})
		if took := time.Since(began); took > 2*releaseTimeout {
			t.Errorf("Close took %v", took)
		}
		time.Sleep(24 * time.Hour)
		if !closed.Load() {
			t.Error("the files were not closed after the last release")
		}
	})
}

func (s *server) awayFor(d time.Duration) { s.back.Store(new(time.Now().Add(d))) }

func (s *server) call(do func()) {
	s.blocked.Add(1)
	defer s.blocked.Add(-1)
	time.Sleep(time.Until(*s.back.Load()))
	do()
	time.Sleep(time.Duration(s.delay.Load()))
}

func (s *server) Claim(ctx context.Context) (driver.Claim, error) {
	return s.mount.Claim(ctx, func(context.Context) (driver.Claim, error) {
		s.call(func() { s.held.Add(1) })
		return s, nil
	})
}

func (s *server) Token() uint64        { return 1 }
func (s *server) Watch(func(error))    {}
func (s *server) OnNFS() bool          { return true }
func (s *server) File() File           { return s }
func (s *server) Lease() time.Duration { return s.lease }

func (s *server) Check() error {
	s.call(func() {})
	return nil
}

func (s *server) Release(context.Context) error {
	s.call(func() { s.held.Add(-1) })
	return nil
}

func (s *server) Renew() error {
	s.call(func() { s.lastRead.Store(new(time.Now())) })
	if s.dropped.Load() {
		return flock.ErrLockLost
	}
	return nil
}

func (s *server) acquire(t *testing.T) core.Handle {
	t.Helper()
	h, err := s.mount.Engine.NewSemaphore("a", 1000, s).Acquire(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// A localFile is a claim on a file that was opened before the volume was mounted.
type localFile struct{ *server }

func (f localFile) File() File         { return f }
func (localFile) OnNFS() bool          { return false }
func (localFile) Lease() time.Duration { return 0 }

func TestALocalFileLeavesOtherHoldsTheirLease(t *testing.T) {
	withServer(t, lease, func(t *testing.T, s *server) {
		if _, err := s.mount.Adopt(localFile{s}, nil); err != nil {
			t.Fatal(err)
		}
		h := s.acquire(t)
		s.awayFor(time.Hour)
		time.Sleep(lease)
		if h.Err() == nil {
			t.Error("the hold has outlasted the lease")
		}
	})
}

func TestHoldEndsBeforeTheLease(t *testing.T) {
	for _, delay := range []time.Duration{0, 2 * time.Second, 20 * time.Second} {
		for cutAfter := time.Duration(0); cutAfter < 200*time.Second; cutAfter += 7 * time.Second {
			withServer(t, lease, func(t *testing.T, s *server) {
				s.delay.Store(int64(delay))
				h := s.acquire(t)
				time.Sleep(cutAfter)
				s.awayFor(time.Hour)
				<-h.Done()
				if silence := time.Since(*s.lastRead.Load()); silence != lease*2/3 {
					t.Errorf("replies after %v, cut after %v: the hold ended %v after the last read", delay, cutAfter, silence)
				}
			})
		}
	}
}

func TestHoldOutlastsAnOutageThatItsLeaseCovers(t *testing.T) {
	for lease, outage := range map[time.Duration]time.Duration{lease: 55 * time.Second, 0: 5 * time.Minute} {
		withServer(t, lease, func(t *testing.T, s *server) {
			h := s.acquire(t)
			s.awayFor(outage)
			for range 2 * outage / time.Second {
				began := time.Now()
				if err := h.Err(); err != nil || time.Since(began) > cancelTimeout {
					t.Fatalf("lease %v: %v after %v", lease, err, time.Since(began))
				}
				time.Sleep(time.Second)
			}
		})
	}
}

func TestDroppedLockEndsTheHold(t *testing.T) {
	withServer(t, lease, func(t *testing.T, s *server) {
		h := s.acquire(t)
		s.dropped.Store(true)
		<-h.Done()
		if !errors.Is(h.Err(), flock.ErrLockLost) {
			t.Error(h.Err())
		}
	})
}

func TestCallsReturnInAnOutageAndBlockFewThreads(t *testing.T) {
	withServer(t, lease, func(t *testing.T, s *server) {
		var handles []core.Handle
		for range 100 {
			handles = append(handles, s.acquire(t))
		}
		s.awayFor(time.Hour)
		for _, h := range handles {
			began := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := s.mount.Engine.NewLock("b", s).Acquire(ctx)
			cancel()
			if !errors.Is(err, core.ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) {
				t.Fatal(err)
			}
			if err := h.Release(t.Context()); err == nil || time.Since(began) > time.Second+cancelTimeout+releaseTimeout {
				t.Fatalf("%v after %v", err, time.Since(began))
			}
		}
		if n := s.blocked.Load(); n > maxReleases+2 {
			t.Errorf("%d calls are blocked", n)
		}
		h := s.acquire(t)
		synctest.Wait()
		if n := s.held.Load(); n != 1 || h.Err() != nil {
			t.Errorf("%d locks are held after the outage; %v", n, h.Err())
		}
	})
}

func TestReleaseOnAHealthyServerOutlastsItsContext(t *testing.T) {
	withServer(t, lease, func(t *testing.T, s *server) {
		s.delay.Store(int64(10 * time.Millisecond))
		h := s.acquire(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if err := h.Release(ctx); err != nil {
			t.Error(err)
		}
	})
}
