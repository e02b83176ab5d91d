package driver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/valueswap"
)

// A valueClaimer implements Worded by the functions of a test.
type valueClaimer struct {
	read  func(context.Context) (core.Value, error)
	write func(ctx context.Context, text string) error
}

func (c valueClaimer) Claim(context.Context) (Claim, error) { return &valueClaim{w: c}, nil }

func (c valueClaimer) ReadWord(ctx context.Context) (core.Value, error) { return c.read(ctx) }

// A valueClaim writes the lock's value by the function of its valueClaimer.
type valueClaim struct {
	nopClaimer
	w valueClaimer
}

func (c *valueClaim) WriteWord(ctx context.Context, text string) error { return c.w.write(ctx, text) }

// newValueLock returns a lock named "a", whose value w reads and writes, and its new engine.
func newValueLock(t *testing.T, w valueClaimer) (*Engine, core.Lock) {
	t.Helper()
	e, err := New(Config{Backend: "test"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	return e, e.NewLock("a", w)
}

// forReadAndWriteInAnOutage runs a test in virtual time, once with ReadValue as its call and once with WriteValue. The
// server of the lock l fails both with a transient error that wraps errDown, until the outage is over.
func forReadAndWriteInAnOutage(t *testing.T, outage time.Duration, test func(t *testing.T, l core.Lock, call func(context.Context) error)) {
	for name, call := range map[string]func(context.Context, core.Lock, core.Handle) error{
		"ReadValue": func(ctx context.Context, l core.Lock, _ core.Handle) error {
			_, err := core.ReadValue(ctx, l)
			return err
		},
		"WriteValue": func(ctx context.Context, _ core.Lock, h core.Handle) error { return core.WriteValue(ctx, h, "x") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				backAt := time.Now().Add(outage)
				serverErr := func() error {
					if time.Now().Before(backAt) {
						return MayPass(errUnreachable)
					}
					return nil
				}
				_, l := newValueLock(t, valueClaimer{
					read:  func(context.Context) (core.Value, error) { return core.Value{Text: "x", Token: 1}, serverErr() },
					write: func(context.Context, string) error { return serverErr() },
				})
				h := acquire(t, l)
				defer h.Release(t.Context())
				test(t, l, func(ctx context.Context) error { return call(ctx, l, h) })
			})
		})
	}
}

// ReadValue and WriteValue retry through an outage, and succeed soon after the server is back.
func TestValueCallsRetryTransientErrors(t *testing.T) {
	const (
		outage       = 10 * time.Second
		longestPause = time.Second // of the engine, between two retries
	)
	forReadAndWriteInAnOutage(t, outage, func(t *testing.T, _ core.Lock, call func(context.Context) error) {
		start := time.Now()
		wantSame(t, "the error", call(t.Context()), nil)
		if took := time.Since(start); took < outage || took > outage+longestPause {
			t.Errorf("the call took %v, want %v to %v", took, outage, outage+longestPause)
		}
	})
}

// If an outage outlasts the deadline of ReadValue or WriteValue, the error names the lock, the deadline and the backend's
// error (errDown). The engine's internal mark for transient errors does not reach the caller.
func TestValueCallsReportAnOutageAtTheirDeadline(t *testing.T) {
	const outage = 10 * time.Second
	forReadAndWriteInAnOutage(t, outage, func(t *testing.T, l core.Lock, call func(context.Context) error) {
		ctx, cancel := context.WithTimeout(t.Context(), outage/10)
		defer cancel()
		err := call(ctx)
		wantUnmarked(t, "the call", err, errDown)
		wantError(t, "the call", err, context.DeadlineExceeded)
		if named, ok := errors.AsType[*core.Error](err); !ok || named.Name != l.Name() {
			t.Errorf("the call returned %v, want an *Error that names the lock", err)
		}
		wantSame(t, "the error of a further call without a deadline", call(t.Context()), nil)
	})
}

// A WriteValue that hangs returns as soon as its lock is released or the provider is closed. Its error says which of
// these happened, and is not the context.Canceled by which the engine has interrupted the request.
func TestAWriteEndsWithItsHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const endsAfter = time.Second
		for name, c := range map[string]struct {
			endLock func(*Engine, core.Handle)
			want    error
		}{
			"release": {endLock: func(_ *Engine, h core.Handle) { _ = h.Release(context.Background()) }, want: core.ErrReleased},
			"close":   {endLock: func(e *Engine, _ core.Handle) { _ = e.Close() }, want: core.ErrClosed},
		} {
			e, l := newValueLock(t, valueClaimer{write: func(ctx context.Context, _ string) error { return neverReply(ctx) }})
			h := acquire(t, l)
			time.AfterFunc(endsAfter, func() { c.endLock(e, h) })
			start := time.Now()
			err := core.WriteValue(t.Context(), h, "x")
			if !errors.Is(err, c.want) || errors.Is(err, context.Canceled) {
				t.Errorf("%s: WriteValue returned %v, want %v and not Canceled", name, err, c.want)
			}
			wantSame(t, name+": the time that WriteValue took", time.Since(start), endsAfter)
		}
	})
}

// If the backend rejects a write because somebody else has the lock by now, the handle ends as lost at once.
func TestRejectedWriteIsALoss(t *testing.T) {
	_, l := newValueLock(t, valueClaimer{write: func(context.Context, string) error {
		return fmt.Errorf("%w: a later one has been granted", core.ErrLost)
	}})
	h := acquire(t, l)
	wantError(t, "WriteValue", core.WriteValue(t.Context(), h, "x"), core.ErrLost)
	wantSame(t, "Done is closed", doneIsClosed(h), true)
	wantError(t, "Err", h.Err(), core.ErrLost)
}

// On a backend that cannot store a value with a lock, such as the fake one, reads and writes return ErrUnsupported.
func TestBackendWithoutValues(t *testing.T) {
	l := new(fakeBackend).lockOnNewEngine(t)
	_, err := core.ReadValue(t.Context(), l)
	wantError(t, "the read", err, errors.ErrUnsupported)

	h := acquire(t, l)
	defer h.Release(t.Context())
	err = h.(core.WordWriter).WriteWord(t.Context(), "x") // the method behind core.WriteValue
	wantError(t, "the write", err, errors.ErrUnsupported)
}

// The context that the backend gets for a read or a write is cancelled when the call returns, so that it does not leak.
func TestValueRequestsEndTheirContexts(t *testing.T) {
	var readCtxErr, writeCtxErr func() error
	_, l := newValueLock(t, valueClaimer{
		read: func(ctx context.Context) (core.Value, error) {
			readCtxErr = ctx.Err
			return core.Value{}, nil
		},
		write: func(ctx context.Context, _ string) error {
			writeCtxErr = ctx.Err
			return nil
		},
	})
	h := acquire(t, l)
	defer h.Release(t.Context())

	longestAllowed := strings.Repeat("x", core.MaxValue) // Even this value must reach the backend.
	wantSame(t, "the error of WriteValue", core.WriteValue(t.Context(), h, longestAllowed), nil)
	wantError(t, "the context of the write", writeCtxErr(), context.Canceled)

	_, err := core.ReadValue(t.Context(), l)
	wantSame(t, "the error of ReadValue", err, nil)
	wantError(t, "the context of the read", readCtxErr(), context.Canceled)
}

// The server applies the write of "a", but its reply is lost, so the engine repeats it. A concurrent write of "b" on
// the same handle must wait for that retry, which would otherwise overwrite the newer value.
func TestConcurrentWritesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var applied []string
		_, l := newValueLock(t, valueClaimer{write: func(_ context.Context, text string) error {
			mu.Lock()
			defer mu.Unlock()
			applied = append(applied, text)
			if len(applied) == 1 {
				return MayPass(errUnreachable)
			}
			return nil
		}})
		h := acquire(t, l)
		defer h.Release(t.Context())

		var writers sync.WaitGroup
		for _, text := range []string{"a", "b"} {
			writers.Go(func() {
				if err := core.WriteValue(t.Context(), h, text); err != nil {
					t.Errorf("WriteValue of %q: %v", text, err)
				}
			})
			synctest.Wait()
		}
		writers.Wait()
		if want := []string{"a", "a", "b"}; !slices.Equal(applied, want) {
			t.Errorf("the server applied %q, want %q", applied, want)
		}
	})
}

// A swappingClaimer accepts every swap of its value.
type swappingClaimer struct {
	valueClaimer
	contexts []context.Context // of the swaps
}

func (*swappingClaimer) SwapsValues() bool { return true }

func (c *swappingClaimer) SwapValue(ctx context.Context, _ string, _ uint64, _ string) bool {
	c.contexts = append(c.contexts, ctx)
	return true
}

// SwapValue lets a job replace a lock's value without acquiring the lock. The engine passes on only valid UTF-8 of up
// to MaxValue bytes, and nothing after Close. The backend of this test accepts every swap.
func TestSwapValueTakesOnlyValidText(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := new(fakeBackend).defaultEngine(t)
		backend := new(swappingClaimer)
		lock := e.NewLock("a", backend).(valueswap.Offer)
		swap := func(text string) bool {
			var old core.Value
			return lock.SwapValue(t.Context(), old.Text, old.Token, text)
		}
		wantSame(t, "a swap of MaxValue bytes", swap(strings.Repeat("x", core.MaxValue)), true)
		wantSame(t, "a swap of one byte more", swap(strings.Repeat("x", core.MaxValue+1)), false)
		wantSame(t, "a swap of invalid UTF-8", swap("\xff"), false)

		// Only the valid swap has reached the backend, and its context has not leaked.
		wantSame(t, "swaps at the backend", len(backend.contexts), 1)
		wantError(t, "the context of that swap", backend.contexts[0].Err(), context.Canceled)

		e.Close()
		wantSame(t, "a swap after Close", swap("x"), false)
	})
}
