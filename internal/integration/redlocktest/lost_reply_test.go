//go:build unix

package redlocktest

import (
	"context"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/redis"
)

// A fakeReplyError is an error reply from a server.
type fakeReplyError string

func (r fakeReplyError) Error() string { return string(r) }
func (fakeReplyError) RedisError()     {}

// noEffect lists the errors and replies that prove that a request for a vote had no effect.
var noEffect = map[string]any{
	"no connection": &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED},
	"loading":       fakeReplyError("LOADING Redis is loading the dataset in memory"),
	"busy":          fakeReplyError("BUSY Redis is busy running a script"),
	"too late":      []any{int64(-1), int64(0), time.Now().UnixMilli()},
	"quarantine":    []any{int64(-3), int64(1000), time.Now().UnixMilli()},
}

// A voteFaultHook is a hook for the requests for votes that go to one server. Everything else
// passes.
type voteFaultHook struct {
	outcome    any         // one of noEffect
	losesReply atomic.Bool // lose the reply to the next executed request, then set intercepts
	intercepts atomic.Bool // each request gets outcome, and does not reach the server
}

func (*voteFaultHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (h *voteFaultHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		return h.process([]goredis.Cmder{cmd}, func() error { return next(ctx, cmd) })
	}
}

func (h *voteFaultHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		return h.process(cmds, func() error { return next(ctx, cmds) })
	}
}

func (h *voteFaultHook) process(cmds []goredis.Cmder, send func() error) error {
	i := slices.IndexFunc(cmds, func(cmd goredis.Cmder) bool { // The fifth key is the guard.
		return strings.HasPrefix(cmd.Name(), "eval") && cmd.Args()[2] == 5
	})
	if i < 0 {
		return send()
	}
	outcome := h.outcome
	if !h.intercepts.Load() {
		if err := send(); err != nil || !h.losesReply.Swap(false) {
			return err
		}
		h.intercepts.Store(true)
		outcome = io.EOF
	}
	if err, failed := outcome.(error); failed {
		cmds[i].SetErr(err)
		return err
	}
	cmds[i].(interface{ SetVal(any) }).SetVal(outcome)
	return nil
}

// openWithHook returns a provider that reaches one of the servers through the hook.
func (ss *serverSet) openWithHook(t *testing.T, server int, s *voteFaultHook) *redis.RedLock {
	t.Helper()
	var clients []goredis.UniversalClient
	for _, node := range ss.RedisNodes {
		c := node.Client()
		t.Cleanup(func() { _ = c.Close() })
		clients = append(clients, c)
	}
	clients[server].AddHook(s)
	p, err := redis.NewRedLock(clients, &ss.opts)
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.Close() })
	return p
}

// A server votes and its reply is lost. A later request that has no effect does not prove
// that there is no vote.
func TestAVoteWhoseReplyWasLostIsReleased(t *testing.T) {
	t.Parallel()
	for name, outcome := range noEffect {
		for behind, at := range []string{"the arbiter", "another server"} {
			t.Run(name+" at "+at, func(t *testing.T) {
				t.Parallel()
				f, arbiter := newLongLeaseServerSet(t)
				server, s := (arbiter+behind)%3, &voteFaultHook{outcome: outcome}
				s.losesReply.Store(true)
				h, err := f.openWithHook(t, server, s).NewLock("a").Acquire(t.Context())
				require.NoError(t, err)
				require.Eventually(t, s.intercepts.Load, hangLimit, tick, "the server votes")
				require.NoError(t, h.Release(t.Context()))
				require.Eventually(t, func() bool { return !f.holds(t, server, "a") }, hangLimit, tick, "the vote is released")
			})
		}
	}
}

// A waiter gets its turn, and with it the arbiter's vote. It then wins with the votes of the
// other servers, because its request to the arbiter has no effect.
func TestAnUnusedTurnIsReleased(t *testing.T) {
	t.Parallel()
	for name, outcome := range noEffect {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, arbiter := newLongLeaseServerSet(t)
			h, err := f.open(t).NewLock("a").Acquire(t.Context())
			require.NoError(t, err)
			f.waitForAllVotes(t, "a")
			s := &voteFaultHook{outcome: outcome}
			got := acquireAsync(t, f.openWithHook(t, arbiter, s).NewLock("a"))
			c := f.RedisNodes[arbiter].Client()
			defer c.Close()
			require.Eventually(t, func() bool { return c.Exists(t.Context(), f.opts.Namespace+":{a}:q").Val() == 1 }, hangLimit, tick, "somebody waits")
			s.intercepts.Store(true)
			require.NoError(t, h.Release(t.Context()))
			require.NoError(t, awaitHandle(t, got).Release(t.Context()))
			require.Eventually(t, func() bool { return !f.holds(t, arbiter, "a") }, hangLimit, tick, "the vote is released")
		})
	}
}

// The requests of an attempt that the arbiter has refused may reach the other servers after
// the release, and get their votes. The next caller would then see the free lock as held.
func TestARefusedTryLeavesAMajorityFree(t *testing.T) {
	t.Parallel()
	w := newProxiedServerSet(t, 3)
	w.opts.Lease, w.opts.Timeout = longLease, longLease
	h, err := w.serverSet.open(t).NewLock("a").Acquire(t.Context())
	require.NoError(t, err)
	w.waitForAllVotes(t, "a")
	slow, silent := (w.arbiter()+1)%3, (w.arbiter()+2)%3
	for _, i := range []int{slow, silent} {
		w.proxies[i].Stall(faultproxy.Up)
		defer w.proxies[i].Heal()
	}
	l := w.open(t).NewLock("a")
	got := make(chan error, 1)
	go func() {
		_, err := l.TryAcquire(t.Context())
		got <- err
	}()
	returned := func() bool { return len(got) > 0 }
	time.Sleep(time.Second)
	require.False(t, returned(), "TryAcquire returned while it could still get two votes")
	w.proxies[slow].Heal()
	require.Eventually(t, returned, hangLimit, tick, "TryAcquire waits only for a majority")
	require.ErrorIs(t, <-got, core.ErrNotAcquired)
	require.NoError(t, h.Release(t.Context()))
}
