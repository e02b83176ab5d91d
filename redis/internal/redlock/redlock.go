// Package redlock implements locks on a majority of several independent servers.
//
// An acquire needs a quorum. In each of its rounds, a ballot asks all servers for their votes,
// and counts its ballotReplies. A ballot that is won makes a majorityHold, which has a fencing
// token that its servers agree on, and is renewed, refilled and released as long as enough of its
// votes remain. A waitingAcquire queues at one server, the arbiter, which notifies it when its
// turn has come. Each server is a peer, with a circuit breaker that opens when the server does
// not reply.
package redlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A RedLock implements redis.RedLock: the locks, reader-writer locks and semaphores of one
// process on several independent servers. The documentation of redis.RedLock has the proof.
type RedLock struct {
	opts    server.Config
	explain server.Explainer
	peers   []*peer
	quorum  int // how many servers are a majority
	engine  *driver.Engine

	seq      atomic.Uint64 // of acquires
	maxToken atomic.Uint64 // the greatest fencing token that was seen
	queues   localQueues

	callers  atomic.Int64  // acquires, releases and other operations in progress
	ballots  chan struct{} // has an element for each ballot that counts towards maxBallots
	degraded atomic.Int64  // servers from which no messages arrive

	background sync.WaitGroup // of requests and probes; these goroutines end by themselves
	closing    sync.Once
}

// New returns a RedLock over one client for each server. It does no I/O. Errors match
// core.ErrInvalid. Start must be called before anything else.
func New(clients []goredis.UniversalClient, cfg server.Config) (*RedLock, error) {
	l := &RedLock{opts: cfg, explain: cfg.Explain, ballots: make(chan struct{}, maxBallots), quorum: len(clients)/2 + 1}
	seen := make(map[goredis.UniversalClient]bool)
	for i, c := range clients {
		if seen[c] {
			return nil, errclass.Invalid("server %d of %d is named twice; each must be another one", i+1, len(clients))
		}
		seen[c] = true
		p, err := newPeer(l, c)
		if err != nil {
			return nil, fmt.Errorf("server %d of %d: %w", i+1, len(clients), err)
		}
		l.peers = append(l.peers, p)
	}
	// Processes that name the servers in another order still choose the same one to
	// wait at.
	slices.SortStableFunc(l.peers, func(a, b *peer) int { return strings.Compare(a.addr, b.addr) })
	for i := 1; i < len(l.peers); i++ {
		if l.peers[i].addr != "" && l.peers[i].addr == l.peers[i-1].addr {
			return nil, errclass.Invalid("the server %s is named twice; each must be another one", l.peers[i].addr)
		}
	}
	return l, nil
}

// Start gives the RedLock its engine.
func (l *RedLock) Start(e *driver.Engine) {
	l.engine = e
	for _, p := range l.peers {
		p.start(e)
	}
}

// OwnClients makes Close close the clients, too.
func (l *RedLock) OwnClients() {
	for _, p := range l.peers {
		p.provider.OwnClient(p.provider.Servers.Client)
	}
}

// Claimer returns the claimer of an object in one mode: 'w' exclusive, or 'r' shared.
func (l *RedLock) Claimer(kind core.Kind, name string, mode byte, limit int) *Claimer {
	e := &Claimer{redlock: l, kind: kind, name: name, mode: mode, limit: limit}
	for _, p := range l.peers {
		e.perServer = append(e.perServer, p.provider.Claimer(kind, name, mode, limit))
	}
	return e
}

// NewLock implements core.LockProvider.
func (l *RedLock) NewLock(name string) core.Lock {
	return l.engine.NewLock(name, l.Claimer(core.KindLock, name, 'w', 1))
}

// Renew implements driver.Renewer.
func (l *RedLock) Renew(ctx context.Context, claims []driver.Claim) []error {
	errs := make([]error, len(claims))
	l.RenewEach(ctx, claims, func(results ...driver.RenewResult) {
		for _, result := range results {
			errs[result.Index] = result.Err
		}
	})
	return errs
}

// RenewEach implements driver.StreamingRenewer. It sends one pipeline to each server. A hold is renewed
// when a majority of all servers has renewed its vote, and RenewEach waits for no reply after
// that. It also asks again for votes that are missing.
//
// Replies that come later are handled all the same. The vote of a server that is
// always the last to reply is renewed like the others, and the hold depends on it
// when another vote ends. If that server has forgotten its vote, it must be asked for
// a new one.
func (l *RedLock) RenewEach(ctx context.Context, claims []driver.Claim, report func(...driver.RenewResult)) {
	r := &renewal{redlock: l, begun: time.Now(), claims: claims, tallies: make([]tally, len(claims)), counted: make(chan struct{}, 1)}
	for i := range l.peers {
		r.send(i)
	}
	for left := len(claims); left > 0; {
		select {
		case <-r.counted:
		case <-ctx.Done():
		}
		if results := r.takeResults(ctx.Err()); len(results) > 0 {
			left -= len(results)
			report(results...)
		}
	}
}

// callTimeout returns how long a call may take now, which is the same for all servers.
func (l *RedLock) callTimeout() time.Duration { return l.peers[0].provider.Servers.CallTimeout() }

// Close stops the RedLock's background work. The engine must have been closed before.
func (l *RedLock) Close() {
	l.closing.Do(func() {
		var all sync.WaitGroup
		waitIsBounded := count(l.peers, func(p *peer) bool { return p.provider.Servers.DriverTimesOut() }) == len(l.peers)
		server.WaitFor(l.background.Wait, waitIsBounded, l.opts.ReleaseTimeout)
		for _, p := range l.peers {
			all.Go(p.close)
		}
		all.Wait()
	})
}

// Bootstrap ends the quarantine of new servers, so that all vote at once, and checks that no two clients reach
// the same server; see redis.RedLock.Bootstrap.
func (l *RedLock) Bootstrap(ctx context.Context) error {
	errs := make([]error, len(l.peers))
	calls := make([]*wire.Call, len(l.peers))
	for i, p := range l.peers {
		calls[i] = p.provider.Servers.Script(p.bootstrap, []string{l.guardKey()}, p.proposedName)
		p.provider.Servers.Send(calls[i])
	}
	for i, p := range l.peers {
		if err := calls[i].Wait(ctx); err != nil {
			errs[i] = fmt.Errorf("%s: %w", p.addr, l.explain.Diagnose(err))
			continue
		}
		p.markNotVoting(0) // The quarantine is over.
		name, _ := calls[i].Result.(string)
		errs[i] = p.identify(name)
	}
	return errors.Join(errs...)
}

// Inspector returns the RedLock's inspector.
func (l *RedLock) Inspector() Inspector { return Inspector{l} }

// onMajority calls f for every server at the same time, and returns an error unless f
// succeeds for a majority. It waits for no server that is down.
func (l *RedLock) onMajority(ctx context.Context, f func(context.Context, *peer) error) error {
	l.callers.Add(1) // Each caller may have a pipeline of its own to each server.
	defer l.callers.Add(-1)
	within, cancel := context.WithTimeout(ctx, l.callTimeout())
	defer cancel()
	errs := make([]error, len(l.peers))
	var calls sync.WaitGroup
	for i, p := range l.peers {
		calls.Go(func() {
			if !p.up() {
				errs[i] = fmt.Errorf("%s: %w", p.addr, l.explain.Diagnose(p.lastError()))
			} else if err := f(within, p); err != nil {
				errs[i] = fmt.Errorf("%s: %w", p.addr, l.explain.Diagnose(err))
			}
		})
	}
	calls.Wait()
	if count(errs, func(err error) bool { return err == nil }) >= l.quorum {
		return nil
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return l.explain(NoMajority, "", errors.Join(errs...))
}

// guardKey returns the key that shows that a server has not lost its data.
func (l *RedLock) guardKey() string { return l.opts.Namespace + ":guard" }

// arbiter returns the server at which to wait: the first that can queue waiters, in an
// order on which all processes agree, or else the first that is up.
func (l *RedLock) arbiter() int {
	if i := slices.IndexFunc(l.peers, (*peer).canQueueWaiters); i >= 0 {
		return i
	}
	return max(0, slices.IndexFunc(l.peers, (*peer).up))
}

// observeToken remembers the greatest token that was seen, so that the next proposal is
// greater.
func (l *RedLock) observeToken(token uint64) {
	for {
		known := l.maxToken.Load()
		if token <= known || l.maxToken.CompareAndSwap(known, token) {
			return
		}
	}
}

// proposeToken returns the fencing token to propose: the servers' time, unless a greater token was seen.
func (l *RedLock) proposeToken() uint64 { return max(l.maxToken.Load()+1, l.clock()) }

// The servers' clocks serve tokens and tickets only. Neither exclusion nor the growth
// of tokens depends on them, except as RedLock's documentation says.

// clock estimates the servers' time in microseconds: the median of what their last
// replies said, so that neither this machine's clock nor that of one server decides.
// If no server has replied, it is the time of this machine.
func (l *RedLock) clock() uint64 {
	now := time.Now()
	var all []uint64
	for _, p := range l.peers {
		if us, known := p.provider.Servers.Time(now); known {
			all = append(all, us)
		}
	}
	if len(all) == 0 {
		return uint64(now.UnixMicro())
	}
	slices.Sort(all)
	return all[len(all)/2]
}

// ticket returns the ticket that a server would have generated for a waiter that arrived at that time.
func (l *RedLock) ticket(arrived time.Time) int64 {
	return int64(l.clock()) - time.Since(arrived).Microseconds()
}

// maxBallotTime returns how long a round waits for slow servers. Enough of the lease must remain
// after that for a hold to be useful; see [ballot.claim].
func (l *RedLock) maxBallotTime() time.Duration { return l.opts.Lease * 3 / 8 }

// newSeries begins the attempt IDs of another acquire.
func (l *RedLock) newSeries() *attemptSeries {
	return &attemptSeries{redlock: l, base: l.seq.Add(1) << seriesBits}
}

// count returns how many elements meet a condition.
func count[T any](all []T, cond func(T) bool) (n int) {
	for _, v := range all {
		if cond(v) {
			n++
		}
	}
	return n
}
