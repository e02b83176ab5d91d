package wire

import (
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// The server has just become slow. A renewal finds no idle connection, and its lease leaves no time for a login, or to wait
// until the pipeline in flight times out. The only connection in reach is that of a call which has timed out already.
func TestARenewalGetsTheConnectionOfALateReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			timeout = 2 * time.Second
			delay   = 3 * time.Second
		)
		b := new(balancer)
		client := goredis.NewClient(WithPipelinePool(&goredis.Options{
			Addr: "127.0.0.1:0", Dialer: b.dial, Protocol: 2, DisableIdentity: true, PoolSize: 8, ContextTimeoutEnabled: true,
			MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		}, -1))
		d := newTestDeployment(t, client, timeout)
		d.OwnsClient = true
		defer time.Sleep(delay) // The balancer's goroutines end after their last reply.
		defer d.Close(func() { _ = client.Close() })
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
