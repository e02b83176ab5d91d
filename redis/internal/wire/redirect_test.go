package wire

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// A lock's hash slot is being moved to a master that has never seen the script. The replies are so late that the
// renewal has no time to learn that from NOSCRIPT, and to be redirected once more.
func TestARedirectedRenewalNeedsNoRoundTripForItsScript(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			sourcePort, targetPort = 1, 2
			lowKey, highKey        = "b", "key" // in the hash slots 3300 and 12539
			delay                  = 1500 * time.Millisecond
		)
		source := new(testserver.Server)
		target := new(testserver.Server)
		source.Slots.Store(halves(sourcePort, targetPort))
		target.Slots.Store(halves(sourcePort, targetPort))
		d, closeCluster := newOwnCluster(t, source, target)
		defer time.Sleep(time.Minute) // The servers' goroutines end after their last reply.
		defer closeCluster()
		for _, key := range []string{lowKey, highKey} { // The client learns the hash slots, and logs in.
			_ = d.Call(t.Context(), d.Plain(key, "get", key))
			synctest.Wait()
		}

		source.Reply.Store("-ASK 3300 127.0.0.1:2\r\n")
		source.Delay.Store(int64(delay))
		target.Reply.Store(":1\r\n")
		target.NoScripts.Store(true)
		target.Delay.Store(int64(delay / 2)) // A round trip there has two replies, the first to ASKING.
		renewal := d.Script(&Script{Name: "renew", Source: "return 1", Digest: "digest"}, []string{lowKey})
		renewal.AwaitUntil = time.Now().Add(10 * time.Second)
		d.SendSeparately(renewal)
		if err := renewal.Wait(t.Context()); err != nil {
			t.Errorf("the renewal has failed: %v", err)
		}
	})
}
