package file

import (
	"errors"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file/internal/flock"
	"github.com/distlock/distlock-go/file/internal/lockdir"
)

// blockOnHighWaterMark starts many acquires of new names while another process keeps the high-water file
// locked, and returns when one of them waits for it.
func blockOnHighWaterMark(t *testing.T, dir string, timeout time.Duration) (*Provider, <-chan error) {
	t.Helper()
	p := provider(t, dir, &Options{Polling: true})
	p.store.HighWaterMark.Timeout = timeout
	release(t, try(t, p.NewLock("a")))
	f, err := flock.Open(filepath.Join(dir, lockdir.HighWaterFile), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	if ok, err := f.TryLock(false); !ok || err != nil {
		t.Fatal(ok, err)
	}
	results := make(chan error, blockedAcquires)
	for i := range blockedAcquires {
		go func() {
			_, err := p.NewLock(strconv.Itoa(i)).TryAcquire(t.Context())
			results <- err
		}()
	}
	eventually(t, "somebody waits for the high-water file", func() bool { return p.store.HighWaterMark.InUse() })
	return p, results
}

const blockedAcquires = 20

// Goroutines that wait for a high-water file that a stopped process has locked share one timeout.
func TestHighWaterMarkTimeoutIsShared(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		const timeout = 5 * time.Second
		start := time.Now()
		_, errs := blockOnHighWaterMark(t, dir, timeout)
		for range blockedAcquires {
			if err := <-errs; !errors.Is(err, core.ErrUnavailable) {
				t.Errorf("%v, want ErrUnavailable", err)
			}
		}
		if took := time.Since(start); took < timeout || took > timeout+time.Second {
			t.Errorf("the acquires together have waited for %v; the timeout is %v", took, timeout)
		}
	})
}

// Close does not wait for the high-water file.
func TestCloseDoesNotWaitForTheHighWaterMark(t *testing.T) {
	p, errs := blockOnHighWaterMark(t, t.TempDir(), time.Hour)
	if err := p.Close(); err != nil {
		t.Error(err)
	}
	for range blockedAcquires {
		if err := <-errs; !errors.Is(err, core.ErrClosed) || errors.Is(err, core.ErrUnavailable) {
			t.Errorf("%v, want ErrClosed alone", err)
		}
	}
}
