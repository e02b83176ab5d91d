package runner

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/file"
)

// The opening of the backend and the wait for the lock share --timeout.
func TestTimeoutIsCountedOnce(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct{ timeout, spent, want time.Duration }{
		{4000 * ms, 0, 4000 * ms}, {4000 * ms, 3000 * ms, 1000 * ms}, {4000 * ms, 3900 * ms, 500 * ms}, {50 * ms, 40 * ms, 50 * ms},
	} {
		if got := (&Run{Timeout: c.timeout}).remaining(c.spent); got != c.want {
			t.Errorf("of %v, %v is left after %v; want %v", c.timeout, got, c.spent, c.want)
		}
	}
}

// A mount with local locks cannot be made here, so the test passes the event of such a mount.
func TestRunWarnsOfLocalLocks(t *testing.T) {
	errs, err := os.Create(filepath.Join(t.TempDir(), "errors"))
	if err != nil {
		t.Fatal(err)
	}
	defer errs.Close()
	defer func(was *os.File) { os.Stderr = was }(os.Stderr)
	os.Stderr = errs
	r := &Run{Quiet: true}
	r.observe(t.Context(), distlock.Event{Type: distlock.EventDegraded, Err: errors.New("waiters poll")})
	r.observe(t.Context(), distlock.Event{Type: distlock.EventDegraded, Err: fmt.Errorf("/mnt: %w", file.ErrLocalLocks)})
	if got, err := os.ReadFile(errs.Name()); string(got) != "distlock: /mnt: "+file.ErrLocalLocks.Error()+"\n" {
		t.Errorf("run says %q, %v; want only the warning of local locks", got, err)
	}
}

// A start that is about to give up waits at the backend, even beyond the standbys, so it learns of a success.
func TestLastLookOfAStart(t *testing.T) {
	t.Parallel()
	for _, timeout := range []time.Duration{lastLook, lastLook + 500*time.Millisecond, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			r := &Run{Timeout: timeout, started: time.Now(), Quiet: true}
			err := r.repeatStart(t.Context(), nil, func(maxStandbys int) error {
				if maxStandbys > 0 {
					return new(distlock.StandbyError)
				}
				return nil
			})
			if left := timeout - time.Since(r.started); err != nil || left != lastLook {
				t.Errorf("with --timeout %v the start returned %v, with %v left", timeout, err, left)
			}
		})
	}
}

func TestAnEarlyStartWaits(t *testing.T) {
	t.Parallel()
	for r, want := range map[*Run]time.Duration{{}: time.Minute, {Timeout: time.Hour}: time.Minute, {Timeout: time.Minute}: 0, {Try: true}: 0} {
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			r.Quiet = true
			r.slot = begin.Add(time.Minute)
			if err := r.awaitDueTime(nil); err != nil || time.Since(begin) != want {
				t.Errorf("%+v has waited for %v, %v", r, time.Since(begin), err)
			}
		})
	}
}
