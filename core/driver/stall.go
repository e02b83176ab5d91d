package driver

import (
	"sync/atomic"
	"time"
)

const (
	// stallTimeout is how long a healthy backend may take. A younger request says nothing about the
	// backend if it is still in flight, or if its caller has cancelled it.
	stallTimeout = 100 * time.Millisecond

	// stallMemory is how long a stall outlasts its last unanswered request. It spans the gap between
	// callers that come once a minute, and between two collections of a gauge.
	stallMemory = 2 * time.Minute
)

// A stall is the run of requests that the backend has left unanswered since its last reply; see
// core.Activity.Stalled. An error that matches core.ErrUnavailable is no reply. A stall grows only with
// its requests, because a process that asks nothing learns nothing. The times are since Engine.start.
type stall struct {
	replied     time.Duration // the last reply came at that time or later
	first, last time.Duration // when the first request was sent, and when the last was still unanswered
	active      atomic.Bool   // first and last are set; a release reads it without Engine.mu
}

// reply ends the stall. The reply came at the given time or later.
func (s *stall) reply(at time.Duration) {
	s.replied = max(s.replied, at)
	if s.active.Load() {
		s.active.Store(false)
	}
}

// miss adds a request that is still unanswered now, unless the backend has replied since it was sent.
func (s *stall) miss(sent, now time.Duration) {
	if sent < s.replied {
		return
	}
	if !s.lasts(now) {
		s.first = sent
	}
	s.first, s.last = min(s.first, sent), now
	s.active.Store(true)
}

func (s *stall) lasts(now time.Duration) bool { return s.active.Load() && now-s.last < stallMemory }
