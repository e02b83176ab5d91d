package guide

import (
	"context"
	"errors"
	"log"
	"net/http"
	"time"

	"github.com/distlock/distlock-go/distlock"
)

// WaitBriefly waits for a lock for a limited time.
func WaitBriefly(ctx context.Context, locks distlock.Provider, pay Work) error {
	lock := distlock.Within(locks.NewLock("invoice:42"), 5*time.Second)
	return distlock.Do(ctx, lock, pay) // The payment itself may take longer than 5 s.
}

// SkipIfBusy skips work that another process is doing.
func SkipIfBusy(ctx context.Context, locks distlock.Provider, cleanUp Work) error {
	ran, err := distlock.TryDo(ctx, locks.NewLock("cleanup"), cleanUp)
	if err == nil && !ran {
		log.Print("another replica is cleaning up")
	}
	return err
}

// PayHandler serves payments, one at a time for each invoice.
func PayHandler(locks distlock.Provider, pay func(ctx context.Context, invoice string) error) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /invoices/{id}/pay", func(w http.ResponseWriter, r *http.Request) {
		id := r.PathValue("id")
		h, err := distlock.Within(locks.NewLock("invoice:"+id), 5*time.Second).Acquire(r.Context())
		if errors.Is(err, distlock.ErrNotAcquired) {
			http.Error(w, "the invoice is being paid", http.StatusConflict)
			return
		}
		if errors.Is(err, distlock.ErrInvalid) {
			http.Error(w, "the invoice's ID is not valid", http.StatusBadRequest)
			return
		}
		if err != nil {
			log.Print(err)
			http.Error(w, "try again later", http.StatusServiceUnavailable)
			return
		}
		err = distlock.Hold(r.Context(), h, func(ctx context.Context) error { return pay(ctx, id) })
		if err != nil { // The payment has failed, or the lock was lost while it ran.
			log.Print(err)
			http.Error(w, "the payment may not be complete", http.StatusInternalServerError)
		}
	})
	return mux
}

// Rebuild holds a lock by its handle.
func Rebuild(ctx context.Context, locks distlock.Provider, work Work) error {
	h, err := locks.NewLock("search-index").Acquire(ctx)
	if err != nil {
		return err
	}
	defer h.Release(ctx) //nolint:errcheck // It works even if ctx has ended, and h.Err reports a loss.

	ctx, cancel := distlock.WithHandle(ctx, h) // This context ends if the lock is lost.
	defer cancel()
	return errors.Join(work(ctx), h.Err()) // h.Err is nil while the lock is held.
}

// Transfer holds two locks at once.
func Transfer(ctx context.Context, locks distlock.Provider, from, to string, moveMoney Work) error {
	both, err := distlock.AcquireAll(ctx, locks.NewLock("account:"+from), locks.NewLock("account:"+to))
	if err != nil {
		return err
	}
	return distlock.Hold(ctx, both, moveMoney)
}

// CallPartner is one of at most three concurrent calls.
func CallPartner(ctx context.Context, locks distlock.Provider, callPartner Work) error {
	return distlock.Do(ctx, locks.NewSemaphore("partner-api", 3), callPartner)
}

// ReadThenWrite uses both sides of a reader-writer lock.
func ReadThenWrite(ctx context.Context, locks distlock.Provider, exportPrices, importPrices Work) error {
	catalog := locks.NewRWLock("catalog")
	if err := distlock.Do(ctx, distlock.Reader(catalog), exportPrices); err != nil { // beside other readers
		return err
	}
	return distlock.Do(ctx, distlock.Writer(catalog), importPrices) // alone
}

// MailOnceAMinute sends a mail unless one was sent in the last minute.
func MailOnceAMinute(ctx context.Context, locks distlock.Provider, sendMail Work) error {
	err := distlock.HoldFor(ctx, locks.NewLock("alert-mail"), time.Minute)
	if errors.Is(err, distlock.ErrNotAcquired) {
		return nil // A mail was sent less than a minute ago.
	}
	if err != nil {
		return err
	}
	return sendMail(ctx)
}

// ImportWithTerms gives one lock its own lease and a longest hold.
func ImportWithTerms(ctx context.Context, locks distlock.Provider, importPrices Work) error {
	lock := distlock.WithTerms(locks.NewLock("import"), distlock.Terms{Lease: time.Minute, MaxHold: time.Hour})
	return distlock.Do(ctx, lock, importPrices) // After an hour the lock is lost.
}

// TakeTwoPermits takes two permits in one step.
func TakeTwoPermits(ctx context.Context, locks distlock.Provider, train Work) error {
	gpus := locks.NewSemaphore("gpus", 8)
	return distlock.Do(ctx, distlock.Permits(gpus, 2), train) // This work needs two of the eight GPUs.
}

// ResumeExport continues where the previous holder has stopped.
func ResumeExport(ctx context.Context, locks distlock.Provider, exportAfter func(ctx context.Context, id string) (string, error)) error {
	lock := locks.NewLock("export")
	return distlock.Do(ctx, lock, func(ctx context.Context) error {
		checkpoint, err := distlock.ReadValue(ctx, lock) // Its Text is empty at the first run.
		if err != nil {
			return err
		}
		lastID, err := exportAfter(ctx, checkpoint.Text)
		if err != nil {
			return err
		}
		return distlock.WriteValue(ctx, distlock.HandleOf(ctx, lock), lastID)
	})
}

// ShowHolders logs who holds the locks of invoices.
func ShowHolders(ctx context.Context, locks distlock.Provider) error {
	inUse, err := distlock.List(ctx, locks, "invoice:")
	if err != nil {
		return err
	}
	for _, lock := range inUse {
		for _, holder := range lock.Holders {
			log.Print(lock.Name, " is held by ", holder.Owner)
		}
	}
	return nil
}

// OpenWithOwner opens a provider that has a label of its own.
func OpenWithOwner(ctx context.Context) (distlock.Provider, error) {
	owner := distlock.ThisProcess()
	owner.Program = "billing-worker"
	return distlock.OpenWith(ctx, "redis://cache/", &distlock.Options{Owner: owner})
}

// SyncOrReport tells a lost lock from a busy one.
func SyncOrReport(ctx context.Context, lock distlock.Lock, work Work) {
	err := distlock.Do(ctx, distlock.Within(lock, time.Minute), work)
	switch {
	case errors.Is(err, distlock.ErrLost):
		log.Print("another process may have worked at the same time: ", err)
	case errors.Is(err, distlock.ErrNotAcquired):
		log.Print("the lock was busy for a minute")
	case err != nil:
		log.Print(err)
	}
}

// LogToken gets the handle inside Do.
func LogToken(ctx context.Context, lock distlock.Lock) error {
	return distlock.Do(ctx, lock, func(ctx context.Context) error {
		h := distlock.HandleOf(ctx, lock)
		log.Print("holding the lock with the fencing token ", h.Token())
		return nil
	})
}
