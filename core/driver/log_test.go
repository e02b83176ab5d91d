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

func TestOutageIsLoggedOnlyWhileACallWaits(t *testing.T) {
	for op, call := range map[string]func(context.Context, core.Lock) (any, error){
		"acquire": func(ctx context.Context, l core.Lock) (any, error) { return l.Acquire(ctx) },
		"read":    func(ctx context.Context, l core.Lock) (any, error) { return core.ReadValue(ctx, l) },
	} {
		synctest.Test(t, func(t *testing.T) {
			logged := captureLog(t)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
			defer cancel()
			if _, err := call(ctx, new(fakeBackend).engine(t, nil).NewLock("orders", downClaimer{})); !errors.Is(err, errDown) {
				t.Fatalf("%s: %v", op, err)
			}
			wantSame(t, op+": lines with the lock's name", logged.count("name=orders"), 1)
			time.Sleep(time.Hour)
			wantSame(t, op+": lines an hour after its end", logged.count("still trying"), 1)
		})
	}
}

// A standby repeats an acquire that a full server has refused, so its caller never sees that error.
func TestLastingRefusalOfAStandbyIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logged := captureLog(t)
		full := errclass.New(core.Refused, errors.New("the disk is full"), "")
		f := &fakeBackend{onClaim: func(context.Context) error { return full }}
		lock := f.lock(f.engine(t, nil), "leader")
		ctx := AsStandby(t.Context())
		for want := range 2 {
			if _, err := lock.Acquire(ctx); !errors.Is(err, full) {
				t.Fatal(err)
			}
			wantSame(t, "lines", logged.count("the disk is full"), want)
			time.Sleep(time.Minute)
		}
	})
}

func TestLogErrorUsesTheLogOfTheProvider(t *testing.T) {
	logged := captureLog(t)
	f := new(fakeBackend)
	plain := f.engine(t, nil)
	observed := f.engine(t, func(c *Config) { c.Observer = core.ObserverFunc(func(context.Context, core.Event) {}) })
	for range 5 {
		LogError(t.Context(), f.lock(plain, "plain"), "job failed", errDown)
		LogError(t.Context(), f.lock(observed, "observed"), "job failed", errDown)
	}
	wantSame(t, "lines without an observer", logged.count("name=plain"), 3)
	wantSame(t, "lines with an observer", logged.count("name=observed"), 0)
}

// A failingRenewer fails each renewal.
type failingRenewer struct{ err error }

func (r failingRenewer) Renew(context.Context, []Claim) []error { return []error{r.err} }

func TestRefusedRenewalIsLoggedBeforeTheLoss(t *testing.T) {
	for class, want := range map[core.ErrorClass]bool{core.Denied: true, core.NotReady: false} {
		synctest.Test(t, func(t *testing.T) {
			logged := captureLog(t)
			f := new(fakeBackend)
			e := f.engine(t, func(c *Config) { c.Renewer = failingRenewer{errclass.New(class, errDown, "")} })
			h := acquire(t, f.lock(e, "a"))
			time.Sleep(leaseDuration / 2)
			wantSame(t, "held", h.Err() == nil, true)
			wantSame(t, "logged", logged.count("refuses renewals") > 0, want)
		})
	}
}

func TestWarningIsLoggedWithoutAnObserver(t *testing.T) {
	logged := captureLog(t)
	new(fakeBackend).engine(t, nil).Warn(t.Context(), errDown)
	wantSame(t, "lines", logged.count(errDown.Error()), 1)
}
