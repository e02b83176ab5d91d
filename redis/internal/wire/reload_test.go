package wire

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// A master falls silent, and is replaced a second later. The first reload asks the silent node.
// The new master is known soon after the failover, and the reloads end when nothing is overdue.
func TestSlotsAreReloadedWhileAMasterIsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 5 * time.Second
		failover := time.Now().Add(time.Second)
		var loads atomic.Int64
		client := goredis.NewClusterClient(&goredis.ClusterOptions{
			Protocol: 2, ContextTimeoutEnabled: true, MaxRetries: -1,
			MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
			Dialer: func(context.Context, string, string) (net.Conn, error) {
				ours, theirs := net.Pipe()
				go func() { _, _ = io.Copy(io.Discard, theirs) }()
				return ours, nil
			},
			ClusterSlots: func(context.Context) ([]goredis.ClusterSlot, error) {
				if loads.Add(1) == 3 { // The first call has made two.
					time.Sleep(timeout)
				}
				master := "127.0.0.1:1"
				if time.Now().After(failover) {
					master = "127.0.0.1:2"
				}
				return []goredis.ClusterSlot{{End: 16383, Nodes: []goredis.ClusterNode{{Addr: master}}}}, nil
			},
		})
		defer client.Close()
		d, err := NewDeployment(client, Config{Timeout: timeout, ReleaseTimeout: timeout})
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close()
		d.Send(d.Plain("key", "get", "key"))
		synctest.Wait()
		old := d.Master("key")
		time.Sleep(time.Until(failover) + 2*reloadInterval)
		if d.Master("key") == old {
			t.Error("the new master is not known")
		}
		time.Sleep(3 * timeout)
		before := loads.Load()
		time.Sleep(3 * timeout)
		if more := loads.Load() - before; more > 0 {
			t.Errorf("%d more reloads without a call", more)
		}
	})
}
