package driver

import (
	"context"
	"errors"
	"fmt"
	"strings"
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

type valueClaim struct {
	nopClaimer
	w valueClaimer
}

func (c *valueClaim) WriteWord(ctx context.Context, text string) error { return c.w.write(ctx, text) }

func newValueLock(t *testing.T, w valueClaimer) (*Engine, core.Lock) {
	t.Helper()
	e, err := New(Config{Backend: "test"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	return e, e.NewLock("a", w)
}

// Reads and writes retry after a transient error until the caller's context ends.
func TestValueCallsRetryTransientErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		up := time.Now().Add(10 * time.Second)
		outage := func() error {
			if time.Now().Before(up) {
				return MayPass(errUnreachable)
			}
			return nil
		}
		_, l := newValueLock(t, valueClaimer{
			read:  func(context.Context) (core.Value, error) { return core.Value{Text: "x", Token: 1}, outage() },
			write: func(context.Context, string) error { return outage() },
		})
		h := acquire(t, l)
		for what, try := range map[string]func(context.Context) error{
			"ReadValue":  func(ctx context.Context) error { _, err := core.ReadValue(ctx, l); return err },
			"WriteValue": func(ctx context.Context) error { return core.WriteValue(ctx, h, "x") },
		} {
			up = time.Now().Add(10 * time.Second)
			brief, cancel := context.WithTimeout(t.Context(), time.Second)
			err := try(brief)
			cancel()
			var e *core.Error
			if !errors.Is(err, errDown) || !errors.Is(err, context.DeadlineExceeded) || !errors.As(err, &e) || e.Name != "a" {
				t.Errorf("%s for a second: %v", what, err)
			}
			if _, marked := errors.AsType[transientError](err); marked {
				t.Errorf("%s: the error is still marked as transient", what)
			}
			if err := try(t.Context()); err != nil || time.Since(up) > time.Second {
				t.Errorf("%s: %v, %v after the backend was back", what, err, time.Since(up))
			}
		}
	})
}

// A write that is in flight ends with its hold, and returns the hold's error and not
// context.Canceled.
func TestAWriteEndsWithItsHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for what, end := range map[string]struct {
			by   func(*Engine, core.Handle)
			want error
		}{
			"release": {func(_ *Engine, h core.Handle) { _ = h.Release(context.Background()) }, core.ErrReleased},
			"close":   {func(e *Engine, _ core.Handle) { _ = e.Close() }, core.ErrClosed},
		} {
			e, l := newValueLock(t, valueClaimer{write: func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() }})
			h := acquire(t, l)
			time.AfterFunc(time.Second, func() { end.by(e, h) })
			start := time.Now()
			err := core.WriteValue(t.Context(), h, "x")
			if !errors.Is(err, end.want) || errors.Is(err, context.Canceled) || time.Since(start) != time.Second {
				t.Errorf("%s: %v after %v", what, err, time.Since(start))
			}
		}
	})
}

// If the backend rejects a write with ErrLost, the hold is lost.
func TestRejectedWriteIsALoss(t *testing.T) {
	_, l := newValueLock(t, valueClaimer{write: func(context.Context, string) error {
		return fmt.Errorf("%w: a later one has been granted", core.ErrLost)
	}})
	h := acquire(t, l)
	if err := core.WriteValue(t.Context(), h, "x"); !errors.Is(err, core.ErrLost) {
		t.Errorf("WriteValue: %v", err)
	}
	select {
	case <-h.Done():
	default:
		t.Error("Done is open")
	}
	if !errors.Is(h.Err(), core.ErrLost) {
		t.Errorf("Err: %v", h.Err())
	}
}

func TestBackendWithoutValues(t *testing.T) {
	f := &fakeBackend{}
	l := f.lock(f.engine(t, nil), "a")
	_, err := core.ReadValue(t.Context(), l)
	for _, err := range []error{err, acquire(t, l).(core.WordWriter).WriteWord(t.Context(), "x")} {
		if !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("%v, want ErrUnsupported", err)
		}
	}
}

// A value of MaxValue bytes is written, and the context of each request ends when it returns.
func TestValueRequestsEndTheirContexts(t *testing.T) {
	var reading, writing func() error
	_, l := newValueLock(t, valueClaimer{
		read:  func(ctx context.Context) (core.Value, error) { reading = ctx.Err; return core.Value{}, nil },
		write: func(ctx context.Context, _ string) error { writing = ctx.Err; return nil },
	})
	h := acquire(t, l)
	defer h.Release(t.Context())
	if err := core.WriteValue(t.Context(), h, strings.Repeat("x", core.MaxValue)); err != nil || writing() == nil {
		t.Errorf("WriteValue: %v, or its context has not ended", err)
	}
	if _, err := core.ReadValue(t.Context(), l); err != nil || reading() == nil {
		t.Errorf("ReadValue: %v, or its context has not ended", err)
	}
}

// The reply to a write is lost. Its retry must not undo a concurrent write of the same hold.
func TestConcurrentWritesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		applied := make(chan string, 10)
		_, l := newValueLock(t, valueClaimer{write: func(_ context.Context, text string) error {
			if applied <- text; len(applied) == 1 {
				return MayPass(errUnreachable)
			}
			return nil
		}})
		h := acquire(t, l)
		defer h.Release(t.Context())
		errs := make(chan error, 2)
		for _, text := range []string{"a", "b"} {
			go func() { errs <- core.WriteValue(t.Context(), h, text) }()
			synctest.Wait()
		}
		if err := errors.Join(<-errs, <-errs); err != nil {
			t.Fatal(err)
		}
		if got := <-applied + <-applied + <-applied; got != "aab" {
			t.Errorf("the writes were applied in the order %q, want aab", got)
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

func TestSwapValueTakesOnlyValidText(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := new(fakeBackend).engine(t, nil)
		c := new(swappingClaimer)
		offer := e.NewLock("a", c).(valueswap.Offer)
		longest := strings.Repeat("x", core.MaxValue)
		for text, want := range map[string]bool{longest: true, longest + "x": false, "\xff": false} {
			if got := offer.SwapValue(t.Context(), "", 0, text); got != want {
				t.Errorf("a swap of %d bytes returned %v", len(text), got)
			}
		}
		if len(c.contexts) != 1 || c.contexts[0].Err() == nil {
			t.Errorf("want one swap whose context has ended, got %v", c.contexts)
		}
		e.Close()
		if offer.SwapValue(t.Context(), "", 0, "x") {
			t.Error("a swap has succeeded after Close")
		}
	})
}
