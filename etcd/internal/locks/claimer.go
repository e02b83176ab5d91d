package locks

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/etcd/internal/conn"
)

// errRetry ends an attempt whose lease or key is gone. The next attempt gets new ones.
var errRetry = errors.New("etcd has revoked the lease or deleted the key of the attempt")

// A Claimer takes one object in one mode.
type Claimer struct {
	m        *Manager
	kind     core.Kind
	name     string
	prefix   string
	shared   bool
	limit    int
	duration time.Duration
	limits   *driver.Limits
	ownLease bool // each claim has a lease of its own; see ForFixedTime
}

// Claimer returns a claimer. shared is for readers, and limit for semaphores.
func (m *Manager) Claimer(kind core.Kind, name string, shared bool, limit int) *Claimer {
	return &Claimer{
		m: m, kind: kind, name: name, prefix: m.cfg.Keys.prefix(kind, name),
		shared: shared, limit: limit, duration: m.cfg.Lease, limits: new(driver.Limits),
	}
}

// Gate implements driver.Gated.
func (c *Claimer) Gate() driver.Claimer { return c.m.Claimer(kindGate, c.name, false, 0) }

// WithLease implements driver.Termed.
func (c *Claimer) WithLease(duration time.Duration) (driver.Claimer, error) {
	with := *c
	with.duration = duration
	return &with, LeaseOption(nil).Check(duration)
}

// Claim implements driver.Claimer. It adds a key only to a queue that is empty or has just been
// seen to admit it, so that a refused attempt does not keep others out.
func (c *Claimer) Claim(ctx context.Context) (driver.Claim, error) {
	return c.attempt(ctx, c.m.ids.get, func(cl *claim) error {
		q, err := cl.enqueue(ctx, true)
		if err == nil && cl.created == 0 && q.holders() == len(q.queue) && q.admits(c.info()) {
			q, err = cl.enqueue(ctx, false)
		}
		if err != nil || cl.token != 0 {
			return err
		}
		if cl.created == 0 && !cl.resent {
			cl.detach(core.ErrReleased)
			c.m.ids.put(cl.id)
		} else { // Another attempt came in between.
			cl.abandon(ctx)
		}
		return q.heldError(c.kind)
	})
}

// Wait implements driver.Queuer. The attempt keeps its place through an outage that is shorter
// than its lease.
func (c *Claimer) Wait(ctx context.Context, busy func(error)) (driver.Claim, error) {
	if c.duration > driver.MaxWaitLease {
		return c.waitOnShortLease(ctx, busy)
	}
	return c.attempt(ctx, c.m.ids.get, func(cl *claim) error {
		q, err := cl.enqueue(ctx, false)
		if err != nil || cl.token != 0 {
			return err
		}
		if err = c.m.awaitGrant(ctx, cl, q, busy); err != nil {
			c.m.Engine.GiveBack(cl.Release)
		}
		return err
	})
}

// waitOnShortLease is Wait for a lease above driver.MaxWaitLease. The attempt waits on a lease of that length, and after the
// grant it exports its key and imports it onto the long lease. So the proof is that of [Claimer.Import]: the key keeps
// its place, and no late write of the waiter can move it back. If the import fails, the key is deleted from either lease.
func (c *Claimer) waitOnShortLease(ctx context.Context, busy func(error)) (driver.Claim, error) {
	free, held := c.Claim(ctx)
	if !errors.Is(held, core.ErrNotAcquired) {
		return free, held
	}
	c.m.Engine.Replied()
	short := *c
	short.duration = driver.MaxWaitLease
	short.ownLease = false
	granted, err := short.Wait(ctx, busy)
	if err != nil {
		return nil, err
	}
	waiter := granted.(*claim)
	holder, err := c.Import(ctx, waiter.Export())
	if err == nil {
		waiter.detach(core.ErrReleased)
		return holder, nil
	}
	c.m.Engine.GiveBack(waiter.Release)
	if errors.Is(err, core.ErrLost) {
		return nil, conn.Transient(errRetry)
	}
	return nil, err
}

// attempt calls take with a new claim, whose key ends in nextID(). take must either set the token, or
// release the claim and return an error. After errRetry, attempt starts again, at most twice.
func (c *Claimer) attempt(ctx context.Context, nextID func() keyID, take func(*claim) error) (driver.Claim, error) {
	err := c.m.cfg.Keys.check(c.kind, c.name)
	if err != nil {
		return nil, err
	}
	for range 3 {
		id := nextID()
		cl := &claim{Claimer: c, id: id, key: c.prefix + id.text}
		if err = c.m.attach(ctx, cl, c.duration); err == nil {
			err = take(cl)
		}
		if err == nil {
			err = cl.catchUp(ctx)
		}
		if err == nil {
			cl.checkCompaction()
			return cl, nil
		}
		if !errors.Is(err, errRetry) {
			return nil, err
		}
	}
	return nil, conn.Transient(err)
}

func (c *Claimer) info() *attemptInfo {
	return &attemptInfo{Owner: c.m.cfg.Owner, Since: time.Now(), Shared: c.shared, Limit: c.limit}
}

// enqueue writes the claim's key, unless onlyIfEmpty is set and the queue is not empty. If the
// claim holds, it sets the token. Otherwise it returns the queue. A repeated request finds the key
// and leaves it as it is.
func (c *claim) enqueue(ctx context.Context, onlyIfEmpty bool) (snapshot, error) {
	put := func(info *attemptInfo) []clientv3.Op {
		return []clientv3.Op{clientv3.OpPut(c.key, info.encode(), clientv3.WithLease(c.grant.id))}
	}
	w := conn.Write{Key: c.key, Group: c.prefix}
	info := c.info()
	info.Reuse = c.id.reuse
	if !onlyIfEmpty {
		absent := clientv3.Compare(clientv3.CreateRevision(c.key), "=", 0)
		w.Else = append(w.Else, clientv3.OpTxn([]clientv3.Cmp{absent}, put(info), nil))
	}
	w.Else = append(w.Else, clientv3.OpGet(c.prefix, clientv3.WithPrefix()))
	info.Immediate = true
	w.If, w.Then = []clientv3.Cmp{clientv3.Compare(clientv3.CreateRevision(c.prefix), "=", 0).WithPrefix()}, put(info)

	result, err := c.put(ctx, w)
	if err != nil {
		return snapshot{}, err
	}
	if result.Succeeded {
		c.setStored(c.written(string(w.Then[0].ValueBytes()), result.Revision, result.Revision), result)
		c.token = uint64(result.Revision)
		return snapshot{}, nil
	}
	q := newQueue(c.prefix, result.Responses[len(w.Else)-1].GetResponseRange().Kvs)
	var stored *mvccpb.KeyValue
	if i := q.index(c.key); i >= 0 {
		if q[i].info().Reuse != c.id.reuse { // The key is from a repeated put of an earlier attempt.
			c.m.Engine.GiveBack(c.Release)
			return snapshot{}, errRetry
		}
		if stored = q[i].KeyValue; i < q.holders() {
			c.token = q[i].token(c.kind, result.Revision)
		}
	}
	c.setStored(stored, result)
	if c.kind == core.KindSemaphore {
		if i := slices.IndexFunc(q, func(e *entry) bool { return e.info().Limit != c.limit }); i >= 0 {
			c.limits.Compare(ctx, c.m.Engine, c.name, c.token, c.limit, q[i].info().Limit)
		}
	}
	return snapshot{q, result.Revision}, nil
}
