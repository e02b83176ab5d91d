package wire

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// newOwnServer returns a deployment with a client of the provider's own, and the balancer through which it connects.
func newOwnServer(t *testing.T, pool int, timeout time.Duration) (d *Deployment, b *balancer, closeAll func()) {
	b = new(balancer)
	client := goredis.NewClient(&goredis.Options{
		Addr: "127.0.0.1:0", Dialer: b.dial, Protocol: 2, DisableIdentity: true, ContextTimeoutEnabled: true, MaxRetries: -1,
		PoolSize: pool, PoolTimeout: timeout, PipelinePoolSize: NoPipelinePool,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	})
	d = newTestDeployment(t, client, timeout)
	d.OwnClient()
	return d, b, func() {
		d.Close(func() { _ = client.Close() })
		time.Sleep(time.Duration(b.delay.Load())) // The balancer's goroutines end after their last reply.
	}
}

// The server has just become slow. A renewal finds no idle connection, and its lease leaves no time for a login, or to wait
// until the pipeline in flight times out. The only connection in reach is that of a call which has timed out already.
func TestARenewalGetsTheConnectionOfALateReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			timeout = 2 * time.Second
			delay   = 3 * time.Second
		)
		d, b, closeAll := newOwnServer(t, 8, timeout)
		defer closeAll()
		if err := d.Call(t.Context(), d.Plain("", "ping")); err != nil {
			t.Fatal(err)
		}

		b.delay.Store(int64(delay))
		lateReply := time.Now().Add(delay)
		d.Send(d.Plain("", "timed-out"))
		time.Sleep(timeout - 100*time.Millisecond)
		d.Send(d.Plain("", "in-flight"))
		time.Sleep(time.Until(lateReply) - 100*time.Millisecond)

		renewal := d.Plain("", "renew")
		renewal.AwaitUntil = lateReply.Add(delay + 100*time.Millisecond)
		d.SendSeparately(renewal)
		if err := renewal.Wait(t.Context()); err != nil {
			t.Errorf("the renewal has failed: %v", err)
		}
	})
}

// Each reply comes in time, but the calls take turns on one connection. The node must learn to wait for both, or it gives
// up that connection again and again.
func TestTheWaitForAConnectionCountsAsSlowness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, b, closeAll := newOwnServer(t, 1, 5*time.Second)
		defer closeAll()
		for range maxPipelines { // With each reply, the node allows itself one more pipeline.
			if err := d.Call(t.Context(), d.Plain("", "ping")); err != nil {
				t.Fatal(err)
			}
		}
		b.delay.Store(int64(900 * time.Millisecond))
		var callers sync.WaitGroup
		for range targetPipelines {
			callers.Go(func() {
				for range 10 {
					if err := d.Call(t.Context(), d.Plain("", "ping")); err != nil {
						t.Errorf("a call has failed: %v", err)
					}
				}
			})
			time.Sleep(100 * time.Millisecond)
		}
		callers.Wait()
		if logins := b.dialled.Load(); logins > 2 {
			t.Errorf("%d logins, want at most 2", logins)
		}
	})
}

// newKnownCluster returns a cluster of a master and its replica, with a client that has called the master.
func newKnownCluster(t *testing.T) (d *Deployment, master *testserver.Server, closeCluster func()) {
	master = new(testserver.Server)
	replica := new(testserver.Server)
	master.Slots.Store(slotsReply(1, 2))
	replica.Slots.Store(slotsReply(1, 2))
	d, closeCluster = newOwnCluster(t, master, replica)
	if err := d.Call(t.Context(), d.Plain("key", "ping")); err != nil {
		t.Error(err)
	}
	synctest.Wait()
	return d, master, closeCluster
}

// The reloads of the hash slots that hang on a master outnumber its connections.
func TestReloadsLeaveConnectionsForRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reloads sync.WaitGroup
		defer reloads.Wait()
		d, master, closeCluster := newKnownCluster(t)
		defer closeCluster()

		master.Mute.Store(true)
		client := d.Master("key").(*goredis.Client)
		for range client.Options().PoolSize {
			reloads.Go(func() { client.Do(d.open, "cluster", "slots") })
		}
		synctest.Wait()
		master.Mute.Store(false)

		renewal := d.Plain("key", "ping")
		renewal.AwaitUntil = time.Now().Add(time.Second)
		d.SendSeparately(renewal)
		if err := renewal.Wait(t.Context()); err != nil {
			t.Errorf("the renewal has failed: %v", err)
		}
	})
}
