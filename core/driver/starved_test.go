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

// A process that is short of CPU reads replies late, so the backend's advice to check the firewall would mislead. In
// a timeout error, the engine then replaces that advice. The shortage must be real here, because the engine reads it
// from the metrics of the runtime.
func TestErrorNamesAShortageOfCPU(t *testing.T) {
	const (
		busyGoroutines = 20 // on one processor; from eight on, a process can count as short of CPU
		maxTries       = 20 // The runtime times only one in eight of a goroutine's waits, so one try may not do.
	)
	e, err := driver.New(driver.Config{Backend: "fake"})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	// tryFailingWith returns the error of a TryAcquire that the backend fails.
	tryFailingWith := func(class core.ErrorClass, cause error) error {
		backend := failingClaimer{errclass.New(class, cause, "check the firewall")}
		_, err := e.NewLock("a", backend).TryAcquire(t.Context())
		return err
	}
	noReply := errors.New("no reply")

	// An idle process gets the backend's advice.
	if err := tryFailingWith(core.Unreachable, noReply); !strings.HasSuffix(err.Error(), "no reply; check the firewall") {
		t.Errorf("an idle process got %q, want the advice about the firewall", err)
	}

	// A busy process gets other advice, in an error that is otherwise the same.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var stop atomic.Bool
	var computing sync.WaitGroup
	defer computing.Wait()
	defer stop.Store(true)
	for range busyGoroutines {
		computing.Go(func() {
			for !stop.Load() {
				_ = time.Now()
			}
		})
	}
	for range maxTries {
		runtime.Gosched() // Wait behind the busy goroutines.
		err = tryFailingWith(core.Unreachable, noReply)
		if strings.Contains(err.Error(), "CPU") {
			break
		}
	}
	explained := core.Explain(err)
	if !strings.Contains(err.Error(), "no reply; this process is short of CPU") || !strings.Contains(explained.Fix, "GOMAXPROCS=1") {
		t.Errorf("a busy process got %q with the fix %q, want advice about the CPU and GOMAXPROCS", err, explained.Fix)
	}
	if explained.Class != core.Unreachable || !errors.Is(err, noReply) || !core.Retryable(err) {
		t.Errorf("a busy process got %q of the class %q, want it to stay unreachable and retryable, with its cause", err, explained.Class)
	}

	// Lateness cannot explain a refused login or a refused connection.
	refusedLogin := tryFailingWith(core.Denied, noReply) // Only its class differs from the timeout above.
	refusedConnection := tryFailingWith(core.Unreachable, &net.OpError{Op: "dial", Err: errors.New("refused")})
	for _, err := range []error{refusedLogin, refusedConnection} {
		if strings.Contains(err.Error(), "CPU") {
			t.Errorf("a refusal became %q, want no advice about the CPU", err)
		}
	}
}
