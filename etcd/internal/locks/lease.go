package locks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/etcd/internal/conn"
)

// leaseIdleTimeout is how long a lease without claims is kept for the next attempt.
const leaseIdleTimeout = time.Minute

var (
	errLeaseEnded = fmt.Errorf("%w: its etcd lease has expired or was revoked", core.ErrLost)
	errKeyDeleted = fmt.Errorf("%w: its key in etcd was deleted or replaced", core.ErrLost)
)

// LeaseOption binds the option Lease, with etcd's limits.
func LeaseOption(to *time.Duration) option.Field {
	return option.Lease(to).WithLimits(time.Second, clientv3.MaxLeaseTTL*time.Second)
}

// A lease keeps the keys of all claims of a provider alive that have the same lease duration. They are on
// one etcd lease, its current [grant], which is replaced after each election in etcd.
type lease struct {
	m        *Manager
	duration time.Duration // that the client counts; the server's TTL is at least as long
	history  *conn.History
	ctx      context.Context // ends with the lease, and ends the claims
	end      context.CancelCauseFunc
	granted  chan struct{} // closed when current is set
	untidy   chan struct{} // has a value if tidy has work

	catchingUp, replacing, moving contextMutex

	// Guarded by Manager.mu.
	current  *grant
	lastUsed time.Time
	claims   map[*claim]struct{}
	orphans  []conn.Write // deletions that the last renewal has left to tidy
}

// A contextMutex admits one goroutine at a time. Unlike with a sync.Mutex, a context can end the wait.
type contextMutex chan struct{}

// do calls work once no other call is running, unless ctx ends first.
func (m contextMutex) do(ctx context.Context, work func() error) error {
	select {
	case m <- struct{}{}:
		defer func() { <-m }()
		return work()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// attach adds a claim to the lease of a duration, which it first obtains if there is none. After
// attach has succeeded, the claim must be detached.
func (m *Manager) attach(ctx context.Context, c *claim, duration time.Duration) error {
	m.mu.Lock()
	l := m.leases[duration]
	if l == nil || l.ctx.Err() != nil || c.ownLease {
		l = &lease{
			m: m, duration: duration, history: m.conn.History(), granted: make(chan struct{}), untidy: make(chan struct{}, 1),
			catchingUp: make(contextMutex, 1), replacing: make(contextMutex, 1), moving: make(contextMutex, 1), claims: make(map[*claim]struct{}),
		}
		l.ctx, l.end = m.within(l.history)
		if !c.ownLease {
			m.leases[duration] = l
			m.conn.AllowLease(duration)
		}
		m.background.Go(l.run)
	}
	c.lease, c.grant = l, l.current
	c.ctx, c.end = context.WithCancelCause(l.ctx)
	l.claims[c], l.lastUsed = struct{}{}, time.Now()
	m.mu.Unlock()
	if c.grant != nil {
		return nil // If the lease has ended since, the claim's put finds out.
	}

	select {
	case <-l.granted:
		m.mu.Lock()
		defer m.mu.Unlock()
		c.grant = l.current
		return nil
	case <-l.ctx.Done():
	case <-ctx.Done():
	}
	c.detach(core.ErrReleased)
	if err := cmp.Or(ctx.Err(), context.Cause(l.ctx)); !errors.Is(err, core.ErrLost) {
		return err
	}
	return errRetry
}

// run obtains the first grant, maintains the lease, and revokes the last grant.
func (l *lease) run() {
	m := l.m
	term, _, err := m.conn.Now(l.ctx, m.cfg.Keys.root())
	if err == nil || errors.Is(err, fs.ErrPermission) { // A user who has only raw names can hold until the first renewal.
		err = l.replace(l.ctx, nil, term)
	}
	if err == nil {
		close(l.granted)
		m.background.Go(l.tidy)
		l.maintain()
	}
	l.end(err)

	m.mu.Lock()
	if m.leases[l.duration] == l {
		delete(m.leases, l.duration)
	}
	last := l.current
	revoke := last != nil && !errors.Is(context.Cause(l.ctx), errLeaseEnded)
	for c := range l.claims {
		revoke = revoke && c.exportedUntil.IsZero() // An exported hold must outlive its provider.
	}
	m.mu.Unlock()
	if revoke {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_, _ = conn.Call(ctx, m.conn, func(ctx context.Context) (*clientv3.LeaseRevokeResponse, error) {
			return m.conn.Client.Revoke(ctx, last.id) // If this fails, the lease expires.
		})
	}
}

// maintain renews the lease for waiters and later attempts, until the lease ends or is idle. It lets
// the engine go first, which renews holds after a third of the lease. But it does not wait for a slow
// renewal of the engine, which is cancelled if its holds are released.
func (l *lease) maintain() {
	renewAfter := l.duration / 5 * 2
	for driver.Sleep(l.ctx, max(renewAfter-age(l.renewedAt()), l.duration/50)) == nil {
		l.endIfIdle()
		if age(l.renewedAt()) >= renewAfter {
			_ = l.renew(l.ctx, false) // After a failure the loop retries.
		}
	}
}

// tidy does what follows a renewal, and what the renewal must not wait for. It moves keys to a new grant,
// checks the keys that a late put may have replaced, and deletes orphans.
func (l *lease) tidy() {
	for {
		select {
		case <-l.untidy:
		case <-l.ctx.Done():
			return
		}
		for cmp.Or(l.move(l.ctx, (*claim).isHeld), l.move(l.ctx, anyClaim)) != nil {
			if driver.Sleep(l.ctx, l.duration/50) != nil {
				return
			}
		}
		l.verify(l.ctx, l.storedClaims(func(c *claim) bool { return c.resent }))
		l.m.mu.Lock()
		orphans := l.orphans
		l.orphans = nil
		l.m.mu.Unlock()
		for _, w := range orphans {
			if _, err := l.m.batcher.Do(l.ctx, w); errclass.IsTransient(err) {
				break // The next renewal finds the keys again.
			}
		}
	}
}

func (l *lease) endIfIdle() {
	l.m.mu.Lock()
	defer l.m.mu.Unlock()
	if len(l.claims) == 0 && time.Since(l.lastUsed) > leaseIdleTimeout {
		l.end(nil)
	}
}

func (l *lease) currentGrant() *grant {
	l.m.mu.Lock()
	defer l.m.mu.Unlock()
	return l.current
}

func (l *lease) renewedAt() time.Time {
	l.m.mu.Lock()
	defer l.m.mu.Unlock()
	return l.current.renewed
}

// age returns the time since t. The wall clock covers a suspended machine.
func age(t time.Time) time.Duration { return max(time.Since(t), time.Since(t.Round(0))) }

// renewUnlessSince renews the lease unless a renewal was sent after t. Any number of concurrent calls share
// one renewal that succeeds.
func (l *lease) renewUnlessSince(ctx context.Context, t time.Time) error {
	return l.catchingUp.do(ctx, func() error {
		if at := l.renewedAt(); at.After(t) && at.Round(0).After(t.Round(0)) {
			return nil
		}
		return l.renew(ctx, false)
	})
}

// renewIfOlder renews the lease if it is older than maxAge. The age counts after the wait for concurrent calls,
// which may have renewed the lease, or have given up.
func (l *lease) renewIfOlder(ctx context.Context, maxAge time.Duration) error {
	return l.catchingUp.do(ctx, func() error {
		if age(l.renewedAt()) <= maxAge {
			return nil
		}
		return l.renew(ctx, false)
	})
}

// renew renews the current grant, or replaces it. After a replacement a claim is renewed only once it has moved.
// awaitLate is for the engine, which sends further renewals beside a late one; see conn.AwaitLateReplies.
func (l *lease) renew(ctx context.Context, awaitLate bool) error {
	for began := time.Now(); ; {
		if l.ctx.Err() != nil {
			return context.Cause(l.ctx)
		}
		// Another call may have replaced the grant by one that is older than this call.
		g := l.currentGrant()
		if err := l.renewGrant(ctx, g, awaitLate); l.currentGrant() == g || !l.renewedAt().Before(began) {
			return err
		}
	}
}

// renewGrant renews a grant, ends the claims whose keys are gone, and finds keys without a claim.
//
// Renewals do not go through Raft, so a leader that has been replaced without knowing it may reply. So a
// linearizable read follows, and the renewal counts only if the Raft term is still that of the grant. Then
// the leader that confirmed it was the real one, and any later leader starts all leases anew.
//
// The list of keys needs no such order, and costs no round trip of its own. A key that it lacks is read before its
// claim ends, and a key that is deleted just afterwards could as well be deleted after the renewal.
func (l *lease) renewGrant(ctx context.Context, g *grant, awaitLate bool) error {
	sent, stored := time.Now(), l.storedClaims(func(c *claim) bool { return c.grant == g })
	var lister sync.WaitGroup
	defer lister.Wait()
	requests, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)() // The keep-alive of a lease that has ended would be retried in vain.
	if awaitLate {
		requests = conn.AwaitLateReplies(requests, l.duration/4)
	}
	var listing *clientv3.LeaseTimeToLiveResponse
	var listErr error
	lister.Go(func() { listing, listErr = l.m.conn.TimeToLive(requests, g.id, clientv3.WithAttachedKeys()) })
	confirmedIn, found, err := g.keepAlive.Renew(requests)
	switch {
	case err != nil:
		return err
	case !found && confirmedIn >= g.term: // An earlier leader has never had the lease.
		return l.endWith(g)
	case confirmedIn > g.term:
		return l.replace(ctx, g, confirmedIn)
	}
	term, revision, err := l.m.conn.Now(requests, l.m.cfg.Keys.root())
	switch {
	case err != nil:
		return err
	case term != g.term || age(l.renewedAt()) >= l.duration: // The leader may have found the lease expired.
		return l.replace(ctx, g, term)
	case confirmedIn != term:
		g.keepAlive.Reset()
		return conn.Transient(errors.New("a member of an earlier Raft term confirmed the renewal"))
	}
	lister.Wait()
	if listErr != nil {
		return listErr
	}
	l.verify(ctx, l.finishRenewal(g, sent, stored, listing.Keys, revision))
	return nil
}

// endWith ends the lease because etcd has ended a grant, unless that grant has been replaced.
func (l *lease) endWith(g *grant) error {
	if l.currentGrant() == g {
		l.end(errLeaseEnded)
	}
	return context.Cause(l.ctx)
}

// verify ends the claims whose keys are gone or were replaced. After a failed read the next renewal asks again.
func (l *lease) verify(ctx context.Context, claims []*claim) {
	reads := make([]clientv3.Op, len(claims))
	for i, c := range claims {
		reads[i] = clientv3.OpGet(c.key)
	}
	l.m.conn.Each(ctx, reads, func(i int, read conn.Outcome) {
		if read.Err == nil {
			claims[i].update(read.Response.GetResponseRange().Kvs)
		}
	})
}

func anyClaim(*claim) bool { return true }

// storedClaims returns the selected claims whose keys have been written. It drops exported holds whose time
// is over, so that their keys become orphans. selected is called with Manager.mu held.
func (l *lease) storedClaims(selected func(*claim) bool) (stored []*claim) {
	l.m.mu.Lock()
	defer l.m.mu.Unlock()
	for c := range l.claims {
		if !c.exportedUntil.IsZero() && time.Now().After(c.exportedUntil) {
			delete(l.claims, c)
			c.end(core.ErrReleased)
		} else if c.stored != nil && selected(c) {
			stored = append(stored, c)
		}
	}
	return stored
}

// finishRenewal records a renewal, and returns the stored claims whose keys it has not listed. It requests the
// deletion of listed keys that belong to no claim. Such orphans come from a put that arrived late or twice,
// or from a release that failed. They would block their objects for as long as the process lives.
//
// A claim is attached before it writes its key. So an import that attaches after this check writes
// the key after the given revision, and the deletion spares it.
func (l *lease) finishRenewal(g *grant, sent time.Time, stored []*claim, listed [][]byte, revision int64) (missing []*claim) {
	keys := make(map[string]bool, len(listed))
	for _, key := range listed {
		keys[string(key)] = true
	}
	l.m.mu.Lock()
	defer l.m.mu.Unlock()
	if sent.After(g.renewed) {
		g.renewed = sent
		close(g.nextRenewal)
		g.nextRenewal = make(chan struct{})
	}
	for _, c := range stored {
		c.missing = !keys[c.key]
		if c.missing && c.ctx.Err() == nil { // A claim that was released meanwhile must not cost the others a round trip.
			missing = append(missing, c)
		}
	}
	delete(keys, g.key)
	for c := range l.claims {
		delete(keys, c.key)
	}
	l.orphans = nil
	for key := range keys {
		l.orphans = append(l.orphans, deletion(key,
			clientv3.Compare(clientv3.LeaseValue(key), "=", g.id), clientv3.Compare(clientv3.ModRevision(key), "<", revision+1)))
	}
	driver.Signal(l.untidy)
	return missing
}

// deletion returns the write that deletes a key if the conditions are true.
func deletion(key string, conditions ...clientv3.Cmp) conn.Write {
	return conn.Write{Key: key, If: conditions, Then: []clientv3.Op{clientv3.OpDelete(key)}}
}

// unchanged is the condition that a key still has this modification revision.
func unchanged(key string, revision int64) clientv3.Cmp {
	return clientv3.Compare(clientv3.ModRevision(key), "=", revision)
}

// createdAt is the condition that a key still has this create revision, which a move does not change.
func createdAt(key string, revision int64) clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision(key), "=", revision)
}
