package driver

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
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
	replied time.Duration // the last reply came at that time or later
	first   time.Duration // when the first unanswered request was sent
	last    time.Duration // when the last one was still unanswered
	active  atomic.Bool   // first and last are set; a release reads it without Engine.mu
}

// recordReply ends the stall. The reply came at the given time or later.
func (s *stall) recordReply(at time.Duration) {
	s.replied = max(s.replied, at)
	if s.active.Load() {
		s.active.Store(false)
	}
}

// recordUnanswered adds a request that is still unanswered now, unless the backend has replied since it was sent.
func (s *stall) recordUnanswered(sent, now time.Duration) {
	if sent < s.replied {
		return
	}
	if !s.lasts(now) {
		s.first = sent
	}
	s.first = min(s.first, sent)
	s.last = now
	s.active.Store(true)
}

func (s *stall) lasts(now time.Duration) bool { return s.active.Load() && now-s.last < stallMemory }

func (s *stall) length() time.Duration { return s.last - s.first }

// provesReply reports whether a request with the result err shows that the backend replies. ctxErr is the error
// of the request's context. Once that has ended, a holder proves nothing: it may have been seen long ago.
func provesReply(err, ctxErr error) bool {
	if err == nil {
		return true
	}
	return errors.Is(err, core.ErrNotAcquired) && ctxErr == nil
}

// provesSilence reports whether a request that has failed with err, after the time took, counts as unanswered.
// A loss says nothing either way, because a backend may know of it without a reply.
func provesSilence(err, ctxErr error, took time.Duration) bool {
	if errors.Is(err, core.ErrNotAcquired) || errors.Is(err, core.ErrLost) {
		return false
	}
	if errors.Is(ctxErr, context.Canceled) && took < stallTimeout {
		return false // The caller left before even a healthy backend must have replied.
	}
	return ctxErr != nil || errors.Is(err, core.ErrUnavailable)
}
