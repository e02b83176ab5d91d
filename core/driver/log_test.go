package driver

import (
	"context"
	"errors"
	"log"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// A capturedLog has what slog.Default has written.
type capturedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

// captureLog redirects the default log until the test ends.
func captureLog(t *testing.T) *capturedLog {
	before := log.Writer()
	t.Cleanup(func() { log.SetOutput(before) })
	l := new(capturedLog)
	log.SetOutput(l)
	return l
}

func (l *capturedLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

// count returns how often text occurs in the log.
func (l *capturedLog) count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), text)
}

// A downClaimer never reaches its backend.
type downClaimer struct{}

func (downClaimer) Claim(context.Context) (Claim, error) {
	return nil, MayPass(errclass.New(core.Unreachable, errDown, ""))
}

func (c downClaimer) ReadWord(ctx context.Context) (core.Value, error) {
	_, err := c.Claim(ctx)
	return core.Value{}, err
}

// Without an observer, a call that waits long for an unreachable backend logs "still trying" after a minute, and again
// every 15 minutes. The lines stop when the call gives up.
func TestOutageIsLoggedOnlyWhileACallWaits(t *testing.T) {
	// The call ends between the first line and the second. Its deadline must also be over five minutes away, because a
	// call with a nearer one logs nothing: its caller will soon get the error.
	const timeout = 10 * time.Minute
	for op, call := range map[string]func(context.Context, core.Lock) (any, error){
		"acquire": func(ctx context.Context, l core.Lock) (any, error) { return l.Acquire(ctx) },
		"read":    func(ctx context.Context, l core.Lock) (any, error) { return core.ReadValue(ctx, l) },
	} {
		synctest.Test(t, func(t *testing.T) {
			logged := captureLog(t)
			l := new(fakeBackend).defaultEngine(t).NewLock("orders", downClaimer{})
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			_, err := call(ctx, l)
			wantError(t, op, err, errDown)
			wantSame(t, op+": lines with the lock's name", logged.count("name=orders"), 1)

			time.Sleep(time.Hour)
			wantSame(t, op+": lines an hour after its end", logged.count("still trying"), 1)
		})
	}
}

// A standby, such as a candidate in an election, repeats an acquire that the server has refused, so the program never
// sees that error. The error is therefore logged, but only once it has lasted for a minute.
func TestLastingRefusalOfAStandbyIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logged := captureLog(t)
		diskFull := errclass.New(core.Refused, errors.New("the disk is full"), "")
		f := &fakeBackend{onClaim: func(context.Context) error { return diskFull }}
		lock := f.lock(f.defaultEngine(t), "leader")
		ctx := AsStandby(t.Context()) // All calls with this context count as one wait.

		_, err := lock.Acquire(ctx)
		wantError(t, "the first Acquire", err, diskFull)
		wantSame(t, "lines after the first refusal", logged.count("the disk is full"), 0)

		time.Sleep(time.Minute)
		_, err = lock.Acquire(ctx)
		wantError(t, "the second Acquire", err, diskFull)
		wantSame(t, "lines after a minute of refusals", logged.count("the disk is full"), 1)
	})
}

// Adapters call LogError for errors that no caller will see. It follows the rules of the lock's provider: only a few
// lines for a repeated error, and none if the provider has an observer.
func TestLogErrorUsesTheLogOfTheProvider(t *testing.T) {
	const maxLines = 3 // that the log allows in a row for one message and lock
	logged := captureLog(t)
	f := new(fakeBackend)
	plain := f.defaultEngine(t)
	observed := f.engine(t, onEachEvent(func(core.Event) {}))
	for range maxLines + 2 {
		LogError(t.Context(), f.lock(plain, "plain"), "job failed", errDown)
		LogError(t.Context(), f.lock(observed, "observed"), "job failed", errDown)
	}
	wantSame(t, "lines without an observer", logged.count("name=plain"), maxLines)
	wantSame(t, "lines with an observer", logged.count("name=observed"), 0)
}

// A failingRenewer fails each renewal.
type failingRenewer struct{ err error }

func (r failingRenewer) Renew(context.Context, []Claim) []error { return []error{r.err} }

// A renewal that fails for a reason that somebody must fix, such as a missing permission, is logged while the lock is
// still held. A server that is merely not ready is not logged, because that usually passes.
func TestRefusedRenewalIsLoggedBeforeTheLoss(t *testing.T) {
	for class, wantLogged := range map[core.ErrorClass]bool{core.Denied: true, core.NotReady: false} {
		synctest.Test(t, func(t *testing.T) {
			logged := captureLog(t)
			f := new(fakeBackend)
			e := f.engine(t, func(c *Config) { c.Renewer = failingRenewer{errclass.New(class, errDown, "")} })
			h := acquire(t, f.lock(e, "a"))
			time.Sleep(leaseDuration / 2) // Renewals begin after a third of the lease.
			wantSame(t, string(class)+": Err of the handle", h.Err(), nil)
			wantSame(t, string(class)+": logged", logged.count("refuses renewals") > 0, wantLogged)
		})
	}
}

// A backend calls Warn to report an unsafe setting. If the provider has no observer, the warning goes to the log.
func TestWarningIsLoggedWithoutAnObserver(t *testing.T) {
	logged := captureLog(t)
	new(fakeBackend).defaultEngine(t).Warn(t.Context(), errors.New("the server may evict keys"))
	wantSame(t, "lines with the warning", logged.count("the server may evict keys"), 1)
}
