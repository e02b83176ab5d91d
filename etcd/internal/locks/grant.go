package locks

import (
	"cmp"
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/etcd/internal/conn"
)

// guardAfter is how long a grant goes without its own key, which saves a short-lived process the write.
const guardAfter = 100 * time.Millisecond

// A grant is one etcd lease. Its renewals count only within one Raft term.
//
// In every version of etcd, a leader that was paused may go on as if it still led. It then revokes the leases
// that have expired by its own count, although the next leader has renewed them, and the cluster obeys. So
// after an election the keys move to a new grant, of which the earlier leader knows nothing, and a claim is
// renewed only once its key has moved.
//
// Then no leader revokes a key before the deadline of its claim. A leader from before the grant's term does not
// have the grant. The leader of that term has confirmed every renewal that counted. A later leader starts the
// TTL anew when it takes over, which is after the last of those renewals was sent.
type grant struct {
	id        clientv3.LeaseID
	term      uint64 // that had begun before the grant was requested
	key       string // see [lease.guard]
	keepAlive *conn.KeepAlive
	retire    context.CancelFunc

	// Guarded by Manager.mu.
	renewed     time.Time     // before the last renewal that counted was sent
	nextRenewal chan struct{} // closed and replaced when renewed grows
}

// replace obtains a new grant in place of old, unless another call has done so. term must come from an
// earlier reply: the reply to the grant may name a later term than the one that has granted it.
//
// The old grant is not revoked, because exported holds stay on it. It expires, as does a grant whose reply is lost.
func (l *lease) replace(ctx context.Context, old *grant, term uint64) error {
	return l.replacing.do(ctx, func() error {
		m, sent := l.m, time.Now()
		if l.currentGrant() != old {
			return nil
		}
		reply, err := conn.Call(ctx, m.conn, func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) {
			return m.conn.Client.Grant(ctx, int64((l.duration+time.Second-1)/time.Second))
		})
		if err != nil {
			return err
		}
		inUse, retire := context.WithCancel(l.ctx)
		g := &grant{
			id: reply.ID, term: term, key: m.cfg.Keys.leaseKey(int64(reply.ID)),
			keepAlive: conn.NewKeepAlive(inUse, m.conn, reply.ID), retire: retire, renewed: sent, nextRenewal: make(chan struct{}),
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		if l.current = g; old != nil {
			old.retire()
			driver.Signal(l.untidy)
		}
		// A Mutex whose name is the namespace would wait for the guard. And Close may be waiting for the background work.
		if !m.cfg.Keys.Raw && inUse.Err() == nil {
			m.background.Go(func() { l.guard(inUse, g) })
		}
		return nil
	})
}

// move moves the keys of the selected claims to the current grant. A key keeps its create revision, and so
// its place in the queue.
//
// A move names the key's modification revision, so a late or repeated one does nothing. If its reply is lost,
// the claim still counts on the old grant, which ends first. The next move or read finds the key where it is.
func (l *lease) move(ctx context.Context, selected func(*claim) bool) error {
	pending := func() []*claim {
		return l.storedClaims(func(c *claim) bool { return c.grant != l.current && c.exportedUntil.IsZero() && selected(c) })
	}
	if pending() == nil {
		return nil
	}
	return l.moving.do(ctx, func() (err error) {
		for claims := pending(); claims != nil && err == nil; claims = pending() {
			err = l.moveOnce(ctx, claims)
		}
		return err
	})
}

func (l *lease) moveOnce(ctx context.Context, claims []*claim) error {
	to := l.currentGrant().id
	moves, values, revisions := make([]clientv3.Op, len(claims)), make([]string, len(claims)), make([]int64, len(claims))
	for i, c := range claims {
		e := c.entry()
		values[i], revisions[i] = e.moved(), e.ModRevision
		moves[i] = clientv3.OpTxn([]clientv3.Cmp{unchanged(c.key, e.ModRevision)},
			[]clientv3.Op{clientv3.OpPut(c.key, values[i], clientv3.WithLease(to))}, []clientv3.Op{clientv3.OpGet(c.key)})
	}
	errs := make([]error, len(claims))
	l.m.conn.Each(ctx, moves, func(i int, move conn.Outcome) {
		switch c, txn := claims[i], move.Response.GetResponseTxn(); {
		case move.Err != nil:
			errs[i] = move.Err
		case txn.Succeeded:
			c.update([]*mvccpb.KeyValue{{Value: []byte(values[i]), Lease: int64(to), CreateRevision: c.created, ModRevision: move.Revision}})
		default:
			c.updateAfterConflict(revisions[i], txn.Responses[0].GetResponseRange().Kvs)
		}
	})
	return cmp.Or(errs...)
}

// guard puts a key on a grant and watches it, so that the process learns at once if somebody revokes the
// grant. It returns when ctx ends, or if the user may not write the key.
func (l *lease) guard(ctx context.Context, g *grant) {
	c := l.m.conn
	put := func() (*clientv3.PutResponse, error) {
		return conn.Call(ctx, c, func(ctx context.Context) (*clientv3.PutResponse, error) {
			return c.Client.Put(ctx, g.key, "", clientv3.WithLease(g.id))
		})
	}
	backoff := driver.Backoff{Min: guardAfter, Max: l.duration / 3}
	for pause := guardAfter; driver.Sleep(ctx, pause) == nil; pause = backoff.Next() {
		started := time.Now()
		reply, err := put()
		gone := errors.Is(err, rpctypes.ErrLeaseNotFound)
		if err == nil {
			stream := conn.NewStream(c, l.history)
			watching, stop := context.WithCancel(ctx)
			stream.Deletions(watching, g.key, func(events []*clientv3.Event) {
				if gone = gone || events != nil; gone {
					stop()
				}
			}, clientv3.WithRev(reply.Header.Revision+1))
			stop()
			stream.Close()
			// The gRPC proxy keeps a renewal waiting until it sends its own. A refused put alone would prove
			// nothing, because it may come from another cluster.
			if gone {
				if _, err := put(); errors.Is(err, rpctypes.ErrLeaseNotFound) {
					_ = l.endWith(g)
				}
			}
		}
		switch {
		case gone:
			_ = l.renewUnlessSince(ctx, time.Now()) // A renewal ends the lease, or the claims whose keys were deleted too.
		case driver.IsPermanent(err):
			return
		}
		if time.Since(started) > backoff.Max {
			backoff.Reset()
		}
	}
}
