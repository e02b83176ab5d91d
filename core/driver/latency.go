package driver

import (
	"sync"
	"time"
)

// A Latency lets timeouts follow a backend that is slow but works, up to half of the lease, beyond which no
// hold would last. A timeout that was always so long would let a dead connection stall its
// caller for minutes. So timeouts grow only after slow requests, and return to their usual length when no
// request has been slow for a lease. The zero value is ready to use.
type Latency struct {
	mu      sync.Mutex
	lease   time.Duration // the longest one in use
	timeout peak          // of the requests that timed out
	reply   peak          // of those that got a reply
}

// A peak is the longest recent duration.
type peak struct {
	took  time.Duration
	until time.Time
}

func (p *peak) get() time.Duration {
	if p.took > 0 && time.Now().After(p.until) {
		p.took = 0
	}
	return p.took
}

func (p *peak) add(took, keep time.Duration) {
	if old := p.get(); took > old/2 {
		*p = peak{max(took, old), time.Now().Add(keep)}
	}
}

// slowRequest is the duration below which a request changes no timeout.
const slowRequest = time.Second

// timeoutMemory is how long a timeout counts at most. That is enough for a retry to show whether the backend is slow.
// With a long lease, each dead connection would otherwise double the time that the next one costs.
const timeoutMemory = 30 * time.Second

// AllowLease tells l that holds with that lease use the backend.
func (l *Latency) AllowLease(lease time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lease = max(l.lease, lease)
}

// Record notes how long a request took until it succeeded or timed out.
func (l *Latency) Record(took time.Duration, timedOut bool) {
	if took < slowRequest {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if timedOut {
		l.timeout.add(took, min(l.lease, timeoutMemory))
	} else {
		l.reply.add(took, l.lease)
	}
}

// RequestTimeout returns how long a request may take: usual, or twice as long as a recent request. So
// the timeout doubles each time that it has run out, but without a reply only up to a quarter of the lease.
func (l *Latency) RequestTimeout(usual time.Duration) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(usual, min(2*l.timeout.get(), l.lease/4), min(2*l.reply.get(), l.lease/2))
}

// releaseTimeout returns how long a release may take: usual, or three times as long as a recent reply,
// because a release may need several requests. An outage does not lengthen it. l may be nil.
func (l *Latency) releaseTimeout(usual time.Duration) time.Duration {
	if l == nil {
		return usual
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(usual, min(3*l.reply.get(), l.lease/2))
}
