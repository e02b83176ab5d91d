package redlock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis/internal/server"
)

// A vote is the hold on one server. The mutex of its majorityHold guards it.
type vote struct {
	hold       *server.Hold
	until      time.Time // a lower bound of its lease's end
	from       time.Time // when the lease began, at the latest
	gone       bool      // the server says that it has ended
	refilledAt time.Time // when it was given, if it was asked for again and does not count yet; see refill.go

	released    bool  // it was released, or had ended
	timeouts    int   // release requests that timed out
	triedEnough bool  // Release does not wait for further tries
	releaseErr  error // of the last try
}

// counts reports whether there is a vote that counts towards the majority; see refill.
func (v *vote) counts() bool { return v != nil && !v.gone && v.refilledAt.IsZero() }

// renewed records that the server has begun a lease after from. Replies may overtake
// each other, so the lease only grows.
func (v *vote) renewed(from time.Time, lease time.Duration) {
	if from.After(v.from) {
		v.from = from
		v.until = from.Add(lease)
	}
}

// maxReleaseTries is the number of requests without a reply after which a release no longer waits
// for a server. Each request takes a few times that server's replyTimeout.
const maxReleaseTries = 3

// recordRelease stores the result of a try to release the vote, which began at that time.
func (v *vote) recordRelease(begun time.Time, err error) {
	hadEnded := errors.Is(err, core.ErrLost)
	if hadEnded {
		v.gone = true
	}
	if err == nil || hadEnded {
		v.released = true
	}
	v.releaseErr = err
	if errors.Is(err, context.DeadlineExceeded) {
		v.releaseErr = fmt.Errorf("no reply within %v", time.Since(begun).Round(time.Millisecond))
		v.timeouts++
	}
	// A server that has timed out may only be slow, so Release waits for it for up to maxReleaseTries timeouts.
	// Otherwise Release waits for no further try.
	mayBeSlow := v.timeouts > 0 && v.timeouts < maxReleaseTries
	if !mayBeSlow {
		v.triedEnough = true
	}
}
