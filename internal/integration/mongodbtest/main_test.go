//go:build unix

package mongodbtest

import (
	"context"
	"crypto/rand"
	"os"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/event"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/mongodb"
)

func TestMain(m *testing.M) { os.Exit(locktest.Tidy(m).Run()) }

const (
	// hangLimit only ends a test that hangs.
	hangLimit = 2 * time.Minute

	// longLease outlasts hangLimit, also with its third. So no waiter gets a lock by an expiry, or by
	// the read that it makes in case that events were lost.
	longLease = time.Hour
)

// sharedURL returns the URL of the replica set that all tests share, and must not harm.
func sharedURL(t *testing.T) string {
	t.Helper()
	testenv.SkipIfListed(t, "mongodb")
	url := os.Getenv(testenv.MongoDBVar)
	if url == "" {
		require.NotEqual(t, "1", os.Getenv(testenv.RequireServers), testenv.MongoDBVar+" is not set")
		t.Skip(testenv.MongoDBVar + " is not set")
	}
	return url
}

func newCollection() string { return "locks_" + rand.Text() }

// A process has a client, as an application would, and a provider over it.
type process struct {
	*mongodb.Provider
	client *mongo.Client

	mu       sync.Mutex
	commands []*event.CommandStartedEvent
	events   []core.Event
}

func newProcess(t *testing.T, client *options.ClientOptions, opts mongodb.Options) *process {
	t.Helper()
	p := new(process)
	p.client = connect(t, client.SetMonitor(&event.CommandMonitor{Started: func(_ context.Context, e *event.CommandStartedEvent) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.commands = append(p.commands, e)
	}}))
	opts.Observer = core.ObserverFunc(func(_ context.Context, e core.Event) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.events = append(p.events, e)
	})
	var err error
	p.Provider, err = mongodb.New(p.client.Database("test"), &opts)
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

func byURL(url string) *options.ClientOptions { return options.Client().ApplyURI(url) }

func connect(t *testing.T, opts *options.ClientOptions) *mongo.Client {
	t.Helper()
	client, err := mongo.Connect(opts)
	require.NoError(t, err)
	t.Cleanup(func() { client.Disconnect(t.Context()) }) // The context has ended, so this waits for no server.
	return client
}

// sent returns the commands with that name that the client has sent; "" is any name.
func (p *process) sent(name string) (commands []bson.Raw) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.commands {
		if name == "" || e.CommandName == name {
			commands = append(commands, e.Command)
		}
	}
	return commands
}

func (p *process) observed(kind core.EventType) []core.Event {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(p.events), func(e core.Event) bool { return e.Type != kind })
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	require.Eventually(t, condition, hangLimit, 10*time.Millisecond, what)
}

func acquire(t *testing.T, p core.Provider, name string) core.Handle {
	t.Helper()
	return startWaiter(t, p, name)()
}

// startWaiter begins to acquire a lock. The returned function waits for the handle.
func startWaiter(t *testing.T, p core.Provider, name string) func() core.Handle {
	var h core.Handle
	failed := make(chan error, 1)
	go func() {
		var err error
		h, err = core.Within(p.NewLock(name), hangLimit).Acquire(t.Context())
		failed <- err
	}()
	return func() core.Handle {
		t.Helper()
		require.NoError(t, <-failed)
		t.Cleanup(func() { runtime.KeepAlive(h) }) // The garbage collector would release the hold of a dropped handle.
		return h
	}
}

// queue is startWaiter, but returns when the waiter is in the lock's queue.
func queue(t *testing.T, p core.Provider, name string) func() core.Handle {
	t.Helper()
	granted := startWaiter(t, p, name)
	eventually(t, "the waiter is queued", func() bool {
		all, err := core.Inspect(t.Context(), p, name)
		return err == nil && len(all) == 1 && len(all[0].Waiters) == 1
	})
	return granted
}

// awaitIdleStream returns when the change stream has waited a whole request for events. By then, the
// waiters have made their first reads.
func (p *process) awaitIdleStream(t *testing.T) {
	t.Helper()
	hellos := len(p.sent("hello"))
	eventually(t, "the change stream is idle", func() bool { return len(p.sent("getMore")) > 1 && len(p.sent("hello")) > hellos+1 })
}
