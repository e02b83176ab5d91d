package waiting

import (
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/postgres/internal/holds"
)

const (
	// Where permits are held only briefly, most waits end within maxQuickPause. A notification costs
	// more than a few polls, and not only here: the server commits all transactions that notify one
	// after the other, including those of the application.
	maxQuickPause = 8 * time.Millisecond

	minPollInterval = 50 * time.Millisecond
	maxPollInterval = time.Second
)

// A permitPoll is the backoff of a semaphore's first waiter. That waiter polls quickly at first, and slowly once it
// listens for releases.
type permitPoll struct {
	quickPause  time.Duration   // the next pause, until the waiter listens
	interval    time.Duration   // the mean pause from then on
	listener    *holds.Listener // nil until the waiter listens
	flags       []int64         // the notify flags that are set; the statement that gets a permit clears them
	checkLimits bool            // the next attempt also asks whether somebody uses a larger limit
}

func (p *permitPoll) isListening() bool { return p.listener != nil }

func (p *permitPoll) jitteredInterval() time.Duration { return p.interval/2 + rand.N(p.interval) }

// released returns a channel that receives after a release, or nil until the waiter listens.
func (p *permitPoll) released() <-chan struct{} {
	if !p.isListening() {
		return nil
	}
	return p.listener.C
}

// backOff doubles the pause, after one that no release has ended.
func (p *permitPoll) backOff() {
	if !p.isListening() {
		p.quickPause *= 2
		return
	}
	p.interval = min(2*p.interval, maxPollInterval)
	p.checkLimits = true
}

// resetBackoff follows a release.
func (p *permitPoll) resetBackoff() {
	p.interval = minPollInterval
	p.checkLimits = false
}

func (p *permitPoll) stopListening() {
	if p.isListening() {
		p.listener.Close()
	}
}
