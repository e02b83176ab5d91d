package driver_test

import (
	"context"
	"errors"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
)

// A failingClaimer fails each attempt with its error.
type failingClaimer struct{ err error }

func (c failingClaimer) Claim(context.Context) (driver.Claim, error) { return nil, c.err }

// tryFailingWith returns the error of a TryAcquire that the backend fails with that class and cause, and the advice "check the firewall".
func tryFailingWith(t *testing.T, class core.ErrorClass, cause error) error {
	t.Helper()
	e, err := driver.New(driver.Config{Backend: "fake"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	_, err = e.NewLock("a", failingClaimer{errclass.New(class, cause, "check the firewall")}).TryAcquire(t.Context())
	return err
}

// starveProcess makes the process short of CPU until the end of the test, and returns once the engine's errors say so. The
// shortage must be real, because the engine reads it from the metrics of the runtime.
func starveProcess(t *testing.T) {
	t.Helper()
	const (
		busyGoroutines = 20 // on one processor; from eight on, a process can count as short of CPU
		maxTries       = 20 // The runtime times only one in eight of a goroutine's waits, so one try may not do.
	)
	processors := runtime.GOMAXPROCS(1)
	var stop atomic.Bool
	var computing sync.WaitGroup
	// The context ends before the cleanups run, which would otherwise wait behind the busy goroutines.
	context.AfterFunc(t.Context(), func() { stop.Store(true) })
	t.Cleanup(func() {
		computing.Wait()
		runtime.GOMAXPROCS(processors)
	})
	for range busyGoroutines {
		computing.Go(func() {
			for !stop.Load() {
				_ = time.Now()
			}
		})
	}
	for range maxTries {
		runtime.Gosched() // Wait behind the busy goroutines.
		if err := tryFailingWith(t, core.Unreachable, errors.New("no reply")); strings.Contains(err.Error(), "CPU") {
			return
		}
	}
	t.Fatalf("none of %d timeouts in a busy process names the CPU", maxTries)
}

// When a request times out in a process that has enough CPU, the error ends with the backend's own advice.
func TestIdleProcessGetsTheAdviceOfTheBackend(t *testing.T) {
	err := tryFailingWith(t, core.Unreachable, errors.New("no reply")) // The backend advises "check the firewall".
	if !strings.HasSuffix(err.Error(), "no reply; check the firewall") {
		t.Errorf("got %q, want the advice about the firewall", err)
	}
}

// A process that is short of CPU reads replies late, so the backend's advice to check the firewall would mislead. A timeout
// then advises: "this process is short of CPU, and reads replies late: 20 goroutines wait to run, with GOMAXPROCS=1; ...".
// The error is otherwise the same.
func TestErrorNamesAShortageOfCPU(t *testing.T) {
	starveProcess(t) // with 20 busy goroutines on one processor
	noReply := errors.New("no reply")
	err := tryFailingWith(t, core.Unreachable, noReply)

	explained := core.Explain(err)
	if !strings.Contains(err.Error(), "no reply; this process is short of CPU") || !strings.Contains(explained.Fix, "GOMAXPROCS=1") {
		t.Errorf("got %q with the fix %q, want advice about the CPU and GOMAXPROCS", err, explained.Fix)
	}
	if explained.Class != core.Unreachable || !errors.Is(err, noReply) || !core.Retryable(err) {
		t.Errorf("got %q of the class %q, want it to stay unreachable and retryable, with its cause", err, explained.Class)
	}
}

// A shortage of CPU can explain a timeout, but not a refused login or a refused connection. So those errors do not blame the CPU.
func TestRefusalDoesNotNameAShortageOfCPU(t *testing.T) {
	starveProcess(t)
	refusedLogin := tryFailingWith(t, core.Denied, errors.New("no reply")) // Only its class tells it from a timeout.
	refusedConnection := tryFailingWith(t, core.Unreachable, &net.OpError{Op: "dial", Err: errors.New("refused")})
	for _, err := range []error{refusedLogin, refusedConnection} {
		if strings.Contains(err.Error(), "CPU") {
			t.Errorf("got %q, want no advice about the CPU", err)
		}
	}
}
