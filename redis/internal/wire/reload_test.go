package wire

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// newCluster returns a cluster of one master, whose connections serve handles. Each reload of the
// slots asks replaced whether another node is the master by now.
func newCluster(t *testing.T, serve func(net.Conn), replaced func() bool) *Deployment {
	client := goredis.NewClusterClient(&goredis.ClusterOptions{
		Protocol: 2, DisableIdentity: true, ContextTimeoutEnabled: true, MaxRetries: -1,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		Dialer: func(context.Context, string, string) (net.Conn, error) {
			ours, theirs := net.Pipe()
			t.Cleanup(func() { _ = ours.Close() }) // Before 9.23 the driver leaves a failed login to the garbage collector.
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

// A master stops replying, and is replaced a second later. The first reload asks the
// unresponsive node. The new master is known soon after the failover, and the reloads stop
// when no reply is overdue.
func TestSlotsAreReloadedWhileAMasterIsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failover := time.Now().Add(time.Second)
		var loads atomic.Int64
		d := newCluster(t, func(c net.Conn) { _, _ = io.Copy(io.Discard, c) }, func() bool {
			if loads.Add(1) == 3 { // The first call has made two.
				time.Sleep(5 * time.Second)
			}
			return time.Now().After(failover)
		})
		d.Send(d.Plain("key", "get", "key"))
		synctest.Wait()
		old := d.Master("key")
		time.Sleep(time.Until(failover) + 2*reloadInterval)
		if d.Master("key") == old {
			t.Error("the new master is not known")
		}
		time.Sleep(3 * d.Timeout)
		before := loads.Load()
		time.Sleep(3 * d.Timeout)
		if more := loads.Load() - before; more > 0 {
			t.Errorf("%d more reloads without a call", more)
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
