//go:build unix

package mongodbtest

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/mongodb"
)

func TestOneChangeStreamWakesAllWaiters(t *testing.T) {
	t.Parallel()
	// A longer lease costs each waiter a request after its grant.
	opts := mongodb.Options{Collection: newCollection(), Lease: driver.MaxWaitLease, Poll: longLease}
	a, b := newProcess(t, byURL(sharedURL(t)), opts), newProcess(t, byURL(sharedURL(t)), opts)
	names := []string{"x", "ü\x00", "$z"}
	var holds []core.Handle
	var waiters []func() core.Handle
	for _, name := range names {
		holds, waiters = append(holds, acquire(t, a, name)), append(waiters, queue(t, b, name))
	}
	// One more waiter keeps the stream open while the commands are counted. At the end of a stream, killCursors
	// can overtake a getMore. The driver then opens another cursor, which the provider closes at once.
	acquire(t, a, "last")
	queue(t, b, "last")
	waiting := len(names) + 1
	b.awaitIdleStream(t)
	reads, streams := len(b.sent("findAndModify")), len(b.sent("aggregate"))
	for i, h := range holds {
		require.NoError(t, h.Release(t.Context()))
		require.Greater(t, waiters[i]().Token(), h.Token())
	}
	reads = len(b.sent("findAndModify")) - reads
	streams = len(b.sent("aggregate")) - streams
	require.NoError(t, b.Close())

	// The events carry the grants. Only a stream that times out, as in a stall of the machine, is opened
	// again. The provider reports that, and each waiter reads after the failure and after the new start.
	failures := len(b.observed(core.EventDegraded))
	require.LessOrEqual(t, streams, failures*waiting, "new streams")
	require.LessOrEqual(t, reads, 3*failures*waiting, "reads")
}

// A stream ends soon after its last waiter, and with its provider.
func TestAStreamLeavesNoCursor(t *testing.T) {
	t.Parallel()
	opts := mongodb.Options{Collection: newCollection(), Lease: longLease, Poll: longLease}
	a, b := newProcess(t, byURL(sharedURL(t)), opts), newProcess(t, byURL(sharedURL(t)), opts)
	noCursor := func() bool {
		found, err := a.client.Database("admin").Aggregate(t.Context(), []bson.M{
			{"$currentOp": bson.M{"allUsers": true, "idleCursors": true}},
			{"$match": bson.M{"ns": "test." + opts.Collection, "cursor": bson.M{"$exists": true}}},
		})
		var cursors []bson.Raw
		return err == nil && found.All(t.Context(), &cursors) == nil && len(cursors) == 0
	}
	for _, closes := range []bool{false, true} {
		h, granted := acquire(t, a, "x"), queue(t, b, "x")
		require.Eventually(t, func() bool { return !noCursor() }, time.Minute, 10*time.Millisecond, "the stream is open")
		require.NoError(t, h.Release(t.Context()))
		require.NoError(t, granted().Release(t.Context()))
		if closes {
			require.NoError(t, b.Close())
		}
		require.Eventually(t, noCursor, time.Minute, 10*time.Millisecond, "closes: %v", closes)
	}
}

func TestWaiterSurvivesADroppedCollection(t *testing.T) {
	t.Parallel()
	opts := mongodb.Options{Collection: newCollection(), Lease: longLease}
	a, b := newProcess(t, byURL(sharedURL(t)), opts), newProcess(t, byURL(sharedURL(t)), opts)
	h, granted := acquire(t, a, "x"), queue(t, b, "x")
	b.awaitIdleStream(t)
	require.NoError(t, a.client.Database("test").Collection(opts.Collection).Drop(t.Context()))
	require.Greater(t, granted().Token(), h.Token())
	require.ErrorIs(t, h.Release(t.Context()), core.ErrLost)
}

func TestBrokenChangeStreamIsReportedOnce(t *testing.T) {
	t.Parallel()
	proxy := faultproxy.New(t, byURL(sharedURL(t)).Hosts[0])
	opts := mongodb.Options{Collection: newCollection(), Lease: longLease}
	a, b := newProcess(t, byURL(sharedURL(t)), opts), newProcess(t, byURL("mongodb://"+proxy.Addr()+"/?directConnection=true"), opts)
	// The server refuses a stage with a corrupted name, and the connection stays open.
	proxy.SetHook(func(e faultproxy.Event) faultproxy.Action {
		if at := bytes.Index(e.Data, []byte("$changeStream")); at >= 0 {
			e.Data[at+1] = 'X'
		}
		return faultproxy.Forward
	})
	h, granted := acquire(t, a, "x"), queue(t, b, "x")
	eventually(t, "the stream has failed several times", func() bool { return len(b.sent("aggregate")) > 2 })
	require.Len(t, b.observed(core.EventDegraded), 1)
	proxy.SetHook(nil)
	eventually(t, "the stream is open", func() bool { return len(b.observed(core.EventRecovered)) > 0 })
	require.NoError(t, h.Release(t.Context()))
	granted()
}

func TestPollingOpensNoChangeStream(t *testing.T) {
	t.Parallel()
	opts := mongodb.Options{Collection: newCollection(), Lease: longLease, Polling: true}
	a, b := newProcess(t, byURL(sharedURL(t)), opts), newProcess(t, byURL(sharedURL(t)), opts)
	h, granted := acquire(t, a, "x"), queue(t, b, "x")
	require.NoError(t, h.Release(t.Context()))
	granted()
	require.Empty(t, b.sent("aggregate"))
}

func TestStandaloneServer(t *testing.T) {
	t.Parallel()
	server := testenv.NewMongoDB(t, testenv.MongoDBConfig{Standalone: true})
	opts := mongodb.Options{Lease: longLease}
	a, b := newProcess(t, byURL(server.URL()), opts), newProcess(t, byURL(server.URL()), opts)
	report, err := a.Check(t.Context())
	require.NoError(t, err)
	require.Equal(t, "standalone server", report.Facts["deployment"])
	require.Equal(t, "poll", report.Facts["waiters"])

	h, granted := acquire(t, a, "x"), queue(t, b, "x")
	eventually(t, "the observer gets an event", func() bool { return len(b.observed(core.EventDegraded)) > 0 })
	require.ErrorIs(t, b.observed(core.EventDegraded)[0].Err, errors.ErrUnsupported)
	require.NoError(t, h.Release(t.Context()))
	next := granted()
	require.Greater(t, next.Token(), h.Token())

	require.NoError(t, server.Members[0].Kill())
	require.NoError(t, server.Members[0].Start(t.Context()))
	all, err := newProcess(t, byURL(server.URL()), opts).List(t.Context(), "x")
	require.NoError(t, err)
	require.Equal(t, next.Token(), all[0].Holders[0].Token, "the grant has survived the crash")
}
