package driver

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// A Primary is the server that a provider's address leads to. It is what a backend supplies for a [Failover].
// Its errors have a class, and its methods must return promptly when ctx ends.
type Primary interface {
	// Read opens a new connection to the address, and returns what it finds there. Read must fail on a replica.
	// Its error must come from [errclass.RefuseFailover] behind a pooler, or if the server hides its identity. Two calls may overlap.
	Read(ctx context.Context) (Sighting, error)

	// Mark replaces the marker over a new connection, in one atomic step, if the server and its marker are still
	// those of seen. Otherwise Mark does nothing, and returns nil.
	Mark(ctx context.Context, seen Sighting, marker string) error

	// LeaveOthers ends the use of every connection for which [Failover.Connected] was called with another server.
	// No request that begins afterwards may be sent on one.
	LeaveOthers(server string)
}

// A Sighting is the result of one check of the address: which server a new connection has reached, and its marker.
type Sighting struct {
	Server string    // the identity of the server: it differs on a replica, and after a restart
	Marker string    // as [Primary] has stored it, or ""
	Now    time.Time // the server's clock

	// Process is "" unless the server can restart within one process, as PostgreSQL does after a crash. Then it is
	// the identity of that process, and Server differs after such a restart too.
	Process string
}

// A Failover keeps one holder across a failover or a restart of the server, whatever the new primary has missed
// and whatever the old one still does. It serves one engine; see Config.Failover. A nil Failover does nothing.
//
// The server stores a marker: its identity, and when a client first found it. The time of one marker is an epoch.
// While the provider holds or waits, it checks the marker every 3 s over a new connection, and replaces one that
// is missing or names another server. The rule has two halves:
//
//   - A hold belongs to the epoch in which its acquire began. The hold ends when the provider meets another server
//     or marker, and at the latest 10 s after the last successful check began.
//   - No acquire begins until the marker is as old as the pause.
//
// Handles of two epochs then never report holding a lock at the same time, under these conditions:
//
//  1. All processes have a Failover and the same address.
//  2. Once a connection has reached the new primary, none that begins more than S later reaches the old one.
//  3. The pause exceeds 10 s + S by 1 %, and the server's clock does not jump forward during it.
//  4. A connection keeps its server.
//  5. A former primary returns only after a restart, or with its successor's marker, and not within a pause.
//  6. After the pause, the new primary applies no more changes of the old one, as one of two masters might.
//
// Proof: the new marker has a time T at which a connection had reached the new primary. By 2, every successful
// check of the old epoch began before T + S, so its holds end before T + S + 10 s. By 3, new acquires begin later.
// By 4, 6 and [Failover.Connected], one server makes all grants and renewals of an epoch.
//
// A check counts only by what it has read. So it does not matter if the write of a marker fails, loses its reply,
// or outlives its process or context; a duplicate finds the marker changed. A marker that is lost begins
// another epoch. A process that was paused finds its deadline passed, on either of its clocks.
type Failover struct {
	pause   time.Duration
	primary Primary
	engine  *Engine

	checking chan struct{}           // full during a check
	retry    Backoff                 // after failed checks; only the checkTimer uses it
	current  atomic.Pointer[epoch]   // or nil; written under mu
	latest   atomic.Pointer[epoch]   // the same, but it stays when the epoch ends
	refused  atomic.Pointer[refusal] // the last one, or nil

	sentDegraded atomic.Bool // the observer has got EventDegraded for a pause, and no EventRecovered since

	mu      sync.Mutex
	lastErr error         // of the last check
	checked chan struct{} // closed and replaced when a check or an epoch has ended
}

const (
	// trustFor is how long a check vouches for its epoch. All processes rely on each other's, so it must never grow.
	trustFor = 10 * time.Second

	checkInterval = 3 * time.Second
	checkTimeout  = 4 * time.Second // After a check that hangs, there is time for another.

	// freshFor is how long after a check an acquire may begin. A later hold might end before the next check does.
	freshFor = checkInterval + checkTimeout

	minPause = trustFor + time.Second
	maxPause = time.Hour

	failoverOption core.Option = "Failover"
)

// NewFailover returns a Failover with that pause, or nil if the pause is 0. The error matches core.ErrInvalid.
func NewFailover(pause time.Duration, primary Primary) (*Failover, error) {
	if pause == 0 {
		return nil, nil
	}
	if pause < minPause || pause > maxPause {
		return nil, errclass.Invalid("%v is %v; it must be from %v to %v: add to %v the time in which a change of the address reaches all clients",
			failoverOption, pause, minPause, maxPause, minPause)
	}
	return &Failover{
		pause:    pause,
		primary:  primary,
		checking: make(chan struct{}, 1),
		retry:    Backoff{Min: 2 * minCheckInterval, Max: 2 * time.Second},
		checked:  make(chan struct{}),
	}, nil
}

// A refusal is an error of errclass.RefuseFailover that a check has returned. Some poolers show only in some checks, so no
// acquire begins for refusalMemory afterwards.
type refusal struct {
	err   error
	until time.Time
}

const refusalMemory = 30 * time.Second

// recentRefusal returns the error of a refusal that still counts, or nil.
func (f *Failover) recentRefusal() error {
	if r := f.refused.Load(); r != nil && time.Now().Before(r.until) {
		return r.err
	}
	return nil
}

var (
	errOtherServer   = errors.New("the server has restarted, or another one has become the primary")
	errOtherMarker   = errors.New("the server's failover marker was deleted or replaced")
	errMarkerChanges = errclass.New(core.NotReady, errors.New("the failover marker keeps changing"), "the address must lead to one primary")
)

// Connected must be called with the identity of the server of each connection for locks, before its first request,
// and after [Primary] LeaveOthers can find the connection. If that is not the server of the epoch, all holds
// end. So the caller must hold no mutex that a release needs.
func (f *Failover) Connected(server string) {
	if f == nil {
		return
	}
	// Even if the latest epoch has ended, Settled must learn that requests may go to two servers.
	f.mu.Lock()
	if ep := f.latest.Load(); ep != nil && ep.marker.server != server {
		ep.sawOtherServer.Store(true)
	}
	f.mu.Unlock()

	if ep := f.current.Load(); ep != nil && ep.marker.server != server {
		f.end(ep, errOtherServer)
		f.engine.checks.hurry()
	}
}

// Settled reports whether all requests that began at that time or later have reached one server, whose pause is
// over. Otherwise a backend must not change the holds of others by what such a request has returned: its next
// request may reach a server that has another clock and other holders. Before the first epoch, Settled is true.
func (f *Failover) Settled(since time.Time) bool {
	if f == nil {
		return true
	}
	ep := f.latest.Load()
	if ep == nil {
		return true
	}
	oneServer := ep.ready.Load() && !ep.sawOtherServer.Load() && !since.Before(ep.soleSince)
	return oneServer && time.Until(ep.opens) <= 0
}

// Holding reports whether the provider holds anything. One that only waits should give up its connections when a
// check finds the server full, because the checks of all holders need one.
func (f *Failover) Holding() bool {
	f.engine.mu.Lock()
	defer f.engine.mu.Unlock()
	return f.engine.holds.first != nil
}

// Verify returns an error if the setup is refused, or the login or a setting is wrong. It writes nothing, and an
// outage is no error. A backend calls Verify when it opens, which saves the first acquire its check.
func (f *Failover) Verify(ctx context.Context) error {
	if f == nil {
		return nil
	}
	if err := f.check(ctx, readOnly); !core.Retryable(err) {
		return err
	}
	return nil
}

// checkRegularly is the background check that the server is still the primary. It returns the interval until
// the next call.
func (f *Failover) checkRegularly(ctx context.Context) time.Duration {
	const jitter = checkInterval / 10
	if ep := f.current.Load(); ep.isFresh() {
		// Verify and Check make the same check. If one of them has just done so, wait out the rest of the interval.
		sinceLastCheck := time.Since(ep.trust.Load().began)
		const recent = checkInterval - 2*jitter // less than any regular interval, which jitter shortens
		if sinceLastCheck < recent {
			return checkInterval - sinceLastCheck
		}
	}
	if err := f.check(ctx, mayMark); err != nil {
		if f.current.Load() != nil {
			f.retry.Reset() // The holds of this epoch end unless a check succeeds soon, so do not back off.
		}
		return f.retry.Next()
	}
	f.retry.Reset()
	return checkInterval - rand.N(jitter)
}

// A markerAccess says whether a check may write the server's marker.
type markerAccess int

const (
	readOnly markerAccess = iota
	mayMark
)

// check finds out, by the marker on the server, whether a failover has happened, and passes the result to the
// acquires that wait for it. Only one check runs at a time.
func (f *Failover) check(ctx context.Context, access markerAccess) error {
	if err := f.engine.Usable(ctx); err != nil {
		return err
	}
	select {
	case f.checking <- struct{}{}:
		defer func() { <-f.checking }()
	case <-ctx.Done():
		return f.engine.callError(ctx, ctx.Err())
	}
	err := f.readOrMark(ctx, access)
	if ctx.Err() != nil { // An interrupted check says nothing about the server, so only its caller gets the result.
		return f.engine.callError(ctx, err)
	}
	f.publishResult(err)
	return err
}

// publishResult stores the result of a check, and wakes the acquires that wait for one.
func (f *Failover) publishResult(err error) {
	explained := core.Explain(err)
	setupRefused := explained.Class == core.Unsupported && explained.Option == failoverOption
	if setupRefused {
		f.refused.Store(&refusal{err, time.Now().Add(refusalMemory)})
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lastErr = err
	f.wakeAcquires()
}

// readOrMark reads the server's marker, and ends, continues or begins an epoch accordingly. If the server has no
// valid marker, readOrMark writes one, if access allows that, and reads again: the write of another process
// may have won, so only what was read counts.
func (f *Failover) readOrMark(ctx context.Context, access markerAccess) error {
	const maxReads = 3
	for range maxReads {
		result := f.read(ctx)
		if result.err != nil {
			return result.err
		}
		wanted, stored := markerFor(result.seen)
		f.endOtherEpoch(wanted)
		if stored {
			f.confirm(wanted, wanted.age(result.seen.Now), result.trust)
			return nil
		}
		if access == readOnly {
			return nil
		}
		mark := func(ctx context.Context) error { return f.primary.Mark(ctx, result.seen, wanted.String()) }
		if err := withCheckTimeout(ctx, mark); err != nil {
			return err
		}
	}
	return errMarkerChanges
}

// withCheckTimeout limits one request. Its own timeout must not look like the end of an acquire's context.
func withCheckTimeout(ctx context.Context, request func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	err := request(limited)
	if err != nil && expired(limited) && ctx.Err() == nil {
		return errclass.New(core.Unreachable, fmt.Errorf("no reply on a new connection within %v", checkTimeout), "")
	}
	return err
}

// endOtherEpoch ends the current epoch, and so its holds, if the marker m that a check has found shows another
// server or another epoch, or if the check has come too late.
func (f *Failover) endOtherEpoch(m marker) {
	ep := f.current.Load()
	if ep == nil {
		return
	}
	switch {
	case ep.marker.server != m.server:
		f.moveToServer(ep, m.server)
	case ep.marker.epoch != m.epoch:
		f.end(ep, errOtherMarker)
	default:
		f.endIfExpired(ep)
	}
}

// moveToServer ends ep, and gives up the connections to all servers but the given one. The releases of the lost
// holds wait until then, so that they reach the new primary.
func (f *Failover) moveToServer(ep *epoch, server string) {
	left := make(chan struct{})
	ep.leaving.Store(&left)
	f.end(ep, errOtherServer)
	f.primary.LeaveOthers(server)
	close(left)
}

// confirm records that a check has found the valid marker m, which has the given age. It extends the current
// epoch to the deadlines in t, or begins an epoch if there is none. The caller has ended any epoch of another marker.
func (f *Failover) confirm(m marker, age time.Duration, t *trust) {
	f.mu.Lock()
	if ep := f.current.Load(); ep != nil {
		ep.trust.Store(t)
		ep.expiry.Reset(time.Until(t.expires.Time()))
		f.mu.Unlock()
		return
	}
	ep := f.newEpoch(m, age, t)
	f.current.Store(ep)
	previous := f.latest.Swap(ep)
	f.mu.Unlock()

	// The new epoch is the current one before LeaveOthers, and admits acquires only afterwards. So a connection to
	// another server is either left here, or ends the epoch in Connected.
	f.primary.LeaveOthers(m.server)
	ep.markReady(previous)
}

// newEpoch returns an epoch whose grants begin when its marker is as old as the pause, and which ends by itself
// unless a later check extends it. The caller holds f.mu.
func (f *Failover) newEpoch(m marker, age time.Duration, t *trust) *epoch {
	ep := &epoch{failover: f, marker: m, opens: time.Now().Add(f.pause - age)}
	ep.trust.Store(t)
	ep.expiry = time.AfterFunc(time.Until(t.expires.Time()), func() { f.endIfExpired(ep) })
	return ep
}

func (f *Failover) endIfExpired(ep *epoch) {
	if cause := ep.err(); cause != nil {
		f.end(ep, cause)
	}
}

// end ends an epoch, unless it has ended already, and makes all of its holds lost. A hold that begins at the same
// time may be missed here, but then finds ep.cause by itself in hold.start.
func (f *Failover) end(ep *epoch, cause error) {
	f.mu.Lock()
	if ep.cause.CompareAndSwap(nil, &cause) {
		ep.expiry.Stop()
		f.current.Store(nil)
		f.wakeAcquires()
	}
	f.mu.Unlock()
	for _, h := range f.engine.allHolds() {
		if h.epoch == ep {
			h.lose(cause)
		}
	}
}

// wakeAcquires wakes the acquires that wait for a check. The caller holds f.mu.
func (f *Failover) wakeAcquires() {
	close(f.checked)
	f.checked = make(chan struct{})
}

// lastCheck returns a channel that is closed at the next change, and the error of the last check.
func (f *Failover) lastCheck() (changed <-chan struct{}, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.checked, f.lastErr
}

// close stops the timer of the epoch. The checks have ended.
func (f *Failover) close() {
	if f == nil {
		return
	}
	if ep := f.current.Load(); ep != nil {
		f.end(ep, core.ErrClosed)
	}
}
