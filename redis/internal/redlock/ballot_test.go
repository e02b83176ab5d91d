package redlock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAPauseOfTheProcessMakesNoReplyLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 100 * time.Millisecond
		resumes := time.Now().Add(time.Second)
		// No timer fires during the pause, and the reply is read soon after it.
		after := func(d time.Duration) <-chan time.Time { return time.After(max(d, time.Until(resumes))) }
		reply := make(chan struct{})
		time.AfterFunc(time.Until(resumes)+timeout/4, func() { close(reply) })
		require.True(t, endsWithin(reply, timeout, after))

		begun := time.Now()
		require.False(t, endsWithin(make(chan struct{}), timeout, after))
		require.Equal(t, timeout, time.Since(begun), "a silent server gets no more time")
	})
}
