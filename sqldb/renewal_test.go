package sqldb

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A renewalSpy is a store that passes on the context of its first renewal.
type renewalSpy struct {
	record.Store
	found chan context.Context
}

func (s renewalSpy) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if record.IsRenewal(ctx) {
		s.found <- context.WithoutCancel(ctx)
	}
	return s.Store.Swap(ctx, key, old, next)
}

// renewalContext returns a context for which record.IsRenewal reports true. Only a provider can make one.
func renewalContext(t *testing.T) context.Context {
	t.Helper()
	spy := renewalSpy{Store: new(recordtest.Memory), found: make(chan context.Context, 1)}
	p, err := record.New(spy, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	h, err := p.NewLock("a").Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer runtime.KeepAlive(h) // The garbage collector would release the lock before its first renewal.
	return <-spy.found
}

// A replyOrder sends requests in the background, and notes the order of their replies.
type replyOrder struct {
	store   *Store
	senders sync.WaitGroup
	mu      sync.Mutex
	names   []string
}

// send sends requests with these names, each after the reply to the previous one. It returns when the first one waits for its
// connection or its reply.
func (o *replyOrder) send(ctx context.Context, names ...string) {
	o.senders.Go(func() {
		for _, name := range names {
			if err := execWithin(ctx, o.store, time.Minute); err != nil {
				name = err.Error()
			}
			o.mu.Lock()
			o.names = append(o.names, name)
			o.mu.Unlock()
		}
	})
	synctest.Wait()
}

func (o *replyOrder) want(t *testing.T, names ...string) {
	t.Helper()
	o.senders.Wait()
	if !slices.Equal(o.names, names) {
		t.Errorf("the replies came in the order %q, want %q", o.names, names)
	}
}

// A renewal overtakes the requests that wait for a connection, because a late renewal loses the lock. Whatever the limit of
// connections is, all requests here must take turns on one, because further logins are too slow.
func TestRenewalsGoFirst(t *testing.T) {
	forEachConnLimit(t, []int{providerOwnsPool, noLimit, 1, 2}, func(t *testing.T, limit int) {
		renewal := renewalContext(t)
		server := &fakeServer{reply: 100 * time.Millisecond}
		s, _ := openStore(t, server, limit)
		reserveConnForRenewals(t, s)
		openConnection(t, s)
		server.login = 20 * time.Second // No further connection arrives in time.

		order := replyOrder{store: s}
		order.send(t.Context(), "first") // It has the connection, and the others wait.
		order.send(t.Context(), "second")
		order.send(t.Context(), "third")
		order.send(renewal, "renewal")
		order.want(t, "first", "renewal", "second", "third")
	})
}

// A renewal reads its row and then writes it. On a slow server, a second attempt of the renewal begins during the read. That attempt
// must not take the only connection between the read and the write, or the renewal would start again and come too late.
func TestARenewalKeepsItsConnectionForItsWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		renewal := renewalContext(t)
		// A waiting renewal begins a login of its own once the pool has had no reply for overdueAfter (1 s). The read takes
		// well over that time, so the second attempt is logging in when the read ends.
		server := &fakeServer{reply: 2*overdueAfter + 100*time.Millisecond}
		s, _ := openStore(t, server, providerOwnsPool)
		reserveConnForRenewals(t, s)
		openConnection(t, s)
		server.login = 20 * time.Second // No further connection arrives in time.

		order := replyOrder{store: s}
		order.send(renewal, "read", "write") // The write is sent when the read has its reply.
		order.send(renewal, "second attempt")
		order.want(t, "read", "write", "second attempt")
	})
}
