//go:build unix

package redlocktest

import (
	"io"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
)

// A proxy resets the connection to the first server, and delivers the request after the retry was granted and
// released, or refused. The vote that this request gets must not block the lock for a lease.
func TestARequestThatArrivesAfterItsRetry(t *testing.T) {
	t.Parallel()
	for _, refused := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := simulate(t)
			own, other := s.providers[0].NewLock("a"), s.providers[1].NewLock("a")
			require.NoError(t, tryAndRelease(t, own)) // The servers load the scripts.
			held, err := other.TryAcquire(t.Context())
			require.NoError(t, err)
			if !refused {
				require.NoError(t, held.Release(t.Context()))
			}
			time.Sleep(20 * time.Millisecond)

			arrive := s.servers[0].resetNext()
			require.Equal(t, refused, tryAndRelease(t, own) != nil)
			require.NoError(t, held.Release(t.Context()))
			time.Sleep(20 * time.Millisecond)
			arrive()
			require.ErrorIs(t, tryAndRelease(t, other), core.ErrNotAcquired, "the late request was not executed")
			time.Sleep(2100 * time.Millisecond) // the request's time limit, with the margin
			require.NoError(t, tryAndRelease(t, other))
		})
	}
}

// A server that refuses the retry of a request is asked again like any other, because the last holder's release may
// be on its way.
func TestAServerThatRefusesARetryIsAskedAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := simulateServers(t, 4)
		own, other := s.open(t, 0, 1, 2).NewLock("a"), s.open(t, 3, 1, 2).NewLock("a")
		require.NoError(t, tryAndRelease(t, own)) // The servers load the scripts.
		held, err := other.TryAcquire(t.Context())
		require.NoError(t, err)
		time.Sleep(20 * time.Millisecond)
		s.servers[1].resetNext()
		s.servers[2].resetNext()
		time.AfterFunc(30*time.Millisecond, func() { _ = held.Release(t.Context()) })
		require.NoError(t, tryAndRelease(t, own))
	})
}

// A vote for a permit joins the hold late, while another server still refuses and is asked again. The late vote must stay.
func TestALateVoteForAPermitIsKept(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const limit, refuser, late = 8, 3, 4
		s := simulateServers(t, 7)
		own, other := s.open(t, 0, 1, 2, refuser, late).NewSemaphore("a", limit), s.open(t, refuser, 5, 6).NewSemaphore("a", limit)
		require.NoError(t, tryAndRelease(t, own)) // The servers load the scripts.
		for range limit {
			_, err := other.TryAcquire(t.Context())
			require.NoError(t, err)
			time.Sleep(20 * time.Millisecond)
		}
		for range 5 { // The permit is random, and the fault showed in every permit but the first.
			s.servers[late].stall(25 * time.Millisecond)
			h, err := own.TryAcquire(t.Context())
			require.NoError(t, err)
			time.Sleep(500 * time.Millisecond)
			_, votes := s.servers[late].Members("distlock:{a}:sem")
			require.Len(t, votes, 1)
			require.NoError(t, h.Release(t.Context()))
			time.Sleep(20 * time.Millisecond)
		}
	})
}

// A waiter's first request gets no reply, and its next one gets the vote. The release also cancels that first request.
// If the cancellation came first, it would end the vote, and the release would report a loss.
func TestAReleaseComesBeforeTheCancellationOfAnEarlierRequest(t *testing.T) {
	t.Parallel()
	for stall := time.Second; stall < 8*time.Second; stall += 250 * time.Millisecond {
		for refusals := range int32(4) {
			synctest.Test(t, func(t *testing.T) { releaseAfterStall(t, stall, refusals) })
		}
	}
}

// releaseAfterStall gets a permit from a bare majority that stalls. At the release, one server refuses a number of connections.
func releaseAfterStall(t *testing.T, stall time.Duration, refusals int32) {
	s := simulateServers(t, 3)
	s.lease = 2 * time.Second // A round then ends before its requests time out.
	permit := s.open(t, 0, 1, 2).NewSemaphore("a", 2)
	require.NoError(t, tryAndRelease(t, permit)) // The servers load the scripts.
	s.servers[2].down.Store(true)
	s.servers[0].stall(stall)
	s.servers[1].stall(stall)
	h, err := permit.Acquire(t.Context())
	require.NoError(t, err)
	time.Sleep(3 * time.Second)

	var requests atomic.Int32
	refuse := func(func()) error {
		if requests.Add(1) <= refusals {
			return &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
		}
		return nil
	}
	s.servers[0].intercept.Store(&refuse)
	s.servers[1].stall(100 * time.Millisecond) // The release is decided after the other server's retries.
	require.NoError(t, h.Release(t.Context()), "after a stall of %v and %d refusals", stall, refusals)
}

// tryAndRelease returns the error of a TryAcquire or of its release, when their requests in the background have ended.
func tryAndRelease(t *testing.T, l core.Lock) error {
	h, err := l.TryAcquire(t.Context())
	if err == nil {
		err = h.Release(t.Context())
	}
	time.Sleep(20 * time.Millisecond)
	return err
}

// resetNext fails the next request with its connection. The function that it returns delivers that request.
func (s *stallingServer) resetNext() (deliver func()) {
	var request func()
	reset := func(do func()) error {
		request = do
		s.intercept.Store(nil)
		return io.EOF
	}
	s.intercept.Store(&reset)
	return func() { request() }
}
