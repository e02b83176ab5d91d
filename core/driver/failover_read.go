package driver

import (
	"context"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/internal/lease"
)

// A trust is what one successful check allows.
type trust struct {
	began   time.Time      // of the check
	stale   lease.Deadline // from then on, an acquire waits for another check
	expires lease.Deadline // the epoch ends then
}

// A reading is the result of one call of Primary.Read.
type reading struct {
	seen  Sighting
	trust *trust
	err   error
}

// read reads the server's identity and marker over a new connection. All holds end if no read succeeds in time,
// so one connection that hangs must not decide: after half of the timeout a second read begins beside the first
// (a hedged request).
func (f *Failover) read(ctx context.Context) reading {
	var reads sync.WaitGroup
	defer reads.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan reading, 2)
	reads.Go(func() { results <- f.readOnce(ctx) })
	select {
	case r := <-results:
		return r
	case <-time.After(checkTimeout / 2):
		reads.Go(func() {
			// An error of the second read is dropped, because the first may only be slow and still succeed.
			if r := f.readOnce(ctx); r.err == nil {
				results <- r
			}
		})
		return <-results
	}
}

func (f *Failover) readOnce(ctx context.Context) (r reading) {
	began := f.engine.clock.Now()
	at := f.engine.clock.At(began)
	r.trust = &trust{began: began, stale: at.After(freshFor), expires: at.After(trustFor)}
	r.err = withCheckTimeout(ctx, func(ctx context.Context) (err error) {
		r.seen, err = f.primary.Read(ctx)
		return err
	})
	return r
}
