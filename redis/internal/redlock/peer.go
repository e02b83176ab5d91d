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

	raiseLock, raiseShared, raiseSlot, bootstrap, ready, valueScript *wire.Script

	mu           sync.Mutex
	name         string        // in its guard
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
// part of its tokens, so that an inspection finds the votes of one hold.
func newPeer(l *RedLock, client goredis.UniversalClient) (*peer, error) {
	cfg := l.opts
	cfg.Votes = true
	p, err := server.New(client, cfg)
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
	d := p.Constants
	x := &peer{
		redlock: l, provider: p, addr: single.Options().Addr,
		raiseLock:    d.Script("redlock_lock_raise"),
		raiseShared:  d.Script("redlock_shared_raise"),
		raiseSlot:    d.Script("redlock_slot_raise"),
		bootstrap:    d.Unguarded("redlock_bootstrap"),
		ready:        d.Unguarded("redlock_ready"),
		valueScript:  d.Script("redlock_value"),
		proposedName: script.NewProviderID(),
		downSignal:   make(chan struct{}),
	}
	p.Servers.PipelineDelay = x.pipelineDelay
	return x, nil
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

// Observe implements server.Engine.
func (e peerEngine) Observe(ctx context.Context, ev core.Event) {
	// The RedLock is degraded from the first such server until the last one has recovered.
	if ev.Type == core.EventProbeFailed || ev.Type == core.EventDegraded && e.degraded.Add(1) == 1 || ev.Type == core.EventRecovered && e.degraded.Add(-1) == 0 {
		e.Engine.Observe(ctx, ev)
	}
}

// identify records the name that the server reports, and returns an error if another peer has the
// same name: then both are one server, and its vote would count twice.
func (p *peer) identify(name string) error {
	p.mu.Lock()
	same := p.name == name
	p.name = name
	p.mu.Unlock()
	if same || name == "" {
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
			p.name = "" // Ask again.
			p.mu.Unlock()
			return p.redlock.explain(SameServer, "name each server once; if one was made from a copy of the other's data, delete the key "+p.redlock.guardKey()+" on it", errors.New(p.addr+" and "+other.addr))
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
	return count(p.redlock.peers, func(other *peer) bool {
		votes, silent, last := other.health()
		return other != p && (votes || silent && last.After(lastReply))
	}) < p.redlock.quorum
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

// recordReply records that the server has replied.
func (p *peer) recordReply(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.rtt == 0 {
		p.rtt, p.rttDeviation = took, took/2
	} else {
		p.rttDeviation += (max(took-p.rtt, p.rtt-took) - p.rttDeviation) / 4
		p.rtt += (took - p.rtt) / 8
	}
	p.lastReply, p.misses, p.lastMiss, p.lastErr = time.Now(), 0, time.Time{}, nil
	if p.down {
		p.down = false
		p.downSignal = make(chan struct{})
	}
}

// recordMisses records that the server has not replied, within n timeouts or at all. A server that is
// late once may be busy; one that is late twice, or refuses, is down. Requests that are late
// together count once, and not at all while the server replies to others. Otherwise one pause or
// one backlog of this process would move all waiters.
func (p *peer) recordMisses(n int, err error, late bool) {
	silence := time.Since(p.provider.Servers.LastReply())
	p.mu.Lock()
	defer p.mu.Unlock()
	if min(silence, time.Since(p.lastMiss)) >= minReplyTimeout {
		p.misses++
		p.lastMiss = time.Now()
	}
	if silence >= minReplyTimeout {
		p.misses = max(p.misses, n) // The heartbeat may have just counted one of them.
	}
	p.lastErr, p.late = err, late
	if !p.down && (!late || p.misses > 1) {
		p.down = true
		outage := p.downSignal
		close(outage)
		p.redlock.background.Go(func() { p.probe(outage) })
	}
}

// recordError is recordMisses for the error of a request.
func (p *peer) recordError(err error) {
	p.recordMisses(1, err, errors.Is(err, context.DeadlineExceeded))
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

// probe pings a server that is down until it replies to anything, which replaces the signal of
// this outage. Nothing else waits for the server.
//
// Each ping without a reply costs a connection. So probe does not send the next one
// for a while, and meanwhile goes on waiting for the reply to the last.
func (p *peer) probe(outage <-chan struct{}) {
	pause := driver.Backoff{Min: probePause, Max: maxProbePause}
	var ping *wire.Call
	var asked time.Time
	for driver.Sleep(p.redlock.engine.Context(), pause.Next()) == nil && p.wentDown() == outage {
		if ping == nil || time.Since(asked) > maxProbePause {
			ping, asked = p.provider.Servers.Plain("", "ping"), time.Now()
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

// addWaiter counts a waiter in the server's queue. A frozen server sends nothing. So while this
// process has waiters there, it pings the server periodically, once for all of them, unless the
// server has replied to something else meanwhile, or is so slow that such a reply may be on its way.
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

func (p *peer) heartbeat() {
	for {
		over := driver.Sleep(p.redlock.engine.Context(), heartbeatInterval) != nil
		p.mu.Lock()
		if over || p.waiting == 0 {
			p.watching = false
			p.mu.Unlock()
			return
		}
		quiet := !p.down && time.Since(p.lastReply) >= max(heartbeatInterval, 2*(p.rtt+2*p.rttDeviation))
		p.mu.Unlock()
		if !quiet {
			continue
		}
		ping := p.provider.Servers.Plain("", "ping")
		p.provider.Servers.Send(ping)
		if err := p.awaitPing(ping); err != nil && p.redlock.engine.Context().Err() == nil {
			p.recordError(err)
		}
	}
}

// cancelAttempt cancels an attempt at one server whose outcome is unknown or no longer wanted.
// The cancellation may overtake the attempt. So after a call without a reply it is sent a second
// time, when the attempt is so old that the server refuses it.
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
		switch replied := p.wait(call.Done); {
		case !replied:
		case wire.MaybeExecuted(call.Err):
			onResult(call.Err)
			expired := p.retryCancel(undo)
			if driver.Sleep(p.redlock.engine.Context(), time.Until(call.Expires.Add(50*time.Millisecond))) == nil || p.up() {
				expired = p.retryCancel(undo)
			}
			if expired {
				onResult(nil) // Whatever the attempt left at the server has expired.
			}
		case !earlierVote && !mayHaveVote(call) || p.retryCancel(undo):
			onResult(nil)
		}
	})
}

// mayHaveVote reports whether a call that is settled may have left a vote or a queue entry at its
// server. The outcome of a call that was repeated is that of its last request: the one
// before, whose reply was lost, may have been granted.
func mayHaveVote(call *wire.Call) bool {
	return call.Repeated || call.Err == nil && server.ParseAcquireReply(call).Status >= server.ReplyHeld
}

// retryCancel calls undo until it succeeds or the attempt must have expired at the server, and
// reports whether it has expired. An error that the server replies does not mean that it is down:
// the cause may be a single key.
func (p *peer) retryCancel(undo func(context.Context) error) (expired bool) {
	until := time.Now().Add(p.redlock.callTimeout() + 2*p.redlock.opts.Lease)
	pause, timeout := 20*time.Millisecond, 4*p.replyTimeout()
	for {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		err := undo(ctx)
		cancel()
		if err == nil {
			return false
		}
		if !wire.IsServerError(err) {
			p.recordError(err)
		}
		switch {
		case p.redlock.engine.Context().Err() != nil && (wire.IsServerError(err) || !p.up()):
			return false // Close does not wait for an attempt that expires with its lease.
		case time.Now().After(until):
			p.redlock.engine.Observe(context.Background(), core.Event{Type: core.EventGiveBackFailed, Err: err})
			return true
		}
		time.Sleep(min(pause, 50*time.Millisecond))
		_ = driver.Sleep(p.redlock.engine.Context(), pause)
		pause, timeout = min(2*pause, time.Second), 2*timeout // The request is probably still in flight.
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
