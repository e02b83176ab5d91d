package redlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A majorityHold is a hold: the votes of a majority of the servers, and those of the other servers
// that have granted one.
type majorityHold struct {
	claimer *Claimer
	fence   uint64
	slot    int64 // of a semaphore

	releasing chan struct{} // closed when ending is set

	requests *attemptRequests // for the vote of the server at which it waited, or nil

	mu              sync.Mutex
	series          *tokenSeries   // of the acquire; from now on the hold's
	votes           []*vote        // by server; nil: none
	unjoinedVotes   []cancelState  // by server: a vote of the ballot that has not joined; see ballot.changed
	refills         []*cancelState // by server: the last request for a vote that was missing; nil: none
	lastWrite       ballotNumber   // the last ballot that it has used to write the value
	ending          bool           // the releases are sent, so no vote may join
	reportedFailure bool           // Release has returned that too few servers confirmed them
	onLost          func(error)
	cause           error         // why a vote ended last
	lostErr         error         // why too few are left
	timer           *time.Timer   // when the votes that are left expire; nil while none has ended
	releaseProgress chan struct{} // of capacity 1: a vote was released
}

// A vote is the hold on one server.
type vote struct {
	hold          *server.Hold
	until         time.Time // a lower bound of its lease's end
	from          time.Time // when the lease began, at the latest
	gone          bool      // the server says that it has ended
	refilledAt    time.Time // when it was given, if it was asked for again and does not count yet; see refill
	released      bool      // it was released, or had ended
	timeouts      int       // release requests that timed out
	releaseFailed bool      // its release has failed
	err           error     // of the last try
}

var (
	_ driver.Leased      = (*majorityHold)(nil)
	_ driver.Watched     = (*majorityHold)(nil)
	_ driver.Checked     = (*majorityHold)(nil)
	_ driver.WordedClaim = (*majorityHold)(nil)
)

// counts reports whether there is a vote that counts towards the majority; see refill.
func (v *vote) counts() bool { return v != nil && !v.gone && v.refilledAt.IsZero() }

// renewed records that the server has begun a lease after from. Replies may overtake
// each other, so the lease only grows.
func (v *vote) renewed(from time.Time, lease time.Duration) {
	if from.After(v.from) {
		v.from, v.until = from, from.Add(lease)
	}
}

// addVote adds a vote that came late to the hold, and reports whether that was
// possible.
func (m *majorityHold) addVote(i int, v *vote) bool {
	m.mu.Lock()
	can := !m.ending && m.lostErr == nil && (m.votes[i] == nil || m.votes[i].gone)
	if can {
		m.votes[i] = v
	}
	m.mu.Unlock()
	if !can {
		v.hold.Unregister()
		return false
	}
	m.watchVote(v)
	return true
}

// Token implements driver.Claim.
func (m *majorityHold) Token() uint64 { return m.fence }

// Lease implements driver.Leased. The lease of the hold is that of the vote that
// completes a majority when the votes that last longest are counted first.
func (m *majorityHold) Lease() (time.Time, time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.leaseLocked()
}

// leaseLocked is Lease, of the votes that count. The caller holds m.mu.
func (m *majorityHold) leaseLocked() (time.Time, time.Duration) {
	var all []*vote
	for _, v := range m.votes {
		if v.counts() {
			all = append(all, v)
		}
	}
	slices.SortFunc(all, func(a, b *vote) int { return b.until.Compare(a.until) })
	q := m.claimer.redlock.quorum
	if len(all) < q {
		return time.Time{}, 0
	}
	return all[q-1].from, all[q-1].until.Sub(all[q-1].from)
}

// liveVotes returns the votes, by server, that have not ended.
func (m *majorityHold) liveVotes() []*vote {
	m.mu.Lock()
	defer m.mu.Unlock()
	votes := slices.Clone(m.votes)
	for i, v := range votes {
		if v != nil && v.gone {
			votes[i] = nil
		}
	}
	return votes
}

// A hold is lost when the votes that are left are no majority, even if the last
// renewal had one. A vote ends with its lease, or when its server says so.

// Watch implements driver.Watched.
func (m *majorityHold) Watch(lose func(error)) {
	m.mu.Lock()
	m.onLost = lose
	end := m.lostErr
	m.mu.Unlock()
	if end != nil {
		lose(end)
		return
	}
	for _, p := range m.claimer.redlock.peers {
		p.provider.ListenForHolds()
	}
}

// watchVote makes sure that the hold is notified when the vote has ended.
func (m *majorityHold) watchVote(v *vote) {
	if end := v.hold.OnLost(func(cause error) { m.voteEnded(v, cause) }); end != nil {
		m.claimer.redlock.background.Go(func() { m.voteEnded(v, end) })
	}
}

// voteEnded records that a vote has ended. The hold is lost when the remaining votes are no
// majority. Once the hold is being released, voteEnded does nothing: a renewal in flight may only
// have noticed the release, and the release itself reports what it found.
func (m *majorityHold) voteEnded(v *vote, cause error) {
	m.mu.Lock()
	if m.ending {
		m.mu.Unlock()
		return
	}
	v.gone, v.released, m.cause = true, true, cause
	m.updateExpiry()
	m.mu.Unlock()
	v.hold.Unregister()
	m.checkExpiry()
}

// updateExpiry makes sure that the hold is lost when too few votes are left whose leases
// last. The engine counts from the last renewal by a majority, which is right as long
// as all votes of that majority are there. When one of them has ended, the hold
// depends on votes that may have been renewed before that. The caller holds m.mu.
func (m *majorityHold) updateExpiry() {
	from, duration := m.leaseLocked()
	left := untilByEitherClock(from.Add(duration - duration/100 - 2*time.Millisecond))
	switch {
	case m.ending || m.lostErr != nil:
	case left <= 0:
		m.lostErr = fmt.Errorf("%w, and too few votes are left", m.cause)
	case m.timer == nil:
		m.timer = time.AfterFunc(left, m.checkExpiry)
	default:
		m.timer.Reset(left)
	}
}

// checkExpiry evaluates the votes again, which may have been renewed or added, and reports a
// loss.
func (m *majorityHold) checkExpiry() {
	m.mu.Lock()
	m.updateExpiry()
	lose, end := m.onLost, m.lostErr
	m.mu.Unlock()
	if lose != nil && end != nil {
		lose(end)
	}
}

// Check implements driver.Checked: a process that was paused checks here before the timer has
// fired.
func (m *majorityHold) Check() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.timer != nil {
		m.updateExpiry()
	}
	return m.lostErr
}

// untilByEitherClock returns the time until t by the monotonic or the wall clock, whichever is less: the
// monotonic clock stops while the machine is suspended.
func untilByEitherClock(t time.Time) time.Duration {
	now := time.Now()
	return min(t.Sub(now), t.Round(0).Sub(now.Round(0)))
}

// A hold may lack a vote, because the server was down, forgot it, or had given it to another
// acquire. Each renewal asks for such votes again.
//
// A refilled vote does not count at once. The hold may have ended meanwhile without knowing it:
// its votes on a majority were deleted, and the servers report that one after the other. If each
// vote were replaced before the next server reports, the hold would outlive its end, and another
// holder may have come in between. So the vote counts only after a majority of votes that already
// count has been renewed, by requests that were sent after it was given: those votes existed all
// the time, and so did the hold. The price is that a hold ends if it needs such a vote before the
// next renewal.
//
// Late votes of the ballot itself count at once. They are fewer than a majority, so they cannot
// sustain a hold whose other votes were all deleted.

// isOver reports whether the hold has ended, or is being released.
func (m *majorityHold) isOver() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.ending || m.lostErr != nil
}

// holderTicket is the ticket with which a hold queues for a vote that it lacks: before all
// waiters, whose tickets are times.
const holderTicket = 1

// refill asks a server for the vote that is missing, if the server votes. It does not wait
// for the reply.
//
// A waiter may have that vote, as when the server was replaced. Then the hold goes to the front of
// the server's queue, and gets the vote when the waiter yields it; see quorumAcquire.yield. The queue
// entry is cancelled when the hold ends or a request fails; if the process dies, it expires like
// that of any waiter.
func (m *majorityHold) refill(i int) {
	l, p, sc := m.claimer.redlock, m.claimer.redlock.peers[i], m.claimer.perServer[i]
	if !p.votes() {
		return
	}
	a, note := m.beginRefill(i)
	if note == nil {
		return
	}
	l.background.Go(func() {
		w := sc.NewWaiter(a, holderTicket)
		defer w.Leave()
		pause := driver.Backoff{Min: time.Millisecond, Max: l.opts.Lease / 16}
		for had := false; ; had = true {
			call, joined := m.askForVote(i, a)
			if joined {
				note(nil)
				return
			}
			if call.Err != nil || server.ParseAcquireReply(call).Status != server.ReplyHeld || !m.awaitVote(p, w, call, pause.Next()) {
				p.cancelAttempt(sc, a, call, had, note)
				return
			}
		}
	})
}

// askForVote sends one request for a missing vote, and waits for its outcome. It reports
// whether the vote has joined the hold.
func (m *majorityHold) askForVote(i int, a server.Attempt) (call *wire.Call, joined bool) {
	l, p := m.claimer.redlock, m.claimer.redlock.peers[i]
	call = m.claimer.ballotCall(i, a, strconv.Itoa(holderTicket), max(l.maxFence.Load()+1, l.clock()), m.slot, heldSlot)
	p.provider.SendAcquire(call)
	<-call.Done
	p.recordResult(call)
	if call.Err != nil {
		return call, false
	}
	reply := server.ParseAcquireReply(call)
	call.RecordTime(reply.Now)
	if reply.Status == server.ReplyInGrace {
		_, _ = p.provider.GraceReason(call, 0) // The next renewal asks with a new count.
	}
	if reply.Status != server.ReplyGranted || p.identify(reply.Server) != nil {
		return call, false
	}
	v := m.claimer.newVote(i, a, reply, call.Sent)
	v.refilledAt = time.Now()
	return call, m.addVote(i, v)
}

// awaitVote waits in the queue in which call has put w, until it is worth asking again, and
// reports whether the hold still needs the vote. It waits for the pause at least: a semaphore
// offers the hold any free slot, again and again, while a waiter has the one that it needs.
func (m *majorityHold) awaitVote(p *peer, w *server.Waiter, call *wire.Call, pause time.Duration) bool {
	w.Queued(server.ParseAcquireReply(call))
	p.provider.Listen()
	closed := m.claimer.redlock.engine.Context()
	select {
	case <-time.After(pause):
	case <-m.releasing:
	case <-closed.Done():
	}
	select {
	case <-w.Grants:
	case <-w.Recheck:
	case <-time.After(m.claimer.redlock.opts.Lease / 3):
	case <-m.releasing:
	case <-closed.Done():
	}
	return !m.isOver() && closed.Err() == nil
}

// beginRefill begins a request for a vote. It returns the attempt, and a function that
// notes the outcome of each try to cancel it; that is nil if the hold is over or
// another request is open. There is one request at a time: the next one begins when
// the outcome of the last is known. A try that is repeated after that still concerns
// the last request, and says nothing of the next.
func (m *majorityHold) beginRefill(i int) (a server.Attempt, note func(error)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ending || m.refills[i] != nil && !m.refills[i].done {
		return server.Attempt{}, nil
	}
	asked := &cancelState{started: true}
	m.refills[i] = asked
	return m.series.attempt(m.claimer.perServer[i]), func(err error) {
		m.mu.Lock()
		asked.record(err)
		m.mu.Unlock()
		driver.Signal(m.releaseProgress)
	}
}

// confirm makes the votes count that were given before renewed, which is when the requests were
// sent that have renewed a majority. checkExpiry sees them the next time.
func (m *majorityHold) confirm(renewed time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, v := range m.votes {
		if v != nil && v.refilledAt.Before(renewed) {
			v.refilledAt = time.Time{}
		}
	}
}

// WriteWord implements driver.WordedClaim. It writes by the votes that count; see refill.
func (m *majorityHold) WriteWord(ctx context.Context, text string) error {
	votes := make([]string, len(m.claimer.redlock.peers))
	m.mu.Lock()
	for i, v := range m.votes {
		if v.counts() {
			votes[i] = v.hold.Part.Token
		}
	}
	m.mu.Unlock()
	return proposer{m.claimer, votes}.write(ctx, core.Value{Text: text, Token: m.fence}, m.nextWrite)
}

// nextWrite returns a ballot for a write that is later than after, and than all earlier
// ones of this hold.
func (m *majorityHold) nextWrite(after ballotNumber) ballotNumber {
	m.mu.Lock()
	defer m.mu.Unlock()
	if after.after(m.lastWrite) {
		m.lastWrite = after
	}
	m.lastWrite = m.lastWrite.next()
	return m.lastWrite
}

// Release implements driver.Claim. It returns when a majority of all servers is free
// of the hold. The server that decides whose turn is next must be among them, if it
// replies. Release goes on with the other servers in the background.
func (m *majorityHold) Release(ctx context.Context) error {
	m.claimer.redlock.callers.Add(1)
	defer m.claimer.redlock.callers.Add(-1)
	m.startRelease()
	for {
		done, err := m.releaseResult()
		if done {
			if err == nil {
				m.awaitLateVote(ctx)
			}
			return err
		}
		select {
		case <-m.releaseProgress:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// awaitLateVote waits until a vote of the arbiter that came too late to join the hold is released too, because
// that vote alone refuses the next TryAcquire.
func (m *majorityHold) awaitLateVote(ctx context.Context) {
	l := m.claimer.redlock
	var limit <-chan time.Time
	for arbiter := l.arbiter(); ; {
		m.mu.Lock()
		late := m.unjoinedVotes[arbiter]
		m.mu.Unlock()
		if !late.started || late.done || late.err != nil {
			return
		}
		if limit == nil {
			limit = time.After(l.peers[arbiter].arbiterTimeout())
		}
		select {
		case <-m.releaseProgress:
		case <-limit:
			return
		case <-ctx.Done():
			return
		}
	}
}

// startRelease sends the releases, once.
func (m *majorityHold) startRelease() {
	m.mu.Lock()
	first := !m.ending
	m.ending = true
	if m.timer != nil {
		m.timer.Stop()
	}
	votes := slices.Clone(m.votes)
	m.mu.Unlock()
	if !first {
		return
	}
	close(m.releasing)
	for i, v := range votes {
		if v != nil {
			m.claimer.redlock.background.Go(func() { m.releaseVote(i, v) })
		}
	}
}

// maxReleaseTries is the number of requests without a reply after which a release no longer waits
// for a server. Each request takes a few times that server's replyTimeout.
const maxReleaseTries = 3

// releaseVote releases one vote, and retries in the background if its server does not reply.
func (m *majorityHold) releaseVote(i int, v *vote) {
	l, p := m.claimer.redlock, m.claimer.redlock.peers[i]
	try := func(ctx context.Context) error {
		begun := time.Now()
		err := v.hold.Release(ctx)
		ended := errors.Is(err, core.ErrLost)
		m.mu.Lock()
		v.gone = v.gone || ended
		v.released = v.released || err == nil || ended
		if v.err = err; errors.Is(err, context.DeadlineExceeded) {
			v.err = fmt.Errorf("no reply within %v", time.Since(begun).Round(time.Millisecond))
			v.timeouts++
		}
		v.releaseFailed = v.releaseFailed || v.timeouts == 0 || v.timeouts >= maxReleaseTries
		m.mu.Unlock()
		driver.Signal(m.releaseProgress)
		if ended {
			return nil
		}
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), min(4*p.replyTimeout(), l.opts.ReleaseTimeout))
	err := try(ctx)
	cancel()
	if err != nil {
		if !wire.IsServerError(err) {
			p.recordError(err)
		}
		p.retryCancel(try)
	}
	// The cancellation of an earlier request ends the same vote. Before the last try of the release, that would look like a loss.
	if m.requests != nil && m.requests.peer == p {
		m.requests.cancelOthers(nil)
	}
	v.hold.Unregister() // This includes a server that has died permanently.
}

// releaseResult reports whether the outcome of the release is known, and returns it. A
// server is free of the hold when it has confirmed that, or is known to have given no
// vote; a server that was asked for a vote and did not reply may have given one. A
// server that is down is of no use to the next holder, so it counts only when the
// others have been asked often enough.
func (m *majorityHold) releaseResult() (done bool, err error) {
	arb := m.claimer.redlock.arbiter()
	m.mu.Lock()
	defer m.mu.Unlock()
	if v := m.votes[arb]; v != nil && !v.released && v.err == nil {
		return false, nil
	}
	held, gone, kept, free, tried := 0, 0, 0, 0, true
	var errs []error
	for i, v := range m.votes {
		before := kept
		last := cancelState{started: true, done: true}
		if v != nil {
			held++
			if v.gone {
				gone++
			}
			if last = (cancelState{started: true, done: v.released}); v.releaseFailed {
				last.err = v.err
			}
		}
		var asked cancelState
		if m.refills[i] != nil {
			asked = *m.refills[i]
		}
		for _, one := range []cancelState{last, m.unjoinedVotes[i], asked} {
			if one.started && !one.done {
				kept++
				if tried = tried && one.err != nil; one.err != nil {
					// Not wrapped: what timed out was one request, and not the release.
					errs = append(errs, fmt.Errorf("%s: %v", m.claimer.redlock.peers[i].addr, one.err)) //nolint:errorlint // See above.
				}
				break
			}
		}
		if kept == before && (v != nil || m.claimer.redlock.peers[i].up()) {
			free++
		}
	}
	q := m.claimer.redlock.quorum
	switch {
	case free < q && !tried:
		return false, nil
	case len(m.votes)-kept >= q && held-gone < q:
		return true, server.Lost("too few servers still had it")
	case len(m.votes)-kept >= q:
		return true, nil
	case tried && m.reportedFailure:
		return true, nil
	case tried:
		// All servers have been asked. The retries continue in the background, so this is
		// returned once.
		m.reportedFailure = true
		return true, m.claimer.redlock.explain(NoMajority, "", joinErrors(errs))
	}
	return false, nil
}
