package redlock

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A peer is one of the servers, and what is known of its health.
type peer struct {
	redlock      *RedLock
	provider     *server.Provider // the client side of this server, with its queue and its subscription
	addr         string
	proposedName string                  // the name that the server gets if it has none
	stop         context.CancelCauseFunc // ends the context of its peerEngine

	raiseLock   *wire.Script // writes a fencing token back, for a lock or a gate
	raiseShared *wire.Script // the same for a reader-writer lock
	raisePermit *wire.Script // the same for a semaphore
	bootstrap   *wire.Script // ends the quarantine
	ready       *wire.Script // asks whether the server votes
	valueScript *wire.Script // one step of reading or writing a value

	mu           sync.Mutex
	name         string        // that the server reports from its guard key
	rtt          time.Duration // smoothed round trip; 0: none was measured
	rttDeviation time.Duration // its smoothed deviation
	misses       int           // how often the server was late since its last reply
	lastMiss     time.Time     // when that was counted last
	down         bool          // the breaker is open
	late         bool          // the last miss was a timeout, not a refusal
	downSignal   chan struct{} // closed when the breaker opens; made when it closes
	noVoteUntil  time.Time     // until when it is known not to vote
	lastReply    time.Time     // when it last replied
	lastErr      error         // the most recent error
	waiting      int           // waiters in its queue
	watching     bool          // heartbeat is running
}

// newPeer returns the peer for the server of a client. The peer has the name of the RedLock, which is
// part of its attempt IDs, so that an inspection finds the votes of one hold.
func newPeer(l *RedLock, client goredis.UniversalClient) (*peer, error) {
	cfg := l.opts
	cfg.Votes = true
	provider, err := server.New(client, cfg)
	if err != nil {
		return nil, err
	}
	single, ok := client.(*goredis.Client)
	switch {
	case !ok:
		return nil, errclass.Invalid("a %T cannot be used; pass a *redis.Client for each server", client)
	case single.Options().Addr == wire.FailoverAddr:
		return nil, errclass.Invalid("a failover client cannot be used: a replica that is promoted may lack votes that its master gave; pass a client of one server")
	}
	scripts := provider.Constants
	p := &peer{
		redlock:      l,
		provider:     provider,
		addr:         single.Options().Addr,
		raiseLock:    scripts.Script("redlock_lock_raise"),
		raiseShared:  scripts.Script("redlock_shared_raise"),
		raisePermit:  scripts.Script("redlock_permit_raise"),
		bootstrap:    scripts.Unguarded("redlock_bootstrap"),
		ready:        scripts.Unguarded("redlock_ready"),
		valueScript:  scripts.Script("redlock_value"),
		proposedName: script.NewProviderID(),
		downSignal:   make(chan struct{}),
	}
	provider.Servers.PipelineDelay = p.pipelineDelay
	return p, nil
}

// pipelineDelay allows one pipeline to the server for each caller. A caller returns with the
// replies of a majority, so its next request often finds the last one still in flight to a slower
// server. Another connection to that server would gain nothing, unless the first one is dead; for
// that case the request keeps half of its time.
func (p *peer) pipelineDelay(inFlight int) time.Duration {
	if int64(inFlight) < p.redlock.callers.Load() {
		return 0
	}
	return p.replyTimeout() / 2
}

// start gives the peer its engine.
func (p *peer) start(e *driver.Engine) {
	ctx, stop := context.WithCancelCause(context.Background())
	p.stop = stop
	p.provider.Start(peerEngine{e, ctx, &p.redlock.degraded})
}

// close stops the peer's background work. It sends nothing to a server that is down.
func (p *peer) close() {
	if !p.up() {
		p.provider.SkipCleanup()
	}
	p.stop(core.ErrClosed)
	p.provider.Close()
}

// A peerEngine adapts the RedLock's engine for the provider of one server. It forwards the events
// that concern the observer; the RedLock itself reports what concerns votes. Its context lasts
// until the peer is closed, after the requests that Close waits for.
type peerEngine struct {
	*driver.Engine
	ctx      context.Context
	degraded *atomic.Int64
}

// Context implements server.Engine.
func (e peerEngine) Context() context.Context { return e.ctx }

// Observe implements server.Engine. The RedLock is degraded from the first degraded server until the last one
// has recovered, so the events in between are dropped.
func (e peerEngine) Observe(ctx context.Context, ev core.Event) {
	forward := false
	switch ev.Type {
	case core.EventProbeFailed:
		forward = true
	case core.EventDegraded:
		forward = e.degraded.Add(1) == 1
	case core.EventRecovered:
		forward = e.degraded.Add(-1) == 0
	}
	if forward {
		e.Engine.Observe(ctx, ev)
	}
}

// identify records the name that the server reports, and returns an error if another peer has the
// same name: then both are one server, and its vote would count twice.
func (p *peer) identify(name string) error {
	p.mu.Lock()
	alreadyChecked := p.name == name
	p.name = name
	p.mu.Unlock()
	if alreadyChecked || name == "" {
		return nil
	}
	for _, other := range p.redlock.peers {
		if other == p {
			continue
		}
		other.mu.Lock()
		duplicate := other.name == name
		other.mu.Unlock()
		if duplicate {
			p.mu.Lock()
			p.name = "" // The next reply must be checked too.
			p.mu.Unlock()
			remedy := "name each server once; if one was made from a copy of the other's data, delete the key " + p.redlock.guardKey() + " on it"
			return p.redlock.explain(SameServer, remedy, errors.New(p.addr+" and "+other.addr))
		}
	}
	return nil
}

// votes reports whether the server is known to be up and out of quarantine.
func (p *peer) votes() bool {
	votes, _, _ := p.health()
	return votes
}

// health reports whether the server votes, whether it is down only because it is late, and when
// it last replied.
func (p *peer) health() (votes, silent bool, lastReply time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.down && !time.Now().Before(p.noVoteUntil), p.down && p.late, p.lastReply
}

// canQueueWaiters reports whether waiters may queue at the server: it votes, or it is silent and
// there is no majority without it. Nobody can win then, so to leave its queue would only cost the
// waiters their order. They go on with their rounds, and so move once the others are a majority. Of
// several silent servers, those that replied most recently are expected back first.
func (p *peer) canQueueWaiters() bool {
	votes, silent, lastReply := p.health()
	if !silent {
		return votes
	}
	betterServers := count(p.redlock.peers, func(other *peer) bool {
		otherVotes, otherSilent, otherLastReply := other.health()
		backSooner := otherSilent && otherLastReply.After(lastReply)
		better := otherVotes || backSooner
		return other != p && better
	})
	return betterServers < p.redlock.quorum
}

// markNotVoting records that the server gives no vote for a while.
func (p *peer) markNotVoting(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.noVoteUntil = time.Now().Add(min(d, time.Second))
}

// A breaker keeps callers from waiting for a server that does not reply. It opens
// when the server is late twice in a row, or refuses. It closes with the server's
// next reply, for which a probe asks.

// How long a server has to reply: a few of its round trips, and at least long enough
// for a pause of the runtime or of the scheduler. A server that has never replied
// must be dialled first.
const (
	minReplyTimeout   = 100 * time.Millisecond
	minArbiterTimeout = 3 * minReplyTimeout
	firstReplyTimeout = 500 * time.Millisecond
	probePause        = 300 * time.Millisecond
	maxProbePause     = time.Second
	heartbeatInterval = 200 * time.Millisecond
)

// replyTimeout returns how long to wait for a reply before going on without it.
func (p *peer) replyTimeout() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	d := firstReplyTimeout
	if p.rtt > 0 {
		d = max(minReplyTimeout, 4*(p.rtt+2*p.rttDeviation))
	}
	return min(d<<min(p.misses, 3), p.redlock.maxBallotTime(), p.redlock.callTimeout())
}

// arbiterTimeout is replyTimeout for a reply of the arbiter that no other server can replace. The arbiter gets
// about as long as its waiters give it before they move to another server.
func (p *peer) arbiterTimeout() time.Duration {
	return max(p.replyTimeout(), min(minArbiterTimeout, p.redlock.opts.Lease/4, p.redlock.opts.Timeout))
}

// roundTrip returns how long a reply usually takes at most.
func (p *peer) roundTrip() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.rtt + 2*p.rttDeviation
}

// recordReply records that the server has replied after that time. It updates the smoothed round-trip time as
// TCP does (RFC 6298), and closes the circuit breaker.
func (p *peer) recordReply(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.rtt == 0 {
		p.rtt = took
		p.rttDeviation = took / 2
	} else {
		p.rttDeviation += (max(took-p.rtt, p.rtt-took) - p.rttDeviation) / 4
		p.rtt += (took - p.rtt) / 8
	}
	p.lastReply = time.Now()
	p.misses = 0
	p.lastMiss = time.Time{}
	p.lastErr = nil
	if p.down {
		p.down = false
		p.downSignal = make(chan struct{})
	}
}

// A missKind says why a request has no reply.
type missKind int

const (
	timedOut    missKind = iota
	unreachable          // the connection was refused, or has failed
)

// recordMisses records that a request got no reply within n timeouts, or could not reach the server. The server
// is marked as down if it is unreachable, or at the second miss; after one it may only be busy.
//
// A pause or a backlog of this process makes many requests late at once, and must not move all waiters to
// another server. So misses within minReplyTimeout of each other count as one, and none counts while the server
// replies to other requests.
func (p *peer) recordMisses(n int, err error, kind missKind) {
	silence := time.Since(p.provider.Servers.LastReply())
	p.mu.Lock()
	defer p.mu.Unlock()
	isSeparateMiss := time.Since(p.lastMiss) >= minReplyTimeout
	if silence >= minReplyTimeout {
		if isSeparateMiss {
			p.misses++
			p.lastMiss = time.Now()
		}
		p.misses = max(p.misses, n) // Not a sum: the heartbeat may have just counted one of the n timeouts.
	}
	p.lastErr = err
	p.late = kind == timedOut
	if kind == unreachable || p.misses > 1 {
		p.openBreaker()
	}
}

// openBreaker marks the server as down, wakes its waiters, and starts to probe it. The caller holds p.mu.
func (p *peer) openBreaker() {
	if p.down {
		return
	}
	p.down = true
	outage := p.downSignal
	close(outage)
	p.redlock.background.Go(func() { p.probe(outage) })
}

// recordError is recordMisses for the error of a request.
func (p *peer) recordError(err error) {
	kind := unreachable
	if errors.Is(err, context.DeadlineExceeded) {
		kind = timedOut
	}
	p.recordMisses(1, err, kind)
}

// recordResult records what a finished call shows about the server.
func (p *peer) recordResult(call *wire.Call) {
	if call.Err == nil || wire.IsServerError(call.Err) {
		p.recordReply(call.Received.Sub(call.Sent))
	} else if !errors.Is(call.Err, core.ErrClosed) {
		p.recordError(call.Err)
	}
}

// up reports whether the breaker is closed.
func (p *peer) up() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.down
}

// wentDown returns a channel that is closed when the server goes down.
func (p *peer) wentDown() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.downSignal
}

func (p *peer) lastError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lastErr == nil {
		return errors.New("it did not reply in time")
	}
	return p.lastErr
}

// probe pings a server that is down until it replies to anything. outage is the channel that wentDown returns
// for as long as this outage lasts. Nothing else waits for the server.
//
// Each ping without a reply costs a connection. So probe does not send the next one
// for a while, and meanwhile goes on waiting for the reply to the last.
func (p *peer) probe(outage <-chan struct{}) {
	pause := driver.Backoff{Min: probePause, Max: maxProbePause}
	var ping *wire.Call
	var asked time.Time
	for driver.Sleep(p.redlock.engine.Context(), pause.Next()) == nil && p.wentDown() == outage {
		if ping == nil || time.Since(asked) > maxProbePause {
			ping = p.provider.Servers.Plain("", "ping")
			asked = time.Now()
			p.provider.Servers.SendSeparately(ping) // All pipelines may hang.
		}
		if !errors.Is(p.awaitPing(ping), context.DeadlineExceeded) {
			ping = nil // The ping has finished.
		}
	}
}

// awaitPing waits for the reply to a ping, for as long as one may take.
func (p *peer) awaitPing(ping *wire.Call) error {
	ctx, cancel := context.WithTimeout(p.redlock.engine.Context(), p.replyTimeout())
	defer cancel()
	err := ping.Wait(ctx)
	if err == nil {
		p.recordReply(ping.Received.Sub(ping.Sent))
	}
	return err
}

// addWaiter counts a waiter in the server's queue, and starts the heartbeat.
func (p *peer) addWaiter() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting++
	if !p.watching {
		p.watching = true
		p.redlock.background.Go(p.heartbeat)
	}
}

func (p *peer) removeWaiter() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting--
}

// heartbeat detects a frozen server, which would never notify its waiters. While this process has waiters there,
// heartbeat pings the server periodically, once for all of them. It leaves a ping out if the server has replied
// to something else meanwhile, or is so slow that such a reply may be on its way.
func (p *peer) heartbeat() {
	for {
		closing := driver.Sleep(p.redlock.engine.Context(), heartbeatInterval) != nil
		p.mu.Lock()
		if closing || p.waiting == 0 {
			p.watching = false
			p.mu.Unlock()
			return
		}
		roundTrip := p.rtt + 2*p.rttDeviation // a high estimate
		needsPing := !p.down && time.Since(p.lastReply) >= max(heartbeatInterval, 2*roundTrip)
		p.mu.Unlock()
		if !needsPing {
			continue
		}
		ping := p.provider.Servers.Plain("", "ping")
		p.provider.Servers.Send(ping)
		if err := p.awaitPing(ping); err != nil && p.redlock.engine.Context().Err() == nil {
			p.recordError(err)
		}
	}
}

// cancelAttempt cancels, in the background, an attempt whose outcome is unknown or no longer wanted. It first
// waits for the end of call, which is the attempt's request.
//
// A server that has refused the attempt has nothing to release, unless an earlier call may have
// got a vote or a queue entry, as earlierVote indicates. onResult is called with the result of each
// try.
//
// Close does not wait for a server that does not reply: whatever it has granted expires, and is a
// vote of a minority.
func (p *peer) cancelAttempt(sc *server.Claimer, a server.Attempt, call *wire.Call, earlierVote bool, onResult func(error)) {
	undo := func(ctx context.Context) error {
		err := sc.CancelAttempt(ctx, a)
		onResult(err)
		return err
	}
	p.redlock.background.Go(func() {
		if !p.wait(call.Done) {
			return
		}
		var expired bool
		switch {
		case wire.MaybeExecuted(call.Err):
			onResult(call.Err)
			expired = p.cancelTwice(call, undo)
		case earlierVote || mayHaveVote(call):
			expired = p.retryCancel(undo)
		default:
			onResult(nil) // There is nothing to cancel.
		}
		if expired {
			onResult(nil) // The last try has failed, but whatever the attempt left at the server has expired.
		}
	})
}

// cancelTwice is retryCancel for a call without a reply. The cancellation may overtake such a request, so it is
// sent a second time when the request is so old that the server refuses it.
func (p *peer) cancelTwice(call *wire.Call, undo func(context.Context) error) (expired bool) {
	expired = p.retryCancel(undo)
	closing := driver.Sleep(p.redlock.engine.Context(), time.Until(call.Expires.Add(50*time.Millisecond))) != nil
	if closing && !p.up() {
		return expired
	}
	return p.retryCancel(undo)
}

// mayHaveVote reports whether a call that is settled may have left a vote or a queue entry at its
// server. The outcome of a call that was repeated is that of its last request: the one
// before, whose reply was lost, may have been granted.
func mayHaveVote(call *wire.Call) bool {
	if call.Repeated {
		return true
	}
	// The statuses below ReplyHeld say that the server has neither granted nor queued anything.
	return call.Err == nil && server.ParseAcquireReply(call).Status >= server.ReplyHeld
}

// retryCancel calls undo, which cancels an attempt at this server, with backoff until it succeeds. It gives up
// and reports expired once whatever the attempt has left at the server must have expired. During Close it also
// gives up if the server refuses or is down.
func (p *peer) retryCancel(undo func(context.Context) error) (expired bool) {
	surelyExpired := time.Now().Add(p.redlock.callTimeout() + 2*p.redlock.opts.Lease)
	pause := 20 * time.Millisecond
	timeout := 4 * p.replyTimeout()
	for {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		err := undo(ctx)
		cancel()
		if err == nil {
			return false
		}
		if !wire.IsServerError(err) { // An error reply may concern one key, and does not mean that the server is down.
			p.recordError(err)
		}
		if closing := p.redlock.engine.Context().Err() != nil; closing {
			if wire.IsServerError(err) || !p.up() {
				return false // Close does not wait for an attempt that expires with its lease.
			}
		}
		if time.Now().After(surelyExpired) {
			p.redlock.engine.Observe(context.Background(), core.Event{Type: core.EventGiveBackFailed, Err: err})
			return true
		}
		// During Close, driver.Sleep returns at once. The plain sleep then prevents a busy loop.
		time.Sleep(min(pause, 50*time.Millisecond))
		_ = driver.Sleep(p.redlock.engine.Context(), pause)
		pause = min(2*pause, time.Second)
		timeout *= 2 // The server may only be slow.
	}
}

// wait waits until done is closed, and reports whether it was. Once the engine is closing, it waits
// only for four reply timeouts.
func (p *peer) wait(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-p.redlock.engine.Context().Done():
	}
	select {
	case <-done:
		return true
	case <-time.After(4 * p.replyTimeout()):
		return false
	}
}
