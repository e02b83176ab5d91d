package memory_test

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// Whichever message of an operation is lost, the caller gets an error or continues to wait, and
// a grant that the server may have made is released in the background.
func TestLostMessages(t *testing.T) {
	for _, reply := range []bool{false, true} {
		for _, op := range []memory.Op{memory.OpClaim, memory.OpWait, memory.OpRelease} {
			name := string(op) + " request"
			if reply {
				name = string(op) + " reply"
			}
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { testLostMessage(t, op, reply) })
			})
		}
	}
}

func testLostMessage(t *testing.T, op memory.Op, reply bool) {
	server := memory.NewServer()
	reset := errors.New("connection reset")
	lost := 0
	p := open(t, &memory.Options{Server: server, Fault: func(_ context.Context, m memory.Message) error {
		if m.Op == op && m.Reply == reply && lost == 0 {
			lost++
			return reset
		}
		return nil
	}})
	l := p.NewLock("a")
	var err error
	switch op {
	case memory.OpClaim:
		_, err = l.TryAcquire(t.Context())
	case memory.OpWait:
		if err := acquire(t, l).Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		return
	case memory.OpRelease:
		err = acquire(t, l).Release(t.Context())
	}
	if !errors.Is(err, reset) || !errors.Is(err, core.ErrUnavailable) || errors.Is(err, core.ErrNotAcquired) {
		t.Errorf("the error is %v", err)
	}
	// Another process gets the lock.
	q := open(t, &memory.Options{Server: server})
	h := acquire(t, q.NewLock("a"))
	time.Sleep(time.Hour)
	if h.Err() != nil {
		t.Errorf("the late background release has ended another hold: %v", h.Err())
	}
}

// A call whose message is delayed ends with its context, and the error blames the backend and
// not a holder.
func TestDelayedMessages(t *testing.T) {
	for _, reply := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			server := memory.NewServer()
			p := open(t, &memory.Options{Server: server, Fault: func(ctx context.Context, m memory.Message) error {
				if m.Op == memory.OpRelease || m.Reply != reply {
					return nil
				}
				<-ctx.Done()
				return ctx.Err()
			}})
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			start := time.Now()
			_, err := p.NewLock("a").Acquire(ctx)
			if took := time.Since(start); took != time.Second {
				t.Errorf("Acquire returned after %v", took)
			}
			if !errors.Is(err, core.ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, core.ErrNotAcquired) {
				t.Errorf("the error is %v", err)
			}
			q := open(t, &memory.Options{Server: server})
			acquire(t, q.NewLock("a"))
		})
	}
}

// A Fault gets a description of each message.
func TestMessages(t *testing.T) {
	var mu sync.Mutex
	var got []memory.Message
	p := open(t, &memory.Options{Fault: func(_ context.Context, m memory.Message) error {
		mu.Lock()
		defer mu.Unlock()
		got = append(got, m)
		return nil
	}})
	h := acquire(t, core.Reader(p.NewRWLock("a")))
	_ = h.Release(t.Context())
	permit, err := p.NewSemaphore("b", 2).TryAcquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer runtime.KeepAlive(permit) // The release of a dropped handle would send more messages.
	want := []memory.Message{
		{Op: memory.OpWait, Kind: core.KindRWLock, Name: "a", Shared: true},
		{Op: memory.OpWait, Kind: core.KindRWLock, Name: "a", Shared: true, Reply: true},
		{Op: memory.OpRelease, Kind: core.KindRWLock, Name: "a", Shared: true},
		{Op: memory.OpRelease, Kind: core.KindRWLock, Name: "a", Shared: true, Reply: true},
		{Op: memory.OpClaim, Kind: core.KindSemaphore, Name: "b"},
		{Op: memory.OpClaim, Kind: core.KindSemaphore, Name: "b", Reply: true},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

// During an outage Release fails, and is retried in the background until it succeeds.
func TestReleaseDuringAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, network := memory.NewServer(), new(partition)
		p := open(t, &memory.Options{Server: server, Fault: network.fault})
		q := open(t, &memory.Options{Server: server})
		h := acquire(t, p.NewLock("a"))
		network.cut.Store(true)
		if err := h.Release(t.Context()); !errors.Is(err, core.ErrUnavailable) {
			t.Errorf("Release returned %v", err)
		}
		time.AfterFunc(3*time.Second, func() { network.cut.Store(false) })
		start := time.Now()
		acquire(t, q.NewLock("a"))
		if took := time.Since(start); took < 3*time.Second || took > 5*time.Second {
			t.Errorf("the lock was free after %v; the outage took 3 s", took)
		}
	})
}
