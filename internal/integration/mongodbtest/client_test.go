//go:build unix

package mongodbtest

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/mongodb"
)

// weakest are the settings of an application that cares least about consistency.
const weakest = "&w=0&readConcernLevel=available&readPreference=secondaryPreferred"

func TestPairTakesTwoCommands(t *testing.T) {
	t.Parallel()
	p := newProcess(t, byURL(sharedURL(t)), mongodb.Options{Collection: newCollection(), Lease: longLease})
	require.NoError(t, acquire(t, p, "x").Release(t.Context()))
	// The first release may start a sweep in the background, so only the commands for this lock count.
	count := func() int {
		return len(slices.DeleteFunc(p.sent(""), func(c bson.Raw) bool { return !strings.Contains(c.String(), `"lx"`) }))
	}
	before, checks := count(), len(p.sent("listCollections"))
	for range 5 {
		require.NoError(t, acquire(t, p, "x").Release(t.Context()))
	}
	require.Equal(t, 10, count()-before)
	require.Len(t, p.sent("listCollections"), checks)
}

func TestRenewalsAreBatched(t *testing.T) {
	t.Parallel()
	p := newProcess(t, byURL(sharedURL(t)), mongodb.Options{Collection: newCollection(), Lease: 12 * time.Second})
	// Leases count from before their requests, so those of concurrent acquires are due together,
	// however slow the server is.
	handles, errs := make([]core.Handle, 40), make([]error, 40)
	var acquires sync.WaitGroup
	for i := range handles {
		acquires.Go(func() { handles[i], errs[i] = p.NewLock(fmt.Sprint(i)).Acquire(t.Context()) })
	}
	acquires.Wait()
	require.NoError(t, errors.Join(errs...))
	defer runtime.KeepAlive(handles)
	eventually(t, "one command renews several holds", func() bool {
		return slices.ContainsFunc(p.sent("update"), func(c bson.Raw) bool { return c.Lookup("updates", "1").Type == bson.TypeEmbeddedDocument })
	})
}

func TestClientSettingsDoNotWeakenLocks(t *testing.T) {
	t.Parallel()
	refusing := bson.NewRegistry()
	refusing.RegisterTypeEncoder(reflect.TypeFor[int64](), bson.ValueEncoderFunc(func(bson.EncodeContext, bson.ValueWriter, reflect.Value) error {
		return errors.New("the application's codec was used")
	}))
	client := byURL(sharedURL(t) + weakest).SetRegistry(refusing).SetBSONOptions(&options.BSONOptions{OmitEmpty: true}).
		SetServerAPIOptions(options.ServerAPI(options.ServerAPIVersion1).SetStrict(true))
	p := newProcess(t, client, mongodb.Options{Collection: newCollection()})
	report, err := p.Check(t.Context())
	require.NoError(t, err)
	require.Equal(t, "are woken by a change stream", report.Facts["waiters"])

	_, err = p.List(t.Context(), "")
	require.NoError(t, err)
	require.NotEmpty(t, p.sent("find"))
	for _, c := range p.sent("find") {
		require.Equal(t, "majority", c.Lookup("readConcern", "level").StringValue())
		require.Zero(t, c.Lookup("$readPreference"))
	}
	require.NotEmpty(t, p.sent("findAndModify"))
	for _, c := range p.sent("findAndModify") {
		require.Equal(t, "majority", c.Lookup("writeConcern", "w").StringValue())
		require.True(t, c.Lookup("writeConcern", "j").Boolean())
	}

	require.NoError(t, p.Close())
	require.NoError(t, p.client.Ping(t.Context(), nil), "the client stays connected")
}

func TestLockIsNoPartOfATransaction(t *testing.T) {
	t.Parallel()
	opts := mongodb.Options{Collection: newCollection()}
	a, b := newProcess(t, byURL(sharedURL(t)), opts), newProcess(t, byURL(sharedURL(t)), opts)
	require.NoError(t, a.client.UseSession(t.Context(), func(ctx context.Context) error {
		session := mongo.SessionFromContext(ctx)
		require.NoError(t, session.StartTransaction())
		h, err := a.NewLock("x").TryAcquire(ctx)
		require.NoError(t, err)
		require.NoError(t, core.WriteValue(ctx, h, "kept"))
		_, err = a.Check(ctx)
		require.NoError(t, err)
		return session.AbortTransaction(ctx)
	}))
	for _, c := range a.sent("") {
		require.Zero(t, c.Lookup("txnNumber"), "%v", c)
	}
	_, err := b.NewLock("x").TryAcquire(t.Context())
	require.ErrorIs(t, err, core.ErrNotAcquired)
	value, err := core.ReadValue(t.Context(), b.NewLock("x"))
	require.NoError(t, err)
	require.Equal(t, "kept", value.Text)
}

func TestLostReplyOfAWrite(t *testing.T) {
	t.Parallel()
	proxy := faultproxy.New(t, byURL(sharedURL(t)).Hosts[0])
	p := newProcess(t, byURL("mongodb://"+proxy.Addr()+"/?directConnection=true&retryWrites=true"), mongodb.Options{Collection: newCollection(), Lease: longLease})
	require.NoError(t, acquire(t, p, "x").Release(t.Context())) // From now on the provider swaps without a read.
	proxy.SetHook(faultproxy.OnReply("lastErrorObject", faultproxy.Cut))
	h := acquire(t, p, "x")
	proxy.SetHook(faultproxy.OnReply("lastErrorObject", faultproxy.Cut))
	require.NoError(t, h.Release(t.Context()), "the release must not mistake its own work for a loss")
	all, err := p.List(t.Context(), "")
	require.NoError(t, err)
	require.Empty(t, all)
}

func TestDisconnectedClient(t *testing.T) {
	t.Parallel()
	p := newProcess(t, byURL(sharedURL(t)), mongodb.Options{})
	require.NoError(t, p.client.Disconnect(t.Context()))
	_, err := p.NewLock("x").Acquire(t.Context())
	require.ErrorIs(t, err, core.ErrClosed)
	require.ErrorContains(t, err, "close the provider first")
}

func TestUnsuitableCollection(t *testing.T) {
	t.Parallel()
	db := connect(t, byURL(sharedURL(t))).Database("test")
	view, validated, foreign := newCollection(), newCollection(), newCollection()
	require.NoError(t, db.CreateView(t.Context(), view, "other", bson.A{}))
	require.NoError(t, db.CreateCollection(t.Context(), validated, options.CreateCollection().SetValidator(bson.M{"email": bson.M{"$exists": true}})))
	_, err := db.Collection(foreign).InsertOne(t.Context(), bson.M{"_id": "lx", "version": "one"})
	require.NoError(t, err)
	requireUnsafeCollectionsRefused(t, db, "capped"+view, "collated"+view, "series"+view, sharedURL(t))
	for collection, fix := range map[string]string{view: "ordinary collection", validated: "without a validator", foreign: "collection of their own"} {
		_, err := core.Within(newProcess(t, byURL(sharedURL(t)), mongodb.Options{Collection: collection}).NewLock("x"), hangLimit).Acquire(t.Context())
		require.ErrorIs(t, err, errors.ErrUnsupported)
		require.ErrorContains(t, err, fix)
	}
}

// requireUnsafeCollectionsRefused creates three collections that would break exclusion, and tries to use them by url.
func requireUnsafeCollectionsRefused(t *testing.T, db *mongo.Database, capped, collated, series, url string) {
	t.Helper()
	for _, c := range []struct {
		name, problem string
		opts          *options.CreateCollectionOptionsBuilder
	}{
		{capped, "is capped", options.CreateCollection().SetCapped(true).SetSizeInBytes(4096)},
		{collated, "has a collation", options.CreateCollection().SetCollation(&options.Collation{Locale: "en", NumericOrdering: true})},
		{series, "timeseries", options.CreateCollection().SetTimeSeriesOptions(options.TimeSeries().SetTimeField("at"))},
	} {
		require.NoError(t, db.CreateCollection(t.Context(), c.name, c.opts))
		p := newProcess(t, byURL(url), mongodb.Options{Collection: c.name})
		_, err := core.Within(p.NewLock("x"), hangLimit).Acquire(t.Context())
		require.ErrorIs(t, err, errors.ErrUnsupported)
		require.ErrorContains(t, err, c.problem)
		require.Empty(t, p.sent("findAndModify"))
	}
}

// A TTL index deletes only documents that contain a date.
func TestDocumentsHaveNoDate(t *testing.T) {
	t.Parallel()
	name := newCollection()
	p := newProcess(t, byURL(sharedURL(t)), mongodb.Options{Collection: name, Lease: longLease})
	defer runtime.KeepAlive(acquire(t, p, "x"))
	stored, err := p.client.Database("test").Collection(name).FindOne(t.Context(), bson.M{"_id": "lx"}).Raw()
	require.NoError(t, err)
	require.NotContains(t, stored.String(), "$date")
}

func TestSweepKeepsValuesAndOtherDocuments(t *testing.T) {
	t.Parallel()
	name := newCollection()
	p := newProcess(t, byURL(sharedURL(t)), mongodb.Options{Collection: name})
	ctx, collection := t.Context(), p.client.Database("test").Collection(name)
	require.NoError(t, acquire(t, p, "unused").Release(ctx))
	h := acquire(t, p, "valued")
	require.NoError(t, core.WriteValue(ctx, h, "kept"))
	require.NoError(t, h.Release(ctx))
	require.NoError(t, p.Close())
	_, err := collection.UpdateMany(ctx, bson.M{"_id": bson.M{"$ne": ".sweep"}}, bson.M{"$inc": bson.M{"version": -(401 * 24 * time.Hour).Microseconds()}})
	require.NoError(t, err)
	_, err = collection.InsertOne(ctx, bson.M{"_id": "the application's", "version": 1})
	require.NoError(t, err)
	var unused []any // More than one batch.
	for i := range 2500 {
		unused = append(unused, bson.M{"_id": fmt.Sprint("lé", i), "version": int64(1), "value": []byte{}})
	}
	_, err = collection.InsertMany(ctx, unused)
	require.NoError(t, err)

	p = newProcess(t, byURL(sharedURL(t)), mongodb.Options{Collection: name})
	_, err = p.Inspect(ctx, "never used") // Its reads create documents.
	require.NoError(t, err)
	n, err := p.Sweep(ctx)
	require.NoError(t, err)
	require.Equal(t, 1+len(unused), n)
	var left []string
	require.NoError(t, collection.Distinct(ctx, "_id", bson.M{"_id": bson.M{"$ne": ".sweep"}}).Decode(&left))
	require.ElementsMatch(t, []string{"lvalued", "the application's"}, left)
}

// withDeadHolder returns a collection in which a process has died with the lock "x", and a lease of 2 s. The
// document is the first one that a real holder has sent, so it does not matter what has become of that hold.
func withDeadHolder(t *testing.T) (collection string) {
	p := newProcess(t, byURL(sharedURL(t)), mongodb.Options{Collection: newCollection(), Lease: 2 * time.Second})
	acquire(t, p, "x")
	commands := p.sent("findAndModify")
	grant := slices.IndexFunc(commands, func(c bson.Raw) bool { return c.Lookup("update", "value").Type == bson.TypeBinary })
	collection = newCollection()
	_, err := connect(t, byURL(sharedURL(t)+"&w=majority")).Database("test").Collection(collection).InsertOne(t.Context(), commands[grant].Lookup("update").Document())
	require.NoError(t, err)
	return collection
}

// The document keeps the timers, so waiters that each leave before a dead holder's lease is over follow it together.
func TestShortLivedWaitersFollowADeadHolder(t *testing.T) {
	t.Parallel()
	opts := mongodb.Options{Collection: withDeadHolder(t), Lease: 2 * time.Second, ClockSkew: time.Hour}
	eventually(t, "a process gets the lock", func() bool {
		p := newProcess(t, byURL(sharedURL(t)), opts)
		defer p.Close()
		_, err := core.Within(p.NewLock("x"), time.Second).Acquire(t.Context())
		return err == nil
	})
}

// A new primary whose clock is ahead sees a lease as expired while its holder still relies on it. A short
// lease, whose renewals do not arrive, looks the same to a process that has not watched it.
func TestTryAllowsForClockSkew(t *testing.T) {
	t.Parallel()
	collection := withDeadHolder(t)
	exact := newProcess(t, byURL(sharedURL(t)), mongodb.Options{Collection: collection, ClockSkew: time.Millisecond})
	eventually(t, "the lease has expired by the server's clock", func() bool {
		all, err := exact.List(t.Context(), "x")
		return err == nil && len(all) == 0
	})
	careful := newProcess(t, byURL(sharedURL(t)), mongodb.Options{Collection: collection, ClockSkew: time.Hour})
	_, err := careful.NewLock("x").TryAcquire(t.Context())
	require.ErrorIs(t, err, core.ErrNotAcquired)
	acquire(t, careful, "x") // A waiter needs no clock.
}
