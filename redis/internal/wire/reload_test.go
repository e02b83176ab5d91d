package wire

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// newCluster returns a cluster of one master, whose connections serve handles. Each reload of the
// hash slots asks replaced whether another node is the master by now.
func newCluster(t *testing.T, serve func(net.Conn), replaced func() bool) *Deployment {
	client := goredis.NewClusterClient(&goredis.ClusterOptions{
		Protocol: 2, DisableIdentity: true, ContextTimeoutEnabled: true, MaxRetries: -1,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		Dialer: func(context.Context, string, string) (net.Conn, error) {
			ours, theirs := net.Pipe()
			go serve(theirs)
			return ours, nil
		},
		ClusterSlots: func(context.Context) ([]goredis.ClusterSlot, error) {
			master := "127.0.0.1:1" // Nothing is dialled.
			if replaced() {
				master = "127.0.0.1:2"
			}
			return []goredis.ClusterSlot{{End: 16383, Nodes: []goredis.ClusterNode{{Addr: master}}}}, nil
		},
	})
	t.Cleanup(func() { _ = client.Close() })
	d, err := NewDeployment(client, Config{Timeout: 5 * time.Second, ReleaseTimeout: 5 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close(nil) })
	return d
}

// newOwnCluster returns a cluster with a client of the provider's own. Its two nodes have the ports 1 and 2.
func newOwnCluster(t *testing.T, first, second *testserver.Server) (d *Deployment, closeCluster func()) {
	servers := map[string]*testserver.Server{"127.0.0.1:1": first, "127.0.0.1:2": second}
	client := goredis.NewClusterClient(&goredis.ClusterOptions{
		Addrs: []string{"127.0.0.1:1"}, Protocol: 2, DisableIdentity: true, ContextTimeoutEnabled: true, MaxRetries: -1, ReadTimeout: time.Minute,
		DisableRoutingPolicies:   true,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		Dialer: func(_ context.Context, _, address string) (net.Conn, error) {
			return servers[address].Pipe(), nil
		},
	})
	d = newTestDeployment(t, client, 5*time.Second)
	d.OwnClient()
	return d, func() { d.Close(func() { _ = client.Close() }) }
}

// slotsReply returns the reply to CLUSTER SLOTS for a master and its replica, which have these ports.
func slotsReply(master, replica int) string {
	node := func(port int) string { return fmt.Sprintf("*2\r\n$9\r\n127.0.0.1\r\n:%d\r\n", port) }
	return "*1\r\n*4\r\n:0\r\n:16383\r\n" + node(master) + node(replica)
}

// A master stops replying, and its replica takes its place a second later. A reload asks the two in a random order, and
// would wait a minute for the silent one. The new master is known soon after the failover, and the reloads stop when
// no reply is overdue.
func TestSlotsAreReloadedWhileAMasterIsSilent(t *testing.T) {
	const masterPort, replicaPort = 1, 2
	for range 10 {
		synctest.Test(t, func(t *testing.T) {
			master := new(testserver.Server)
			replica := new(testserver.Server)
			master.Slots.Store(slotsReply(masterPort, replicaPort))
			replica.Slots.Store(slotsReply(masterPort, replicaPort))
			d, closeCluster := newOwnCluster(t, master, replica)
			defer closeCluster()
			_ = d.Call(t.Context(), d.Plain("key", "get", "key")) // The client learns the hash slots.
			synctest.Wait()
			old := d.Master("key")

			master.Mute.Store(true)
			d.Send(d.Plain("key", "get", "key"))
			time.Sleep(time.Second)
			replica.Slots.Store(slotsReply(replicaPort, masterPort))
			time.Sleep(2 * reloadInterval)
			if old == nil || d.Master("key") == old {
				t.Error("the new master is not known")
			}

			time.Sleep(3 * d.Timeout)
			before := replica.Others.Load()
			time.Sleep(3 * d.Timeout)
			if more := replica.Others.Load() - before; more > 0 {
				t.Errorf("%d more requests without a call", more)
			}

			// The former master is back, and takes over again. No other node can tell.
			master.Mute.Store(false)
			master.Slots.Store(slotsReply(replicaPort, masterPort))
			_ = d.Call(t.Context(), d.Plain("key", "get", "key"))
			synctest.Wait()
			master.Slots.Store(slotsReply(masterPort, replicaPort))
			replica.Mute.Store(true)
			d.Send(d.Plain("key", "get", "key"))
			time.Sleep(time.Second)
			if d.Master("key") != old {
				t.Error("the second failover is not known")
			}
		})
	}
}

// halves returns the reply to CLUSTER SLOTS if the masters with these ports have the lower and the upper half.
func halves(lower, upper int) string {
	const hashSlots = "*3\r\n:%d\r\n:%d\r\n*2\r\n$9\r\n127.0.0.1\r\n:%d\r\n"
	return "*2\r\n" + fmt.Sprintf(hashSlots, 0, 8191, lower) + fmt.Sprintf(hashSlots, 8192, 16383, upper)
}

// Of two masters, one is silent or slow for a while. It is back later, but gets no call by which it could show that. Then the
// other master stops replying and loses its hash slots, which only the first one can tell. So a reload must ask it again.
func TestAMasterThatHasRecoveredIsAskedForHashSlotsAgain(t *testing.T) {
	const (
		firstPort, secondPort = 1, 2
		lowKey, highKey       = "b", "key" // in the hash slots 3300 and 12539
	)
	faults := map[string]func(*testing.T, *Deployment, *testserver.Server){
		"silent": func(t *testing.T, d *Deployment, first *testserver.Server) {
			first.Mute.Store(true)
			_ = d.Call(t.Context(), d.Plain(lowKey, "get", lowKey))
			first.Mute.Store(false)
			time.Sleep(3 * d.Timeout) // A master counts as silent for two timeouts after its last request.
		},
		"slower than the read timeout": func(t *testing.T, d *Deployment, _ *testserver.Server) {
			_ = d.Call(t.Context(), d.Plain(lowKey, "get", lowKey))
			client := d.Master(lowKey).(*goredis.Client)
			d.existingNode(client).recordRoundTrip(client.Options().ReadTimeout + time.Second)
		},
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				first := new(testserver.Server)
				second := new(testserver.Server)
				first.Slots.Store(halves(firstPort, secondPort))
				second.Slots.Store(halves(firstPort, secondPort))
				d, closeCluster := newOwnCluster(t, first, second)
				defer closeCluster()
				_ = d.Call(t.Context(), d.Plain(highKey, "get", highKey)) // The client learns the hash slots.
				synctest.Wait()

				fault(t, d, first)
				synctest.Wait() // The first call to a master reloads the hash slots.
				if d.Master(highKey) == d.Master(lowKey) {
					t.Fatal("the keys have the same master before the failover")
				}

				second.Mute.Store(true)
				first.Slots.Store(halves(firstPort, firstPort))
				d.Send(d.Plain(highKey, "get", highKey))
				time.Sleep(silenceLimit + 2*reloadInterval)
				if d.Master(highKey) != d.Master(lowKey) {
					t.Error("the new master is not known")
				}
			})
		})
	}
}

// The only master is slow, so it counts as silent for a part of each round trip. The reloads that pass over it must not
// make the next ones come sooner, or they would take the connections of the calls. (Since 9.24 the driver limits them too.)
func TestASlowClusterGetsAboutOneReloadForEachRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			delay      = 1600 * time.Millisecond
			roundTrips = 200
		)
		master := new(testserver.Server)
		master.Slots.Store(halves(1, 1))
		d, closeCluster := newOwnCluster(t, master, nil)
		defer time.Sleep(delay) // The server's goroutines end after their last reply.
		defer closeCluster()
		_ = d.Call(t.Context(), d.Plain("key", "ping")) // The client learns the hash slots.

		master.Delay.Store(int64(delay))
		for end := time.Now().Add(roundTrips * delay); time.Now().Before(end); {
			if err := d.Call(t.Context(), d.Plain("key", "ping")); err != nil {
				t.Errorf("a call has failed: %v", err)
			}
			time.Sleep(3 * delay / 4) // Calls and reloads must not fall into step.
		}
		// The first reloads overlap, because none of them has shown the delay yet.
		if reloads := master.SlotsSent.Load(); reloads > roundTrips+maxReloads {
			t.Errorf("%d reloads in the time of %d round trips", reloads, roundTrips)
		}
	})
}

// A frozen master wakes up and replies to a call. The reply counts only if it is still the
// master.
func TestTheLateReplyOfAReplacedMasterIsRefused(t *testing.T) {
	for _, replaced := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			failover := time.Now().Add(time.Second)
			d := newCluster(t, func(c net.Conn) {
				request := make([]byte, 4096)
				for n, err := c.Read(request); err == nil; n, err = c.Read(request) {
					reply := "-ERR unknown command\r\n"
					if bytes.Contains(request[:n], []byte("key")) {
						time.Sleep(time.Until(failover) + 2*reloadInterval)
						reply = ":1\r\n"
					}
					_, _ = io.WriteString(c, reply)
				}
			}, func() bool { return replaced && time.Now().After(failover) })
			err := d.Call(t.Context(), d.Plain("key", "incr", "key"))
			if replaced && (!errors.Is(err, errReplaced) || !MaybeExecuted(err)) || !replaced && err != nil {
				t.Errorf("replaced: %v; the call has ended with %v", replaced, err)
			}
		})
	}
}

// After a failover, CLUSTER SHARDS lists the former master in a shard of its own, for as long as it is down.
func TestMastersLeavesOutAMasterWithoutSlots(t *testing.T) {
	d := newCluster(t, func(net.Conn) {}, func() bool { return false })
	owners, err := d.Masters(t.Context())
	if err != nil || len(owners) != 1 {
		t.Fatalf("the masters are %v: %v", owners, err)
	}
	former := goredis.NewClient(&goredis.Options{Addr: "127.0.0.1:2"})
	defer former.Close()
	if got := d.withHashSlots([]*goredis.Client{former, owners[0]}); !slices.Equal(got, owners) {
		t.Errorf("the masters with hash slots are %v, want %v", got, owners)
	}
}
