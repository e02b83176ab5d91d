package wire

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"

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

// newRedirectingCluster returns a user's client of a cluster in which every call gets the redirection "MOVED" or
// "ASK", and the node that the redirection names.
func newRedirectingCluster(t *testing.T, redirection string, maxRedirects int) (*goredis.ClusterClient, *testserver.Server) {
	source := testserver.New(t)
	target := testserver.New(t)
	source.Reply.Store("-" + redirection + " 0 " + target.Addr().String() + "\r\n")
	target.Reply.Store(":1\r\n")
	cluster := goredis.NewClusterClient(&goredis.ClusterOptions{
		Protocol: 2, DisableIdentity: true, MaxRedirects: maxRedirects,
		ClusterSlots: func(context.Context) ([]goredis.ClusterSlot, error) {
			return []goredis.ClusterSlot{{End: 16383, Nodes: []goredis.ClusterNode{{Addr: source.Addr().String()}}}}, nil
		},
	})
	t.Cleanup(func() { _ = cluster.Close() })
	return cluster, target
}

// sendTwoCalls sends two calls in one request, and returns them with their results.
func sendTwoCalls(t *testing.T, cluster *goredis.ClusterClient) []*Call {
	calls := []*Call{{Args: []any{"incr", "first"}}, {Args: []any{"incr", "second"}}}
	r := newRequest(t.Context(), cluster, new(Config), withoutAsking, calls...)
	r.exec(t.Context())
	r.store(calls...)
	return calls
}

// A call that kept the error of its redirection would count as not executed, and be sent again as if for the first time.
func TestACallWhoseReplyIsLostAfterARedirectionMayHaveBeenExecuted(t *testing.T) {
	for _, redirection := range []string{"MOVED", "ASK"} {
		t.Run(redirection, func(t *testing.T) {
			cluster, target := newRedirectingCluster(t, redirection, 3)
			target.CloseNext.Store(true)
			for _, c := range sendTwoCalls(t, cluster) {
				if isRedirect(c.Err) || !MaybeExecuted(c.Err) {
					t.Errorf("the error of %v: %v", c.Args, c.Err)
				}
			}
		})
	}
}

// An argumentReader is a hook that reads the arguments of a pipeline after its end, as one for logging does.
type argumentReader struct{}

func (argumentReader) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (argumentReader) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook { return next }

func (argumentReader) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		err := next(ctx, cmds)
		for _, cmd := range cmds {
			cmd.Args()
		}
		return err
	}
}

func TestARedirectionThatTheDriverDoesNotFollowIsTheErrorOfTheCall(t *testing.T) {
	const noRedirects = -1
	cluster, _ := newRedirectingCluster(t, "ASK", noRedirects)
	cluster.OnNewNode(func(node *goredis.Client) { node.AddHook(argumentReader{}) })
	for _, c := range sendTwoCalls(t, cluster) {
		if !isRedirect(c.Err) {
			t.Errorf("the error of %v: %v", c.Args, c.Err)
		}
	}
}
