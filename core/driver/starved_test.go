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

func TestErrorNamesAShortageOfCPU(t *testing.T) {
	e, err := driver.New(driver.Config{Backend: "fake"})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	try := func(class core.ErrorClass, cause error) error {
		_, err := e.NewLock("a", failingClaimer{errclass.New(class, cause, "check the firewall")}).TryAcquire(t.Context())
		return err
	}
	silence := errors.New("no reply")
	if err := try(core.Unreachable, silence); !strings.HasSuffix(err.Error(), "no reply; check the firewall") {
		t.Errorf("an idle process got %q", err)
	}

	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var stop atomic.Bool
	var computing sync.WaitGroup
	defer computing.Wait()
	defer stop.Store(true)
	for range 20 {
		computing.Go(func() {
			for !stop.Load() {
				_ = time.Now()
			}
		})
	}
	// The runtime times only one in eight of a goroutine's waits.
	for range 20 {
		runtime.Gosched()
		if err = try(core.Unreachable, silence); strings.Contains(err.Error(), "CPU") {
			break
		}
	}
	explained := core.Explain(err)
	if !strings.Contains(err.Error(), "no reply; this process is short of CPU") || !strings.Contains(explained.Fix, "GOMAXPROCS=1") ||
		explained.Class != core.Unreachable || !errors.Is(err, silence) || !core.Retryable(err) {
		t.Errorf("a busy process got %q, explained as %+v", err, explained)
	}
	for _, err := range []error{try(core.Denied, silence), try(core.Unreachable, &net.OpError{Op: "dial", Err: errors.New("refused")})} {
		if strings.Contains(err.Error(), "CPU") {
			t.Errorf("a refusal became %q", err)
		}
	}
}
