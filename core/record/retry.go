package record

import (
	"context"
	"errors"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// Retry repeats a call that may safely run twice, such as a read, in place of the retries that a [Metered] store turns
// off in its client. It makes up to five attempts in two seconds while the store is not ready, and two if the store is
// unreachable. An attempt that ends in [ErrLoggingIn] does not count. Retry returns the last result, also if ctx ends.
func Retry(ctx context.Context, call func() error) error {
	attemptsLeft := map[core.ErrorClass]int{core.NotReady: 5, core.Unreachable: 2}
	pause := 125 * time.Millisecond
	for {
		err := call()
		if !errors.Is(err, ErrLoggingIn) {
			class := core.Explain(err).Class
			attemptsLeft[class]--
			if attemptsLeft[class] <= 0 { // A success, or an error of another class, ends here at once.
				return err
			}
		}
		if driver.Sleep(ctx, pause) != nil {
			return err
		}
		pause = min(2*pause, time.Second)
	}
}

// retry is [Retry] on a metered store, whose service expects clients to repeat requests. On others it calls once.
func (m metering) retry(ctx context.Context, call func() error) error {
	if !m.enabled {
		return call()
	}
	return Retry(ctx, call)
}

// readWithRetries is read for an operator's command, which no engine repeats.
func (p *backend) readWithRetries(ctx context.Context, key string) (r Record, err error) {
	err = p.metering.retry(ctx, func() error {
		r, err = p.read(ctx, key)
		return err
	})
	return r, err
}
