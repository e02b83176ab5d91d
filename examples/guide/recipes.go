package guide

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/distlock/distlock-go/distlock"
)

// DoWithRetries tries three times to get the lock, and calls work at most once.
func DoWithRetries(ctx context.Context, lock distlock.Lock, work Work) error {
	for try := 1; ; try++ {
		h, err := lock.Acquire(ctx)
		if err == nil {
			return distlock.Hold(ctx, h, work) // The work runs at most once.
		}
		if !distlock.Retryable(err) || try == 3 {
			return err
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return err
		}
	}
}

// RefreshInAnyCase works without the lock while the backend is down.
func RefreshInAnyCase(ctx context.Context, locks distlock.Provider, refresh Work) error {
	h, err := distlock.Within(locks.NewLock("thumbnails"), 5*time.Second).Acquire(ctx)
	if errors.Is(err, distlock.ErrUnavailable) && !distlock.IsMistake(err) {
		log.Print("working without the lock: ", err)
		return refresh(ctx) // This is an outage, and not a configuration error such as a wrong password.
	}
	if err != nil {
		return err
	}
	return distlock.Hold(ctx, h, refresh)
}

// RefundTwice calls a helper with and without its lock.
func RefundTwice(ctx context.Context, locks distlock.Provider, payBack Work) error {
	customer := distlock.Reentrant(locks.NewLock("customer:7"))
	refund := func(ctx context.Context) error { return distlock.Do(ctx, customer, payBack) }

	if err := refund(ctx); err != nil { // Here refund takes the lock itself.
		return err
	}
	return distlock.Do(ctx, customer, refund) // Here refund shares its caller's hold.
}

// RefreshCatalog reads, and takes the write lock only if it must.
func RefreshCatalog(ctx context.Context, locks distlock.Provider, isFresh func(context.Context) bool, refresh Work) error {
	// Every writer of the catalog takes this lock first.
	return distlock.Do(ctx, locks.NewLock("catalog-writers"), func(ctx context.Context) error {
		if isFresh(ctx) {
			return nil // The readers were never blocked.
		}
		return distlock.Do(ctx, distlock.Writer(locks.NewRWLock("catalog")), refresh)
	})
}

// PassOn moves a hold as if to another process.
func PassOn(ctx context.Context, locks distlock.Provider, h distlock.Handle, encode Work) error {
	text, err := distlock.Export(ctx, h) // Send the text to the worker, and keep it secret.
	if err != nil {
		return err
	}

	// In the worker:
	h, err = distlock.Import(ctx, locks.NewLock("video:9"), text)
	if err != nil {
		return err
	}
	return distlock.Hold(ctx, h, encode)
}

// Drain works until SIGTERM, and finishes the task that it has begun.
func Drain(ctx context.Context, locks distlock.Provider, encodeNextVideo Work) error {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	encoders := locks.NewSemaphore("encoders", 4)
	for {
		h, err := encoders.Acquire(ctx) // SIGTERM ends the wait,
		if errors.Is(err, context.Canceled) {
			return nil
		}
		if err != nil {
			return err
		}
		// but not the work. A lost permit still cancels the work.
		if err := distlock.Hold(context.WithoutCancel(ctx), h, encodeNextVideo); err != nil {
			log.Print(err)
		}
	}
}

// PassHoldToHelper lets a helper share a hold that came from Acquire.
func PassHoldToHelper(ctx context.Context, customer distlock.Lock, h distlock.Handle, payBack Work) error {
	held, cancel := distlock.WithHandle(ctx, h)
	defer cancel()
	return distlock.Do(held, distlock.Reentrant(customer), payBack)
}

// FinishAfterALoss does not stop its work when the lock is lost.
func FinishAfterALoss(ctx context.Context, lock distlock.Lock, refresh Work) error {
	return distlock.Do(ctx, lock, func(context.Context) error {
		return refresh(ctx) // This is the outer context, which a lost lock does not cancel.
	})
}

// AwaitImport returns once no import holds the write lock.
func AwaitImport(ctx context.Context, locks distlock.Provider) error {
	reader := distlock.Reader(locks.NewRWLock("import"))
	return distlock.Do(ctx, reader, func(context.Context) error { return nil })
}
