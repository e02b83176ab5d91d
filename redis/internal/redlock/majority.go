package redlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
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
	token   uint64 // the fencing token
	permit  int64  // of a semaphore: the number of the permit

	releasing chan struct{} // closed when ending is set

	requests *attemptRequests // for the vote of the server at which it waited, or nil

	mu              sync.Mutex
	series          *attemptSeries // of the acquire; from now on the hold's
	votes           []*vote        // by server; nil: none
	unjoinedVotes   []cancelState  // by server: a vote of the ballot that has not joined; see ballot.changed
	refills         []*cancelState // by server: the last request for a vote that was missing; nil: none
	lastWrite       ballotNumber   // the last ballot that it has used to write the value
	ending          bool           // the releases are sent, so no vote may join
	reportedFailure bool           // Release has returned that too few servers confirmed them
	onLost          func(error)    // the engine's callback, or nil before Watch
	cause           error          // why a vote ended last
	lostErr         error          // why too few are left
	timer           *time.Timer    // when the votes that are left expire; nil while none has ended
	releaseProgress chan struct{}  // of capacity 1: a vote was released
}

var (
	_ driver.Leased      = (*majorityHold)(nil)
	_ driver.Watched     = (*majorityHold)(nil)
	_ driver.Checked     = (*majorityHold)(nil)
	_ driver.WordedClaim = (*majorityHold)(nil)
)

// newMajorityHold returns a hold that has no votes yet.
func newMajorityHold(c *Claimer, series *attemptSeries, permit int64) *majorityHold {
	servers := len(c.redlock.peers)
	return &majorityHold{
		claimer:         c,
		series:          series,
		permit:          permit,
		votes:           make([]*vote, servers),
		unjoinedVotes:   make([]cancelState, servers),
		refills:         make([]*cancelState, servers),
		releaseProgress: make(chan struct{}, 1),
		releasing:       make(chan struct{}),
	}
}

// addVote adds a vote that came late to the hold, and reports whether that was
// possible.
func (m *majorityHold) addVote(i int, v *vote) bool {
	m.mu.Lock()
	missing := m.votes[i] == nil || m.votes[i].gone
	joins := missing && !m.ending && m.lostErr == nil
	if joins {
		m.votes[i] = v
	}
	m.mu.Unlock()
	if !joins {
		v.hold.Unregister()
		return false
	}
	m.watchVote(v)
	return true
}

// Token implements driver.Claim.
func (m *majorityHold) Token() uint64 { return m.token }

// generatedTokens returns, by server, the fencing token that came with its vote, or 0 if there is no vote.
func (m *majorityHold) generatedTokens() []uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	tokens := make([]uint64, len(m.votes))
	for i, v := range m.votes {
		if v != nil {
			tokens[i] = v.hold.Token()
		}
	}
	return tokens
}

// Lease implements driver.Leased. The lease of the hold is that of the vote that
// completes a majority when the votes that last longest are counted first.
func (m *majorityHold) Lease() (time.Time, time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.leaseLocked()
}

// leaseLocked returns the start and the length of the hold's lease, which lasts while a majority of the votes
// does. Both are zero if too few votes count. The caller holds m.mu.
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
	firstToExpire := all[q-1] // of the majority that lasts longest
	return firstToExpire.from, firstToExpire.until.Sub(firstToExpire.from)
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
	v.gone = true
	v.released = true
	m.cause = cause
	m.updateExpiry()
	m.mu.Unlock()
	v.hold.Unregister()
	m.checkExpiry()
}

// updateExpiry sets the timer for the moment at which fewer than a majority of the votes have a lease left, or
// marks the hold as lost if that moment has passed. The caller holds m.mu.
//
// The engine's own timer counts from the last renewal by a majority. That is too late once a vote of that
// majority has ended, because the hold then depends on votes that may have been renewed earlier.
func (m *majorityHold) updateExpiry() {
	from, duration := m.leaseLocked()
	driftMargin := duration/100 + 2*time.Millisecond // for servers whose clocks run fast: 102 ms of 10 s
	left := untilByEitherClock(from.Add(duration - driftMargin))
	if m.ending || m.lostErr != nil {
		return
	}
	switch {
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
	lose := m.onLost
	end := m.lostErr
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

// isOver reports whether the hold has ended, or is being released.
func (m *majorityHold) isOver() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.ending || m.lostErr != nil
}

// refill asks server i for the vote that is missing, if the server votes. It does not wait for the reply.
func (m *majorityHold) refill(i int) {
	p := m.claimer.redlock.peers[i]
	if !p.votes() {
		return
	}
	attempt, report := m.beginRefill(i)
	if report == nil {
		return
	}
	p.redlock.background.Go(refill{hold: m, peer: p, index: i, attempt: attempt, report: report}.run)
}

// beginRefill returns a new attempt with which to ask server i for a missing vote, and registers it, so that a
// release can wait for its outcome. report is nil, and the caller must not ask, if the previous attempt is
// still open or the hold is being released.
//
// The caller passes nil to report when the vote has joined the hold, or else the result of each try to cancel
// the attempt. Each attempt has its own state, so a late report cannot affect the next attempt.
func (m *majorityHold) beginRefill(i int) (a server.Attempt, report func(error)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	lastIsOpen := m.refills[i] != nil && !m.refills[i].done
	if m.ending || lastIsOpen {
		return server.Attempt{}, nil
	}
	state := &cancelState{started: true}
	m.refills[i] = state
	report = func(err error) {
		m.mu.Lock()
		state.record(err)
		m.mu.Unlock()
		driver.Signal(m.releaseProgress)
	}
	return m.series.attempt(m.claimer.perServer[i]), report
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
			votes[i] = v.hold.Part.AttemptID
		}
	}
	m.mu.Unlock()
	return proposer{m.claimer, votes}.write(ctx, core.Value{Text: text, Token: m.token}, m.nextWrite)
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
	m.claimer.redlock.callers.Add(1) // Each caller may have a pipeline of its own to each server.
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

// awaitLateVote is the last step of a release. The arbiter, which is the server that decides whose turn it is,
// may have voted too late to join the hold. That vote alone would refuse the next TryAcquire, so awaitLateVote
// waits until its cancellation has succeeded or failed, for one timeout at most.
func (m *majorityHold) awaitLateVote(ctx context.Context) {
	l := m.claimer.redlock
	arbiter := l.arbiter()
	var limit <-chan time.Time // made only if there is something to wait for
	for {
		m.mu.Lock()
		cancellation := m.unjoinedVotes[arbiter]
		m.mu.Unlock()
		if !cancellation.unfinished() || cancellation.err != nil {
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

// releaseVote releases one vote, and retries in the background if its server does not reply.
func (m *majorityHold) releaseVote(i int, v *vote) {
	l := m.claimer.redlock
	p := l.peers[i]
	try := func(ctx context.Context) error { return m.tryRelease(ctx, v) }
	ctx, cancel := context.WithTimeout(context.Background(), min(4*p.replyTimeout(), l.opts.ReleaseTimeout))
	err := try(ctx)
	cancel()
	if err != nil {
		if !wire.IsServerError(err) {
			p.recordError(err)
		}
		p.retryCancel(try)
	}
	// If the acquire has waited at this server, requests of its earlier rounds may still arrive there, and must
	// be cancelled. That also ends the vote, so it comes last: a release that found no vote would report a
	// loss.
	if m.requests != nil && m.requests.peer == p {
		m.requests.cancelOthers(nil)
	}
	v.hold.Unregister() // Forget the vote even if the server has never confirmed the release.
}

// tryRelease sends one request to release a vote, and wakes Release. A vote that had ended is no error.
func (m *majorityHold) tryRelease(ctx context.Context, v *vote) error {
	begun := time.Now()
	err := v.hold.Release(ctx)
	m.mu.Lock()
	v.recordRelease(begun, err)
	m.mu.Unlock()
	driver.Signal(m.releaseProgress)
	if errors.Is(err, core.ErrLost) {
		return nil
	}
	return err
}

// releaseResult reports whether the outcome of the release is known, and returns it. The release succeeds when
// a majority of the servers is free of the hold. The next holder needs a majority that is also up, so the
// release waits for that as long as any reply is still expected.
func (m *majorityHold) releaseResult() (done bool, err error) {
	l := m.claimer.redlock
	arbiter := l.arbiter()
	m.mu.Lock()
	defer m.mu.Unlock()
	if v := m.votes[arbiter]; v != nil && !v.released && v.releaseErr == nil {
		return false, nil // The server that decides whose turn is next has yet to reply.
	}
	servers := m.countReleases()
	if servers.freeAndUsable < l.quorum && servers.awaited > 0 {
		return false, nil
	}
	if servers.free >= l.quorum {
		stillHeld := count(m.votes, func(v *vote) bool { return v != nil && !v.gone })
		if stillHeld < l.quorum { // The hold had lost its majority before the release.
			return true, server.Lost("too few servers still had it")
		}
		return true, nil
	}
	// Too many servers have failed. The retries continue in the background, so the error is returned only once.
	if m.reportedFailure {
		return true, nil
	}
	m.reportedFailure = true
	return true, l.explain(NoMajority, "", joinErrors(servers.errs))
}

// releaseCounts are the numbers of servers in each state of a release.
type releaseCounts struct {
	free          int     // have nothing of the hold
	freeAndUsable int     // those among the free that had a vote, or are up
	awaited       int     // may still have a vote, and have not failed
	errs          []error // of those that may still have a vote, and have failed
}

// countReleases counts the servers by how far the release has got there. The caller holds m.mu.
func (m *majorityHold) countReleases() (n releaseCounts) {
	for i, p := range m.claimer.redlock.peers {
		free, err := m.isFreeAt(i)
		switch {
		case free:
			n.free++
			// A server that gave no vote and is down is free of the hold, but cannot vote for the next holder.
			if m.votes[i] != nil || p.up() {
				n.freeAndUsable++
			}
		case err == nil:
			n.awaited++
		default:
			// Not wrapped: what timed out was one request, and not the release.
			n.errs = append(n.errs, fmt.Errorf("%s: %v", p.addr, err)) //nolint:errorlint // See above.
		}
	}
	return n
}

// isFreeAt reports whether server i is free of the hold: it has confirmed that, or is known to have given no
// vote. A server that was asked for a vote and did not reply may have given one. An error means that the release
// should not wait for the server any longer. The caller holds m.mu.
func (m *majorityHold) isFreeAt(i int) (bool, error) {
	if v := m.votes[i]; v != nil && !v.released {
		if v.triedEnough {
			return false, v.releaseErr
		}
		return false, nil
	}
	if lateVote := &m.unjoinedVotes[i]; lateVote.unfinished() {
		return false, lateVote.err
	}
	if newVote := m.refills[i]; newVote != nil && newVote.unfinished() {
		return false, newVote.err
	}
	return true, nil
}
