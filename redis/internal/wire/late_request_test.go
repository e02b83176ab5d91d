package wire

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// A delayingNetwork withholds what is written to a connection while it is on.
type delayingNetwork struct {
	mu   sync.Mutex
	on   bool
	kept [][]byte
}

type slowConn struct {
	net.Conn
	by *delayingNetwork
}

func (c slowConn) Write(b []byte) (int, error) {
	c.by.mu.Lock()
	defer c.by.mu.Unlock()
	if c.by.on {
		c.by.on = false // The next connection is a good one.
		c.by.kept = append(c.by.kept, append([]byte(nil), b...))
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// A request that timed out and was retried arrives after the reply to the retry: the server
// refuses it.
func TestAFirstRequestIsNotExecutedAfterItsRetry(t *testing.T) {
	t.Parallel()
	o := *testserver.Client(t).Options()
	var network delayingNetwork
	o.Dialer = func(ctx context.Context, to, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, to, addr)
		return slowConn{conn, &network}, err
	}
	client := goredis.NewClient(&o)
	defer client.Close()
	d := newTestDeployment(t, client, time.Second)
	defer d.Close(nil)
	source := `local at = redis.call('TIME')
local now = at[1] * 1000 + math.floor(at[2] / 1000)
if now > tonumber(ARGV[1]) then return {-1, now} end
return {redis.call('INCR', KEYS[1]), now}`
	script := &Script{Source: source, Digest: goredis.NewScript(source).Hash()}
	key := "late" + t.Name()
	defer client.Del(context.Background(), key)
	carry := func() int64 {
		c := d.Script(script, []string{key}, nil)
		c.UntilArg = 1
		if err := d.Call(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		c.RecordTime(c.Reply().Int(1))
		return c.Reply().Int(0)
	}
	if n := carry(); n != 1 {
		t.Fatalf("the first call answers %d, want 1", n)
	}
	network.mu.Lock()
	network.on = true
	network.mu.Unlock()
	if n := carry(); n != 2 {
		t.Fatalf("a call that was sent twice answers %d, want 2", n)
	}
	if len(network.kept) != 1 {
		t.Fatalf("%d requests were kept back, want 1", len(network.kept))
	}
	conn, err := net.Dial("tcp", o.Addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := conn.Write(network.kept[0]); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); err != nil { // It has replied.
		t.Fatal(err)
	}
	if n, _ := client.Get(t.Context(), key).Int(); n != 2 {
		t.Errorf("the request that was late was carried out: %d", n)
	}
}
