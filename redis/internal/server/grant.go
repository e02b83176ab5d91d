package server

import (
	"time"

	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A Grant is the notification that an attempt holds the object.
type Grant struct {
	Fence    uint64
	from     time.Time // not after the duration began at the server
	duration time.Duration
	Made     time.Time // when the grant was made, as far as is known; for the observer
	ms       int64     // the server's time at which it was made, or was found to be valid
}

// Stale reports whether too little of a grant is left to confirm it: the process
// was paused, or the message was late.
func (g Grant) Stale() bool { return g.left() < g.duration/4 }

// left returns for how much longer the grant is sure to be valid.
func (g Grant) left() time.Duration { return time.Until(g.from.Add(g.duration)) }

// A lastRefusal is a time before every grant to an attempt: the server has replied that the
// attempt waits, or has not been asked yet.
type lastRefusal struct {
	sent time.Time // before the request
	ms   int64     // the server's time in its reply; 0: not known
}

// estimateGrantTime returns two times for a grant that has arrived now: from, which is not after
// the grant was made, and seems, the best estimate of when it was made. The grant was made for
// duration, at the server's time ms, and after the refusal.
//
// So before.sent is a safe value of from, by the clock of this process. If that was so long ago
// that little of the duration would be left, the time that the server has counted from the
// refusal to the grant is added, less 1 % for a clock that runs fast. If the server's clock was
// set back between the two, the grant seems older than it is; if it was set after both, nothing
// changes.
//
// If the clock was set forward between them, the grant seems newer. So from is never later than
// the server's last reply suggests. If that reply too is from before the clock was set, the grant
// usually seems to have been made after it arrived; then the server is asked. Only if the message
// was also late, by more than the clock was set, does this process trust the grant for too long,
// until its immediate renewal gets a reply; but then every lease of that server has expired
// early.
func estimateGrantTime(now time.Time, before lastRefusal, duration time.Duration, ms int64, clock *wire.Clock) (from, seems time.Time) {
	if clock == nil {
		return before.sent, now
	}
	at, known := clock.Local(ms)
	if !known || at.After(now) {
		return before.sent, now
	}
	if now.Sub(before.sent) < duration/4 || before.ms == 0 {
		return before.sent, at
	}
	counted := time.Duration(ms-before.ms-1) * time.Millisecond // Both times were truncated.
	return before.sent.Add(max(0, min(counted-counted/100, at.Sub(before.sent)))), at
}
