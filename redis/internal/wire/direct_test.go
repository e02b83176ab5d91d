package wire

import (
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// Calls are direct only if the server's latency is low and the client has spare connections.
func TestWhichCallsAreDirect(t *testing.T) {
	near := func(n *node) {
		for range minFastReplies {
			n.direct.recordReply(maxDirectLatency, true)
		}
	}
	for name, c := range map[string]struct {
		pool   int
		change func(*node)
		direct bool
	}{
		"a near server":             {10, near, true},
		"a new server":              {10, func(*node) {}, false},
		"after a slow reply":        {10, func(n *node) { near(n); n.direct.recordReply(maxDirectLatency+1, true) }, false},
		"after a missing reply":     {10, func(n *node) { near(n); n.direct.recordReply(0, false) }, false},
		"a small pool":              {5, near, false},
		"two pipelines in flight":   {10, func(n *node) { near(n); n.inFlight, n.lastBatch = 2, 1 }, true},
		"three pipelines in flight": {10, func(n *node) { near(n); n.inFlight, n.lastBatch = 3, 1 }, false},
		"after a large batch":       {10, func(n *node) { near(n); n.inFlight, n.lastBatch = 1, 9 }, false},
		"pending calls":             {10, func(n *node) { near(n); n.pending = make([]*Call, 1) }, false},
		"a closed provider":         {10, func(n *node) { near(n); n.close() }, false},
		"a former master":           {10, func(n *node) { near(n); n.retired = true }, false},
		"no spare connections":      {10, func(n *node) { near(n); n.spareConns = false }, false},
	} {
		client := goredis.NewClient(&goredis.Options{Addr: "127.0.0.1:1", PoolSize: c.pool})
		n := newNode(t.Context(), client, &Config{Timeout: time.Second, OwnsClient: true}, new(sync.WaitGroup))
		c.change(n)
		if got := n.getDirectConn() != nil; got != c.direct {
			t.Errorf("%s: direct %v", name, got)
		}
		_ = client.Close()
	}
}

// A call is not direct if it must wait for replicas, is no acquire or release, or must end soon.
func TestWhichCallsAreNeverDirect(t *testing.T) {
	client := goredis.NewClient(&goredis.Options{Addr: "127.0.0.1:1"})
	defer client.Close()
	n := newNode(t.Context(), client, &Config{Timeout: time.Second, OwnsClient: true}, new(sync.WaitGroup))
	n.direct.fastReplies = minFastReplies
	for name, c := range map[string]*Call{
		"with replicas":   {Script: new(Script), Direct: true, WaitReplicas: true},
		"a break":         {Script: new(Script)},
		"a near deadline": {Script: new(Script), Direct: true, Deadline: time.Now().Add(directTimeout)},
	} {
		if n.sendDirect(c) || n.direct.fastReplies != minFastReplies {
			t.Errorf("%s: the call was direct", name)
		}
	}
	if n.sendDirect(&Call{Script: new(Script), Direct: true}) || n.direct.fastReplies != 0 {
		t.Error("another call was not direct")
	}
}

// The connections of direct calls return to the pool when there are no more such calls, and
// when the deployment is closed.
func TestConnectionsOfDirectCallsReturnToThePool(t *testing.T) {
	client := testserver.Client(t)
	s := newTestDeployment(t, client, 5*time.Second)
	s.AlwaysDirect, s.OwnsClient = true, true
	n := s.single
	yes := &Script{Source: "return 1", Digest: "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"}
	lent := func() int {
		stats := client.PoolStats()
		return int(stats.TotalConns - stats.IdleConns)
	}
	kept := func() int {
		n.mu.Lock()
		defer n.mu.Unlock()
		return len(n.direct.idle)
	}
	work := func() {
		t.Helper()
		for range 2 { // The server may not know the script yet.
			c := s.Script(yes, []string{"a"})
			c.Direct = true
			if err := s.Call(t.Context(), c); err != nil || c.Int() != 1 {
				t.Fatal(c.Int(), err)
			}
		}
		if kept() != 1 {
			t.Fatalf("%d connections are kept", kept())
		}
	}
	work()
	if n.expireDirectConns(); kept() != 1 || lent() != 1 {
		t.Errorf("%d of %d connections are kept while they are used", kept(), lent())
	}
	if n.expireDirectConns(); kept() != 0 || lent() != 0 {
		t.Errorf("%d of %d connections are kept later", kept(), lent())
	}
	work()
	if s.Close(nil); lent() != 0 {
		t.Errorf("%d connections are kept by a closed deployment", lent())
	}
}
