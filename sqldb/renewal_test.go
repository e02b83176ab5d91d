package sqldb

import (
	"context"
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
	if _, err := p.NewLock("a").Acquire(t.Context()); err != nil {
		t.Fatal(err)
	}
	return <-spy.found
}

// A replyOrder sends requests in the background, and notes the order of their replies.
type replyOrder struct {
	store   *Store
	senders sync.WaitGroup
	mu      sync.Mutex
	names   []string
}

// send sends the named requests one after another. It returns when the first has begun.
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

// The pool has one connection, and further logins take longer than all requests.
func TestRenewalsGoFirst(t *testing.T) {
	onPools(t, map[string]int{"Open": ownPool, "no limit": 0, "limit 1": 1, "limit 2": 2}, func(t *testing.T, limit int) {
		renewal := renewalContext(t)
		server := &fakeServer{reply: 100 * time.Millisecond}
		s, _ := openStore(t, server, limit)
		hold(t, s)
		wantReplies(t, s, 1)
		server.login = 20 * time.Second

		order := replyOrder{store: s}
		order.send(t.Context(), "first")
		order.send(t.Context(), "second")
		order.send(t.Context(), "third")
		order.send(renewal, "renewal")
		order.want(t, "first", "renewal", "second", "third")
	})
}

// On a slow server, a renewal's second attempt begins to log in while the first one reads.
func TestARenewalKeepsItsConnectionForItsWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		renewal := renewalContext(t)
		server := &fakeServer{reply: 2100 * time.Millisecond}
		s, _ := openStore(t, server, ownPool)
		hold(t, s)
		wantReplies(t, s, 1)
		server.login = 20 * time.Second

		order := replyOrder{store: s}
		order.send(renewal, "read", "write")
		order.send(renewal, "second attempt")
		order.want(t, "read", "write", "second attempt")
	})
}
