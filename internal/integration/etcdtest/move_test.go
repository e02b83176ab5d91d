//go:build unix

package etcdtest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/etcd"
	"github.com/distlock/distlock-go/internal/testenv"
)

// restart restarts a cluster of one, which begins a new Raft term, and waits until the providers reach it.
func restart(t *testing.T, e *testenv.Etcd, providers ...*etcd.Provider) {
	t.Helper()
	require.NoError(t, e.Members[0].Stop(testContext(t)))
	require.NoError(t, e.Members[0].Start(t.Context()))
	awaitReplies(t, providers...)
}

func awaitReplies(t *testing.T, providers ...*etcd.Provider) {
	t.Helper()
	for _, p := range providers {
		eventually(t, "the provider gets a reply", func() bool {
			_, err := p.Inspect(testContext(t), "any")
			return err == nil
		})
	}
}

// keysOn returns the keys of attempts on an etcd lease.
func (c *client) keysOn(t *testing.T, id clientv3.LeaseID) (keys []string) {
	t.Helper()
	reply, err := c.TimeToLive(testContext(t), id, clientv3.WithAttachedKeys())
	require.NoError(t, err)
	for _, key := range reply.Keys {
		if !strings.HasPrefix(string(key), "distlock/lease/") {
			keys = append(keys, string(key))
		}
	}
	return keys
}

// A leader that resumes after a pause revokes the leases that it knew. The test does so in its place.
func TestAFormerLeaderCannotRevokeARenewedHold(t *testing.T) {
	e := newServer(t)
	p, c := newProviderWithOneLease(t, e)
	text, err := core.Export(t.Context(), acquire(t, p.NewLock("imported")))
	require.NoError(t, err)
	imported, err := core.Import(t.Context(), p.NewLock("imported"), text)
	require.NoError(t, err)
	h := acquire(t, p.NewLock("a"))
	first, second := startWait(t, p, p.NewLock("a")), startWait(t, p, p.NewLock("a"))
	holders := func() (all []core.Holder) {
		for _, name := range []string{"a", "imported"} {
			shown, err := p.Inspect(testContext(t), name)
			require.NoError(t, err)
			all = append(all, core.Holder{ID: shown[0].Holders[0].ID, Token: shown[0].Holders[0].Token})
		}
		return all
	}
	before := holders()

	for range 2 {
		known := c.leases(t)
		require.Len(t, known, 1)
		restart(t, e, p)
		require.NoError(t, core.Do(testContext(t), p.NewLock("on the old lease"), func(context.Context) error { return nil }))
		require.NoError(t, renew(t, p))
		eventually(t, "the waiters have moved too", func() bool {
			return !strings.Contains(strings.Join(c.keysOn(t, known[0].ID), " "), "/a/")
		})
		_, err = c.Revoke(testContext(t), known[0].ID)
		require.NoError(t, err)
		require.NoError(t, renew(t, p))
		require.Equal(t, before, holders())
	}

	fresh, _ := newProvider(t, e)
	requireHeldElsewhere(t, fresh.NewLock("a"))
	require.NoError(t, core.WriteValue(testContext(t), h, "after the move"))
	require.NoError(t, imported.Release(testContext(t)))
	text, err = core.Export(testContext(t), h)
	require.NoError(t, err)
	h, err = core.Import(testContext(t), fresh.NewLock("a"), text)
	require.NoError(t, err)
	for _, granted := range []func() core.Handle{first, second} {
		require.NoError(t, h.Release(testContext(t)))
		next := granted()
		require.Greater(t, next.Token(), h.Token())
		h = next
	}
}

// The server executes the moves, but the provider gets only errors, and so knows neither where its keys
// are nor their revisions.
func TestAHoldIsNotRenewedUntilItsMoveIsConfirmed(t *testing.T) {
	e := newServer(t)
	p, c := newProvider(t, e)
	written, released, exported := acquire(t, p.NewLock("written")), acquire(t, p.NewLock("released")), acquire(t, p.NewLock("exported"))
	restart(t, e, p)

	var confirm atomic.Bool
	loseMoves := func(_ context.Context, message any) error {
		if reply, ok := message.(*pb.TxnResponse); ok && !confirm.Load() && len(reply.Responses) > 0 {
			// Only a move has a nested transaction here, and a put or a read of a key on a lease in it.
			if nested := reply.Responses[0].GetResponseTxn(); nested != nil && len(nested.Responses) > 0 {
				if nested.Responses[0].GetResponsePut() != nil || nested.Responses[0].GetResponseRange() != nil {
					return status.Error(codes.DataLoss, "the test has lost the reply")
				}
			}
		}
		return nil
	}
	c.onMessage.Store(&loseMoves)
	_, err := core.Export(testContext(t), exported)
	require.ErrorContains(t, err, "the test has lost the reply")
	require.NoError(t, released.Release(testContext(t)))

	confirm.Store(true)
	require.NoError(t, core.WriteValue(testContext(t), written, "value"))
	text, err := core.Export(testContext(t), exported)
	require.NoError(t, err)
	imported, err := core.Import(testContext(t), p.NewLock("exported"), text)
	require.NoError(t, err)
	require.NoError(t, imported.Release(testContext(t)))
	require.NoError(t, written.Release(testContext(t)))
	require.Empty(t, c.keys(t, "distlock/lock/"))
}

// A former leader has never had the leases that were granted after the election.
func TestAFormerLeaderDoesNotEndALease(t *testing.T) {
	p, c := newProvider(t, newServer(t))
	h := acquire(t, p.NewLock("a"))
	formerLeader := func(_ context.Context, message any) error {
		if reply, ok := message.(*pb.LeaseKeepAliveResponse); ok {
			reply.Header.RaftTerm, reply.TTL = reply.Header.RaftTerm-1, 0
		}
		return nil
	}
	c.onMessage.Store(&formerLeader)
	require.ErrorContains(t, renew(t, p), "earlier Raft term")
	c.onMessage.Store(nil)
	require.NoError(t, renew(t, p))
	require.NoError(t, h.Err())
}

// No renewal is due during the test.
func TestARevocationIsReportedAtOnce(t *testing.T) {
	p, c := newProvider(t, newServer(t))
	for _, watched := range []bool{false, true} {
		h := acquire(t, p.NewLock("a"))
		id := c.leases(t)[0].ID
		eventually(t, "the lease has its key", func() bool { return !watched || len(c.keys(t, "distlock/lease/")) == 1 })
		_, err := c.Revoke(testContext(t), id)
		require.NoError(t, err)
		requireLost(t, h, "revoked")
	}
}

// The gRPC proxy keeps a renewal waiting until it sends its own, which is not due during the test.
func TestARevocationIsReportedAtOnceBehindTheGRPCProxy(t *testing.T) {
	e := newServer(t)
	proxy, err := e.StartProxy(t.Context())
	require.NoError(t, err)
	p, c := newClient(t, proxy).provider(t, etcd.Options{}), newClient(t, e.Addrs()...)
	awaitReplies(t, p)
	h := acquire(t, p.NewLock("a"))
	require.NoError(t, renew(t, p))
	eventually(t, "the lease has its key", func() bool { return len(c.keys(t, "distlock/lease/")) == 1 })
	_, err = c.Revoke(testContext(t), c.leases(t)[0].ID)
	require.NoError(t, err)
	requireLost(t, h, "revoked")
}

func TestBreakFollowsAKeyThatMoves(t *testing.T) {
	e := newServer(t)
	p, _ := newProvider(t, e)
	operator, c := newProvider(t, e)
	h := acquire(t, p.NewLock("a"))
	restart(t, e, p, operator)
	c.nextTxn(func(_ *pb.TxnRequest, send func() error) error {
		return errors.Join(renew(t, p), send())
	})
	ended, err := operator.Break(testContext(t), core.KindLock, "a")
	require.NoError(t, err)
	require.Equal(t, 1, ended)
	require.ErrorIs(t, h.Release(testContext(t)), core.ErrLost)
}

// The test makes the move that was in flight during the export.
func TestImportFollowsAKeyThatMoves(t *testing.T) {
	p, c := newProvider(t, newServer(t))
	move := func() {
		reply, err := c.Get(testContext(t), "distlock/lock/a/", clientv3.WithPrefix())
		require.NoError(t, err)
		lease, err := c.Grant(testContext(t), 3600)
		require.NoError(t, err)
		kv := reply.Kvs[0]
		value := fmt.Sprintf(`{"id":"%x-%d",%s`, kv.Lease, kv.ModRevision, kv.Value[1:])
		_, err = c.Put(testContext(t), string(kv.Key), value, clientv3.WithLease(lease.ID))
		require.NoError(t, err)
	}
	text, err := core.Export(testContext(t), acquire(t, p.NewLock("a")))
	require.NoError(t, err)
	move()
	h, err := core.Import(testContext(t), p.NewLock("a"), text)
	require.NoError(t, err)

	move()
	_, err = core.Import(testContext(t), p.NewLock("a"), text)
	require.ErrorIs(t, err, core.ErrLost)
	require.NoError(t, h.Release(testContext(t)))
}

// After a restore with raised revisions, a key can be older than the provider remembers. The test gets
// there by raising the revision in the replies to transactions.
func TestAKeyThatHasGoneBackEndsItsHold(t *testing.T) {
	e := newServer(t)
	p, c := newProvider(t, e)
	other := newClient(t, e.Addrs()...)
	written, moved := acquire(t, p.NewLock("written")), acquire(t, p.NewLock("moved"))
	restart(t, e, p)
	raise := func(ctx context.Context, message any) error {
		reply, ok := message.(*pb.TxnResponse)
		if !ok || len(reply.Responses) == 0 || reply.Responses[0].GetResponseTxn() == nil {
			return nil
		}
		reply.Header.Revision++
		_, err := other.Put(ctx, "other", "")
		return err
	}
	c.onMessage.Store(&raise)
	require.NoError(t, renew(t, p))
	c.onMessage.Store(nil)

	require.ErrorIs(t, core.WriteValue(testContext(t), written, "value"), core.ErrLost)
	restart(t, e, p)
	require.NoError(t, renew(t, p))
	requireLost(t, moved, "replaced")
}
