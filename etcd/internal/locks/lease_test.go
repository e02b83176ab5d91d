package locks

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// Another call keeps renewIfOlder waiting. Meanwhile a late reply makes the lease just young enough.
func TestTheAgeOfALeaseCountsAfterTheWait(t *testing.T) {
	const maxAge = 5 * time.Second
	errRenewed := errors.New("a renewal was attempted")
	for furtherWait, want := range map[time.Duration]error{0: nil, time.Second: errRenewed} {
		synctest.Test(t, func(t *testing.T) {
			l := &lease{m: new(Manager), current: &grant{renewed: time.Now().Add(-2 * maxAge)}, catchingUp: make(contextMutex, 1)}
			l.ctx, l.end = context.WithCancelCause(t.Context())
			l.end(errRenewed) // A renewal returns this cause, and needs no server.
			l.catchingUp <- struct{}{}
			result := make(chan error)
			go func() { result <- l.renewIfOlder(t.Context(), maxAge) }()
			synctest.Wait()
			l.current.renewed = time.Now().Add(-maxAge)
			time.Sleep(furtherWait)
			<-l.catchingUp
			if err := <-result; !errors.Is(err, want) {
				t.Errorf("after a further wait of %v: got %v, want %v", furtherWait, err, want)
			}
		})
	}
}
