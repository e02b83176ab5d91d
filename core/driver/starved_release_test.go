package driver

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A process that is short of CPU reads replies late, so its timeouts look like a network problem. The error of a
// release then says so. The shortage must be real here, because the engine reads it from the metrics of the runtime.
func TestUnconfirmedReleaseNamesAShortageOfCPU(t *testing.T) {
	const (
		busyGoroutines = 20 // on one processor; from eight on, a process can count as short of CPU
		maxReleases    = 20 // The runtime times only one in eight of a goroutine's waits, so one release may not do.
	)
	var testOver atomic.Bool
	f := &fakeBackend{duration: time.Hour, onRelease: func(context.Context) error {
		if testOver.Load() {
			return nil // Otherwise Close would wait for the retries.
		}
		return errorOf(core.Unreachable)
	}}
	e := f.engine(t, func(cfg *Config) { cfg.Lease = f.lease() }) // No lease may expire in the slowed process.

	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var computing sync.WaitGroup
	defer computing.Wait()
	defer testOver.Store(true)
	for range busyGoroutines {
		computing.Go(func() {
			for !testOver.Load() {
				_ = time.Now()
			}
		})
	}

	const want = "this process is short of CPU"
	var err error
	for i := range maxReleases {
		err = acquire(t, f.lock(e, fmt.Sprint(i))).Release(t.Context())
		if strings.Contains(fmt.Sprint(err), want) {
			return
		}
		runtime.Gosched() // Wait behind the busy goroutines.
	}
	t.Errorf("Release in a busy process: %v, want an error with %q", err, want)
}
