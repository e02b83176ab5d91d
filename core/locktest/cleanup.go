package locktest

import (
	"context"
	"runtime"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
)

// finish cleans up after a case, whatever its result, and checks for leaks.
func (t *testCase) finish() {
	t.Helper()
	defer func() {
		t.mu.Lock()
		t.ended = true
		t.mu.Unlock()
	}()
	ctx, cancel := context.WithTimeout(context.Background(), t.timeout())
	defer cancel()
	for _, w := range t.waiters {
		w.cancel()
	}
	for _, proc := range t.started {
		proc.kill()
	}
	for _, f := range t.reservations {
		f.release(ctx)
	}
	clean := !t.Failed() && !t.Skipped()
	if clean {
		t.checkNothingHeld(ctx)
	}
	t.closeAll()
	if !clean || t.Failed() {
		return // The leaks of a failed case add no information.
	}
	t.checkNoGoroutineLeak()
	if t.h.Check != nil {
		t.h.Check(t.T)
	}
}

// checkNothingHeld fails the case if the backend has holders or waiters under the names that the
// case used. It allows time for releases in the background.
func (t *testCase) checkNothingHeld(ctx context.Context) {
	t.Helper()
	if len(t.names) == 0 {
		return
	}
	inspector, ok := t.openWithObserver(nil).(core.Inspector)
	if !ok {
		return
	}
	for _, name := range t.names {
		for start := time.Now(); ; backOff(start) {
			left, err := inspector.Inspect(ctx, name)
			if err == nil && len(left) == 0 {
				break
			}
			if ctx.Err() != nil {
				t.Errorf("the case has released everything, but the backend still has %+v (error %v)", left, err)
				return
			}
		}
	}
}

// closeAll closes the providers.
func (t *testCase) closeAll() {
	t.Helper()
	for _, p := range t.opened {
		closed := make(chan error, 1)
		go func() { closed <- p.Close() }()
		select {
		case err := <-closed:
			if err != nil {
				t.Errorf("Close failed: %v", err)
			}
		case <-time.After(t.timeout() + t.h.Lease):
			t.Errorf("Close does not return.\n%s", stacks())
			return
		}
	}
}

// checkNoGoroutineLeak waits until the goroutines that the case started have ended.
func (t *testCase) checkNoGoroutineLeak() {
	t.Helper()
	deadline := time.Now().Add(t.timeout())
	for {
		var left []string
		for id, stack := range goroutines() {
			if t.oldGoroutines[id] == "" && (t.h.Foreign == nil || !t.h.Foreign(stack)) {
				left = append(left, stack)
			}
		}
		if len(left) == 0 {
			return
		}
		if time.Now().After(deadline) {
			t.Errorf("goroutines are still running after the providers were closed:\n%s", strings.Join(left, "\n\n"))
			return
		}
		time.Sleep(time.Millisecond)
	}
}

// goroutines returns the stacks of all goroutines, by id.
func goroutines() map[string]string {
	all := make(map[string]string)
	for stack := range strings.SplitSeq(stacks(), "\n\n") {
		id, _, _ := strings.Cut(strings.TrimPrefix(stack, "goroutine "), " ")
		all[id] = stack
	}
	return all
}

func stacks() string {
	for size := 1 << 16; ; size *= 4 {
		buf := make([]byte, size)
		if n := runtime.Stack(buf, true); n < size {
			return string(buf[:n])
		}
	}
}
