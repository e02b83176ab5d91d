//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"github.com/redis/go-redis/v9/logging"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/backends"
)

// A holder is the process of a trial. Its goroutines and connections end with the process.
type holder struct {
	trial
	lose context.CancelCauseFunc // reports the loss of the lock

	mu     sync.Mutex
	result result
}

// runHolder runs the trial that text encodes.
func runHolder(text string) error {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	logging.Disable()
	debug.SetGCPercent(-1) // A collection would give some trials a further delay.
	held, lose := context.WithCancelCause(context.Background())
	defer lose(nil)
	h := &holder{lose: lose}
	if err := json.Unmarshal([]byte(text), &h.trial); err != nil {
		return err
	}
	hold := holdDistlock
	if h.Peer != "" {
		hold = peers()[h.Peer].hold
	}
	if err := hold(context.Background(), h); err != nil {
		return err
	}
	out := json.NewEncoder(os.Stdout)
	if err := out.Encode(result{}); err != nil {
		return err
	}
	began := time.Now()
	over := time.After(h.For)
	stop := compute(h.Goroutines)
	loss := ""
	select {
	case <-over:
	case <-held.Done():
		loss = fmt.Sprintf("after %.0f s: %v", time.Since(began).Seconds(), context.Cause(held))
	}
	stop()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.result.Loss = loss
	return out.Encode(h.result)
}

// compute starts goroutines that Go's scheduler takes for CPU-bound: each keeps the processor until it is preempted,
// after about 20 ms. They sleep in a raw system call, so that trials do not compete for the machine's cores.
func compute(goroutines int) (stop func()) {
	var stopped atomic.Bool
	for range goroutines {
		go func() {
			for !stopped.Load() {
				keepProcessor()
			}
		}()
	}
	return func() { stopped.Store(true) }
}

//go:noinline
func keepProcessor() {
	length := syscall.NsecToTimespec(int64(25 * time.Millisecond))
	_, _, _ = syscall.RawSyscall(syscall.SYS_NANOSLEEP, uintptr(unsafe.Pointer(&length)), 0, 0) // The preemption interrupts it.
}

func holdDistlock(ctx context.Context, h *holder) error {
	p, err := backends.Open(ctx, h.At.URL, nil)
	if err != nil {
		return err
	}
	for i := range h.Holds {
		handle, err := p.NewLock(fmt.Sprint(h.Name, "-held-", i)).Acquire(ctx)
		if err != nil {
			return err
		}
		go func() {
			<-handle.Done()
			h.lose(handle.Err())
		}()
	}
	if h.Acquires {
		go h.acquireFreeLocks(ctx, p)
	}
	return nil
}

func (h *holder) acquireFreeLocks(ctx context.Context, p core.Provider) {
	for i := 0; ctx.Err() == nil; i++ {
		time.Sleep(200 * time.Millisecond)
		err := core.Do(ctx, p.NewLock(fmt.Sprint(h.Name, "-free-", i)), func(context.Context) error { return nil })
		h.mu.Lock()
		if err == nil {
			h.result.Acquired++
		} else {
			h.result.Failed++
			h.result.Failure = err.Error()
		}
		h.mu.Unlock()
	}
}
