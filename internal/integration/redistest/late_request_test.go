//go:build unix

package redistest

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
)

// A proxy resets the connection of an acquire, and delivers the request after the retry has had its result. That
// request must not block the object for a lease, and its cleanup must not end a hold.
func TestARequestThatArrivesAfterItsRetry(t *testing.T) {
	t.Parallel()
	const timeLimit = 2100 * time.Millisecond // of a first request, with the margin
	objects := map[string]func(core.Provider) core.Lock{
		"lock":      func(p core.Provider) core.Lock { return p.NewLock("a") },
		"writer":    func(p core.Provider) core.Lock { return core.Writer(p.NewRWLock("a")) },
		"semaphore": func(p core.Provider) core.Lock { return p.NewSemaphore("a", 1) },
	}
	// Each attempt returns the hold that it has left, or nil.
	attempts := map[string]func(t *testing.T, own, other core.Lock) core.Handle{
		"held": func(t *testing.T, own, _ core.Lock) core.Handle { return acquire(t, own) },
		"released": func(t *testing.T, own, _ core.Lock) core.Handle {
			release(t, acquire(t, own))
			return nil
		},
		"refused": func(t *testing.T, own, other core.Lock) core.Handle {
			defer release(t, acquire(t, other))
			_, err := own.TryAcquire(t.Context())
			require.ErrorIs(t, err, core.ErrNotAcquired)
			return nil
		},
		"cancelled": func(t *testing.T, own, other core.Lock) core.Handle {
			defer release(t, acquire(t, other))
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(100*time.Millisecond, cancel)
			_, err := own.Acquire(ctx)
			require.ErrorIs(t, err, context.Canceled)
			return nil
		},
	}
	for kind, object := range objects {
		for name, attempt := range attempts {
			t.Run(kind+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := simulate()
					p, way := s.process(t, nil)
					q, _ := s.process(t, nil)
					own, other := object(p), object(q)
					release(t, acquire(t, own)) // The server loads the scripts.
					var arrive func()
					way.plan(func(do func()) error { arrive = do; return io.EOF })
					h := attempt(t, own, other)
					time.Sleep(100 * time.Millisecond)
					arrive()
					_, err := other.TryAcquire(t.Context())
					require.ErrorIs(t, err, core.ErrNotAcquired, "the late request was not executed")

					time.Sleep(timeLimit)
					if h != nil {
						release(t, h) // It fails if the server no longer has the hold.
					}
					h, err = other.TryAcquire(t.Context())
					require.NoError(t, err)
					release(t, h)
				})
			})
		}
	}
}
