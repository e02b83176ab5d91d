package redlock

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAPauseOfTheProcessMakesNoReplyLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 100 * time.Millisecond
		resumes := time.Now().Add(time.Second)
		// No timer fires during the pause, and the reply is read soon after it.
		after := func(d time.Duration) <-chan time.Time { return time.After(max(d, time.Until(resumes))) }
		reply := make(chan struct{})
		time.AfterFunc(time.Until(resumes)+timeout/4, func() { close(reply) })
		if !endsWithin(reply, timeout, after) {
			t.Error("a reply soon after the pause counts as late")
		}

		begun := time.Now()
		if endsWithin(make(chan struct{}), timeout, after) {
			t.Error("a silent server counts as having replied")
		}
		if waited := time.Since(begun); waited != timeout {
			t.Errorf("waited %v for a silent server, want %v", waited, timeout)
		}
	})
}
