package server

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// holdFactory returns a function that makes holds of a provider that the test closes.
func holdFactory(t *testing.T, client goredis.UniversalClient) func(name string) *Hold {
	t.Helper()
	p, err := newTestProvider(client, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = p.Close()
		_ = client.Close()
	})
	return func(name string) *Hold { return &Hold{claimer: p.Claimer(core.KindLock, name, 'w', 1)} }
}

// Holds belong to the same server if their hash slots have the same master, according to the
// driver's current slot map.
func TestServerIsTheMasterOfTheSlot(t *testing.T) {
	var border atomic.Int64
	border.Store(8192)
	client := goredis.NewClusterClient(&goredis.ClusterOptions{
		ClusterSlots: func(context.Context) ([]goredis.ClusterSlot, error) {
			at := int(border.Load())
			return []goredis.ClusterSlot{
				{Start: 0, End: at - 1, Nodes: []goredis.ClusterNode{{Addr: "127.0.0.1:1"}}},
				{Start: at, End: 16383, Nodes: []goredis.ClusterNode{{Addr: "127.0.0.1:2"}}},
			}, nil
		},
	})
	hold := holdFactory(t, client)
	// The hash slots of {b}, {c} and {a} are 3300, 7365 and 15495.
	low, middle, high := hold("b"), hold("c"), hold("a")
	if _, err := client.MasterForKey(t.Context(), "b"); err != nil {
		t.Fatal(err)
	}
	if low.Server() == nil || low.Server() != middle.Server() || low.Server() == high.Server() {
		t.Errorf("the servers are %v, %v and %v, want the third one to differ", low.Server(), middle.Server(), high.Server())
	}
	border.Store(5000)
	client.ReloadState(t.Context())
	for end := time.Now().Add(10 * time.Second); middle.Server() != high.Server(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("a slot has moved, and its hold has not")
		}
	}
	if low.Server() == high.Server() {
		t.Error("a hold has moved with the slot of another one")
	}
}

// Finding the server of a hold takes no round trip, whether or not the hash slots are known.
func TestServerOfAHoldNeedsNoRequest(t *testing.T) {
	one, accepted := testserver.Silent(t, time.Minute, false)
	if s := holdFactory(t, one)("a").Server(); s != nil {
		t.Errorf("the only server is %v, want no identity", s)
	}
	unknown := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: []string{one.Options().Addr}, ReadTimeout: time.Minute})
	if s := holdFactory(t, unknown)("a").Server(); s != nil {
		t.Errorf("the server is %v, and nobody was asked", s)
	}
	if len(accepted) != 0 {
		t.Errorf("%d connections were made", len(accepted))
	}
}
