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

// The shortage must be real, because the engine reads it from the metrics of the runtime.
func TestUnconfirmedReleaseNamesAShortageOfCPU(t *testing.T) {
	var stop atomic.Bool
	f := &fakeBackend{duration: time.Hour, onRelease: func(context.Context) error {
		if stop.Load() {
			return nil
		}
		return errorOf(core.Unreachable)
	}}
	e := f.engine(t, func(cfg *Config) { cfg.Lease = f.lease() })

	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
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
	var err error
	for i := range 20 { // The runtime times only one in eight of a goroutine's waits.
		err = acquire(t, f.lock(e, fmt.Sprint(i))).Release(t.Context())
		if strings.Contains(fmt.Sprint(err), "this process is short of CPU") {
			return
		}
		runtime.Gosched()
	}
	t.Errorf("a busy process got %v", err)
}
