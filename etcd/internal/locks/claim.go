package locks

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/etcd/internal/conn"
)

// A claim is one attempt and its key, from before the key is written until it is deleted.
type claim struct {
	*Claimer
	id    keyID
	key   string
	lease *lease
	ctx   context.Context // ends when the claim is lost or released
	end   context.CancelCauseFunc

	token        uint64
	deleteOnlyIf []clientv3.Cmp // set while the key may belong to another process
	valueWrites  uint64
	stopWatch    atomic.Pointer[func() bool] // saves a release the goroutine of [claim.Watch]

	// Written under Manager.mu.
	created       int64            // the create revision of the key; 0 until that is known
	stored        *mvccpb.KeyValue // the key as it was last seen; nil until then
	grant         *grant           // that the key was last seen on; it changes only once stored is set
	missing       bool             // the last renewal did not list the key, and no read has found it since
	exportedUntil time.Time        // zero unless the hold was exported

	// missedRenewal is closed by the renewal that [claim.catchUp] could not wait for. It is nil if there was none, and
	// once [Manager.RenewEach] has taken it. It is guarded by Manager.mu.
	missedRenewal <-chan struct{}

	// resent is set if a copy of the put may still arrive. That copy could create the key again
	// after a Break, so the key's existence does not prove that the claim is valid.
	resent bool
}

// put executes a write that may attach the claim's key to its lease. After an error the claim is
// released, in the background if the write may have arrived. A write that arrives even later
// leaves an orphan; see [lease.finishRenewal].
func (c *claim) put(ctx context.Context, w conn.Write) (conn.Result, error) {
	result, err := c.m.batcher.Do(ctx, w)
	switch {
	case errors.Is(err, rpctypes.ErrLeaseNotFound):
		_ = c.lease.renewUnlessSince(ctx, time.Now()) // A renewal ends a lease that is gone.
		err = errRetry
	case err == nil && c.lease.history.Context().Err() != nil: // The reply may be from the next history.
		c.abandon(ctx)
		return result, errRetry
	}
	switch {
	case err == nil:
	case result.Attempts > 0:
		c.m.Engine.GiveBack(c.Release)
	default:
		c.detach(core.ErrReleased)
	}
	return result, err
}

// abandon releases a claim that has not become a hold, in the background if that fails.
func (c *claim) abandon(ctx context.Context) {
	if c.Release(ctx) != nil {
		c.m.Engine.GiveBack(c.Release)
	}
}

// written describes the key that a put of the claim has written.
func (c *claim) written(value string, created, modified int64) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{Value: []byte(value), Lease: int64(c.grant.id), CreateRevision: created, ModRevision: modified}
}

// setStored records the result of a put. kv is nil if the key has not been written.
func (c *claim) setStored(kv *mvccpb.KeyValue, result conn.Result) {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	c.stored = kv
	c.created = 0
	if kv != nil {
		c.created = kv.CreateRevision
	}
	c.resent = c.resent || result.Attempts > 1
	if c.grant != c.lease.current {
		driver.Signal(c.lease.untidy)
	}
}

// entry returns the key as it was last seen.
func (c *claim) entry() *entry {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	return &entry{KeyValue: c.stored}
}

// update records a read of the claim's key, which may have moved to another lease. If the key is gone or
// was replaced, update ends the claim and returns false.
func (c *claim) update(read []*mvccpb.KeyValue) bool {
	known := c.entry()
	if len(read) == 0 || read[0].CreateRevision != c.created || read[0].Lease == 0 ||
		read[0].ModRevision > known.ModRevision && string(read[0].Value) != known.moved() {
		c.detach(errKeyDeleted)
		return false
	}
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	if c.missing = false; read[0].ModRevision > c.stored.ModRevision {
		c.stored = read[0]
	}
	if c.stored.Lease == int64(c.lease.current.id) {
		c.grant = c.lease.current
	}
	return true
}

// updateAfterConflict is [claim.update] for the read of a transaction that did not find the key at the expected
// modification revision. An earlier version of the key has come back by a restore, and ends the claim.
func (c *claim) updateAfterConflict(expected int64, read []*mvccpb.KeyValue) bool {
	if len(read) > 0 && read[0].ModRevision < expected {
		read = nil
	}
	return c.update(read)
}

// detach ends the claim. If its key still exists, that is now an orphan.
func (c *claim) detach(cause error) {
	c.end(cause)
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	delete(c.lease.claims, c)
	c.lease.lastUsed = time.Now()
	if c.ownLease {
		c.lease.end(nil)
	}
}

// catchUp renews a claim that was granted with less than half of its lease left, as after an outage.
// If the claim has ended instead, it releases the claim and returns a transient error, after which a wait goes on.
// If ctx ends before the renewal, the caller gets the hold with the rest of its lease; see [Manager.RenewEach].
func (c *claim) catchUp(ctx context.Context) error {
	if c.leaseAge() <= c.duration/2 {
		return nil
	}
	_ = c.lease.renewIfOlder(ctx, c.duration/2) // Only the outcome for this claim counts.
	_ = c.lease.move(ctx, anyClaim)
	if c.ctx.Err() == nil && c.leaseAge() < c.duration {
		c.noteMissedRenewal()
		return nil
	}
	c.m.Engine.GiveBack(c.Release)
	return conn.Transient(errors.New("the lease could not be renewed in time for the grant"))
}

// noteMissedRenewal sets missedRenewal if less than half of the lease is left.
func (c *claim) noteMissedRenewal() {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	if age(c.grant.renewed) > c.duration/2 {
		c.missedRenewal = c.grant.nextRenewal
	}
}

// takeMissedRenewal returns missedRenewal, and clears it.
func (c *claim) takeMissedRenewal() <-chan struct{} {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	missed := c.missedRenewal
	c.missedRenewal = nil
	return missed
}

// awaitRenewal returns from when the claim's lease counts, once renewal is closed. It reports false if ctx ends
// first, if the claim has ended, or if a renewal has found its key missing.
func (c *claim) awaitRenewal(ctx context.Context, renewal <-chan struct{}) (from time.Time, renewed bool) {
	select {
	case <-renewal:
	case <-ctx.Done():
		return time.Time{}, false
	}
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	return c.grant.renewed, c.ctx.Err() == nil && !c.missing
}

func (c *claim) leaseAge() time.Duration {
	from, _ := c.Lease()
	return age(from)
}

// isHeld reports whether the claim has become a hold.
func (c *claim) isHeld() bool { return c.stopWatch.Load() != nil }

// Token implements driver.Claim.
func (c *claim) Token() uint64 { return c.token }

// Lease implements driver.Leased. The key was attached to a live lease, which cannot expire before
// one duration after its last renewal was sent.
func (c *claim) Lease() (from time.Time, duration time.Duration) {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	return c.grant.renewed, c.duration
}

// Watch implements driver.Watched.
func (c *claim) Watch(lost func(cause error)) {
	stop := context.AfterFunc(c.ctx, func() {
		if cause := context.Cause(c.ctx); errors.Is(cause, core.ErrLost) {
			lost(cause)
		}
	})
	c.stopWatch.Store(&stop)
}

// Release implements driver.Claim. A late or repeated deletion does no harm: either it names the
// key's create revision, or no later attempt has this key. The import of an exported hold has the same key,
// but an exported hold is released only after its one import has failed.
func (c *claim) Release(ctx context.Context) error {
	if stop := c.stopWatch.Load(); stop != nil {
		(*stop)()
	}
	conditions := c.deleteOnlyIf
	reusable := conditions == nil && c.created != 0 && !c.resent
	if reusable {
		conditions = []clientv3.Cmp{createdAt(c.key, c.created)}
	}
	result, err := c.m.batcher.Do(ctx, deletion(c.key, conditions...))
	c.detach(core.ErrReleased)
	switch {
	case errors.Is(err, core.ErrClosed): // No retry can reach etcd, so the key ends with its lease.
		return fmt.Errorf("%w: %w", core.ErrLost, err)
	case err != nil:
		return err
	case reusable && result.Succeeded: // The condition is true only once.
		c.m.ids.put(c.id)
	case result.Attempts > 1: // An earlier attempt may have deleted the key.
	case !result.Succeeded || result.Responses[0].GetResponseDeleteRange().Deleted == 0:
		return errKeyDeleted
	}
	return nil
}
