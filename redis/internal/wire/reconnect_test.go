package wire

import (
	"context"
	"net"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// A failingConn is a connection that may have died since its last use. The driver cannot
// detect that before using it, as with TLS.
type failingConn struct {
	net.Conn
	mu    sync.Mutex
	read  error // what a read returns: nil if the connection lives
	mute  bool  // nothing arrives any more, and no error reports that
	until time.Time
}

func (c *failingConn) state() (mute bool, until time.Time, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mute, c.until, c.read
}

func (c *failingConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	c.until = t
	c.mu.Unlock()
	return c.Conn.SetReadDeadline(t)
}

func (c *failingConn) SetDeadline(t time.Time) error {
	_ = c.SetReadDeadline(t)
	return c.Conn.SetDeadline(t)
}

func (c *failingConn) Write(b []byte) (int, error) {
	if mute, _, err := c.state(); mute || err != nil {
		return len(b), nil //nolint:nilerr // A dead connection takes what is written to it.
	}
	return c.Conn.Write(b)
}

func (c *failingConn) Read(b []byte) (int, error) {
	mute, until, err := c.state()
	if err != nil {
		return 0, err
	}
	if mute {
		time.Sleep(time.Until(until))
		return 0, os.ErrDeadlineExceeded
	}
	return c.Conn.Read(b)
}

// clientWithFailingConns returns a client, and a function that kills all its connections.
func clientWithFailingConns(t *testing.T, pipelinePool int) (*goredis.Client, func(die func(*failingConn))) {
	t.Helper()
	var mu sync.Mutex
	var all []*failingConn
	o := *testserver.Client(t).Options()
	o.PipelinePoolSize = pipelinePool
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		a := &failingConn{Conn: conn}
		mu.Lock()
		defer mu.Unlock()
		all = append(all, a)
		return a, err
	}
	client := goredis.NewClient(&o)
	t.Cleanup(func() { _ = client.Close() })
	return client, func(die func(*failingConn)) {
		mu.Lock()
		defer mu.Unlock()
		for _, a := range all {
			a.mu.Lock()
			die(a)
			a.mu.Unlock()
		}
	}
}

// The connections of pipelines die as well. Newer drivers keep them in a pool of their own.
func TestDeadConnectionsOfPipelines(t *testing.T) {
	client, end := clientWithFailingConns(t, 0)
	d := newTestDeployment(t, client, 10*time.Second)
	defer d.Close(nil)
	var all sync.WaitGroup
	for range 6 { // Together, so that each has a connection of its own.
		all.Go(func() {
			pipe := client.Pipeline()
			pipe.BLPop(t.Context(), 100*time.Millisecond, "nobody pushes here")
			_, _ = pipe.Exec(t.Context())
		})
	}
	all.Wait()
	if idle := (&node{client: client}).idlePipelineConns(); idle < 2 {
		t.Fatalf("the pipelines have left %d idle connections", idle)
	}
	end(func(c *failingConn) { c.read = net.ErrClosed })
	yes := &Script{Source: "return 1", Digest: "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"}
	calls := []*Call{d.Script(yes, []string{"a"}), d.Script(yes, []string{"b"})}
	d.Send(calls...)
	for _, c := range calls {
		if err := c.Wait(t.Context()); err != nil || c.Int() != 1 {
			t.Errorf("a call returned %v: %v", c.Result, err)
		}
	}
}

// A dead connection costs a reconnect and no error, however many there are in the pool,
// and however they have died.
func TestADeadConnectionCostsAReconnect(t *testing.T) {
	for name, die := range map[string]func(*failingConn){
		"closed": func(c *failingConn) { c.read = net.ErrClosed },
		"silent": func(c *failingConn) { c.mute = true },
	} {
		for _, mode := range []struct{ own, near bool }{{false, false}, {true, false}, {true, true}} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				client, end := clientWithFailingConns(t, -1)
				d := newTestDeployment(t, client, 5*time.Second)
				defer d.Close(nil)
				d.OwnsClient, d.AlwaysDirect = mode.own, mode.near
				var kept []*goredis.Conn
				for range 6 { // They are idle in the end.
					conn := client.Conn()
					if err := conn.Ping(t.Context()).Err(); err != nil {
						t.Fatal(err)
					}
					kept = append(kept, conn)
				}
				for _, conn := range kept {
					_ = conn.Close()
				}
				end(die)
				yes := &Script{Source: "return 1", Digest: "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"}
				for range 3 {
					c := d.Script(yes, []string{"a"})
					c.Direct = true
					if err := d.Call(t.Context(), c); err != nil || c.Int() != 1 {
						t.Errorf("a call returned %v: %v", c.Result, err)
					}
				}
			})
		}
	}
}

// A connection to a former master is replaced, though the driver would keep it.
func TestAConnectionToAFormerMasterIsReplaced(t *testing.T) {
	for name, reply := range map[string]string{
		"a replica":                  "-READONLY You can't write against a read only replica.\r\n",
		"a server that is loading":   "-LOADING Redis is loading the dataset in memory\r\n",
		"a replica without a master": "-MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			former := testserver.New(t)
			former.Reply.Store(reply)
			o := *testserver.Client(t).Options()
			var mu sync.Mutex
			to := former.Addr().String()
			now := o.Addr
			o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
				mu.Lock()
				defer mu.Unlock()
				return new(net.Dialer).DialContext(ctx, network, to)
			}
			client := goredis.NewClient(&o)
			defer client.Close()
			d := newTestDeployment(t, client, 5*time.Second)
			defer d.Close(nil)
			d.OwnsClient = true
			for range 2 {
				if err := d.Call(t.Context(), d.Plain("", "ping")); err != nil {
					t.Fatal(err)
				}
			}
			mu.Lock()
			to = now
			mu.Unlock()
			c := d.Script(&Script{Source: "return 1", Digest: "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"}, []string{"a"})
			if err := d.Call(t.Context(), c); err != nil || c.Int() != 1 || c.Repeated {
				t.Errorf("a call returned %v, repeated: %v; %v", c.Result, c.Repeated, err)
			}
		})
	}
}

// A batch may be empty, as that of the renewals is if nothing is held.
func TestAnEmptyBatchSendsNothing(t *testing.T) {
	client, accepted := testserver.Silent(t, time.Second, true)
	d := newTestDeployment(t, client, time.Second)
	d.SendSeparately()
	d.Close(nil)
	if len(accepted) != 0 {
		t.Error("a connection was made for nothing")
	}
}

// The search for a live connection stays within the timeout of the call.
func TestACallToASilentServerEndsWithTheTimeout(t *testing.T) {
	const timeout = 5 * time.Second
	for _, once := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			client := goredis.NewClient(&goredis.Options{
				Addr: "127.0.0.1:0", ContextTimeoutEnabled: true, MaxRetries: -1, ReadTimeout: timeout,
				Dialer: func(context.Context, string, string) (net.Conn, error) {
					conn, _ := net.Pipe()
					return conn, nil
				},
			})
			defer client.Close()
			d := newTestDeployment(t, client, timeout)
			defer d.Close(nil)
			c, began := d.Plain("", "ping"), time.Now()
			c.AtMostOnce = once
			if err := d.Call(t.Context(), c); err == nil || time.Since(began) != timeout {
				t.Errorf("AtMostOnce: %v; the call ended after %v: %v", once, time.Since(began), err)
			}
		})
	}
}
