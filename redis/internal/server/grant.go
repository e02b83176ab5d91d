package server

import (
	"time"

	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A Grant is the notification that an attempt holds the object.
type Grant struct {
	Token        uint64
	from         time.Time // not after the duration began at the server
	duration     time.Duration
	Made         time.Time // when the grant was made, as far as is known; for the observer
	serverMillis int64     // the server's time at which it was made, or was found to be valid
}

// Stale reports whether too little of a grant is left to confirm it: the process
// was paused, or the message was late.
func (g Grant) Stale() bool { return g.left() < g.duration/4 }

// left returns for how much longer the grant is sure to be valid.
func (g Grant) left() time.Duration { return time.Until(g.from.Add(g.duration)) }

// A lastRefusal is a time before every grant to an attempt: the server has replied that the
// attempt waits, or has not been asked yet.
type lastRefusal struct {
	sent         time.Time // before the request
	serverMillis int64     // the server's time in its reply; 0: not known
}

// estimateGrantTime converts the server's time of a grant, grantMillis, to the local clock. The grant lasts for
// duration, and its message has arrived at now. The result earliest is not after the grant was made, so the
// duration can safely be counted from it. The result likely is the best estimate.
//
// The server's clock may be set at any time. If it was set back between the refusal and the grant, the grant seems
// older than it is, which is safe. If it was set after both, nothing changes.
//
// If it was set forward between them, the grant seems newer. So earliest is never later than the server's last
// reply suggests. If that reply too is from before the clock was set, the grant usually seems to have been made
// after it arrived. It is then counted from the refusal, and the waiter asks the server if that leaves too little.
// Only if the message was also late, by more than the clock was set, does this process trust the grant for too
// long, until its immediate renewal gets a reply; but then every lease of that server has expired early.
func estimateGrantTime(
	now time.Time, refusal lastRefusal, duration time.Duration, grantMillis int64, clock *wire.Clock,
) (earliest, likely time.Time) {
	// The grant was made after the last refused request was sent, so refusal.sent is always safe.
	if clock == nil {
		return refusal.sent, now
	}
	likely, known := clock.Local(grantMillis)
	if !known || likely.After(now) {
		return refusal.sent, now
	}
	refusalIsRecent := now.Sub(refusal.sent) < duration/4
	if refusalIsRecent || refusal.serverMillis == 0 {
		return refusal.sent, likely
	}

	// Counting from so old a refusal would leave little of the duration. Add the time that the server has measured
	// from the refusal to the grant, less 1 ms because both times were truncated, and 1 % for a clock that runs fast.
	elapsed := time.Duration(grantMillis-refusal.serverMillis-1) * time.Millisecond
	elapsed -= elapsed / 100
	elapsed = min(elapsed, likely.Sub(refusal.sent))
	return refusal.sent.Add(max(0, elapsed)), likely
}
