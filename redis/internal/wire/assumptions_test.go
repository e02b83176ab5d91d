package wire

import (
	"context"
	"errors"
	"net"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// These tests fail if go-redis changes a behavior that it does not promise. docs/drivers.md says what depends on each.

// pingClient returns a client of a server that replies to PING, and counts all other commands.
func pingClient(t *testing.T, change func(*goredis.Options)) (*goredis.Client, *testserver.Server) {
	server := testserver.New(t)
	options := &goredis.Options{Addr: server.Addr().String(), Protocol: 2, DisableIdentity: true, MaxRetries: -1, ContextTimeoutEnabled: true}
	change(options)
	client := goredis.NewClient(options)
	t.Cleanup(func() { _ = client.Close() })
	return client, server
}

func withDefaults(*goredis.Options) {}

func TestAssumesGoRedisReadsArgumentsOnlyAfterTheLogin(t *testing.T) {
	cmd := newCommand(t.Context(), "echo", "withdrawn")
	cmd.first = cmd
	client, server := pingClient(t, func(o *goredis.Options) {
		o.OnConnect = func(context.Context, *goredis.Conn) error {
			if !cmd.state.CompareAndSwap(unwritten, withdrawn) {
				t.Error("the driver has read the arguments before it had a connection")
			}
			return nil
		}
	})
	if err := client.Process(t.Context(), cmd); err != nil || server.Pings.Load() != 1 {
		t.Errorf("the server got %d PINGs in place of the withdrawn command: %v", server.Pings.Load(), err)
	}
}

// A deadlineCounter is a context that counts how often it is asked for its deadline.
type deadlineCounter struct {
	context.Context
	asked *atomic.Int64
}

func (c deadlineCounter) Deadline() (time.Time, bool) {
	c.asked.Add(1)
	return time.Now().Add(time.Minute), true
}

// A hookedConn calls a function after each write.
type hookedConn struct {
	net.Conn
	written func()
}

func (c hookedConn) Write(b []byte) (int, error) {
	defer c.written()
	return c.Conn.Write(b)
}

func TestAssumesGoRedisAsksForTheDeadlineBeforeEachRead(t *testing.T) {
	var askedSinceWrite atomic.Int64
	client, _ := pingClient(t, func(o *goredis.Options) {
		o.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			return hookedConn{conn, func() { askedSinceWrite.Store(0) }}, err
		}
	})
	if err := client.Ping(deadlineCounter{t.Context(), &askedSinceWrite}).Err(); err != nil || askedSinceWrite.Load() == 0 {
		t.Errorf("the driver has not asked for the deadline between its write and its read: %v", err)
	}
}

func TestAssumesGoRedisClosesASharedConnectionAfterATimeout(t *testing.T) {
	client, _ := pingClient(t, withDefaults)
	if err := client.Ping(t.Context()).Err(); err != nil {
		t.Fatal(err)
	}
	err := client.WithTimeout(time.Nanosecond).Ping(t.Context()).Err()
	if open := client.PoolStats().TotalConns; !errors.Is(err, os.ErrDeadlineExceeded) || open != 0 {
		t.Errorf("after a timeout of its copy, the client has %d connections: %v", open, err)
	}
}

// A provider keeps a list of its open connections, so not even the garbage collector would close such a socket.
func TestAssumesGoRedisClosesTheSocketOfAFailedLogin(t *testing.T) {
	var socket net.Conn
	client, _ := pingClient(t, func(o *goredis.Options) {
		o.Dialer = func(ctx context.Context, network, address string) (_ net.Conn, err error) {
			socket, err = new(net.Dialer).DialContext(ctx, network, address)
			return socket, err
		}
		o.OnConnect = func(context.Context, *goredis.Conn) error { return os.ErrPermission }
	})
	if err := client.Ping(t.Context()).Err(); !errors.Is(err, os.ErrPermission) {
		t.Fatalf("the login has not failed: %v", err)
	}
	if err := socket.Close(); !errors.Is(err, net.ErrClosed) {
		t.Error("the driver has left the socket open")
	}
}

func TestAssumesGoRedisCountsItsPoolForPipelinesApart(t *testing.T) {
	client, _ := pingClient(t, withDefaults)
	pingPipeline(t.Context(), client)
	if idle := (&node{client: client}).idlePipelineConns(); idle != 1 {
		t.Errorf("a pipeline has left %d idle connections", idle)
	}

	client, _ = pingClient(t, func(o *goredis.Options) { o.PipelinePoolSize = NoPipelinePool })
	pingPipeline(t.Context(), client)
	if idle := client.PoolStats().IdleConns; idle != 1 {
		t.Errorf("without a pool for pipelines, the main pool has %d idle connections", idle)
	}
}

func TestAssumesGoRedisReportsNoTimeoutAsZero(t *testing.T) {
	client, _ := pingClient(t, func(o *goredis.Options) { o.ReadTimeout = -1 })
	if timeout := client.Options().ReadTimeout; timeout != 0 {
		t.Errorf("the timeout is reported as %v", timeout)
	}
}

func TestAssumesGoRedisUnwrapsTheErrorOfOnConnectOnceAtMost(t *testing.T) {
	cause := errors.New("cause")
	dialError := &net.OpError{Op: "dial", Err: cause}
	client, _ := pingClient(t, func(o *goredis.Options) {
		o.OnConnect = func(context.Context, *goredis.Conn) error { return &net.OpError{Op: "outer", Err: dialError} }
	})
	if err := client.Ping(t.Context()).Err(); !errors.Is(err, dialError) {
		t.Errorf("the error is %v", err)
	}
}

func TestAssumesGoRedisNamesItsFailoverClientAndItsFailure(t *testing.T) {
	client := goredis.NewFailoverClient(&goredis.FailoverOptions{
		MasterName: "master", SentinelAddrs: []string{testserver.New(t).Addr().String()}, MaxRetries: -1, DialerRetries: 1,
	})
	defer client.Close()
	if address := client.Options().Addr; address != FailoverAddr {
		t.Errorf("the address is %q", address)
	}
	// The server is no sentinel, and refuses the question.
	if err := client.Ping(t.Context()).Err(); err == nil || !strings.Contains(err.Error(), "all sentinels") {
		t.Errorf("the error is %v", err)
	}
}

// Deployment.Master asks with a context that has ended, and its callers compare the results.
func TestAssumesGoRedisKnowsTheMasterWithoutARequest(t *testing.T) {
	var replaced atomic.Bool
	d := newCluster(t, func(net.Conn) {}, replaced.Load)
	masters, err := d.Masters(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if master := d.Master("key"); master != masters[0] {
		t.Errorf("the master is %v, want the same client as before", master)
	}
}

func TestAssumesGoRedisReloadsTheSlotsInForEachMaster(t *testing.T) {
	var replaced atomic.Bool
	d := newCluster(t, func(net.Conn) {}, replaced.Load)
	before, _ := d.Masters(t.Context())
	replaced.Store(true)
	after, err := d.Masters(t.Context())
	if err != nil || len(before) != 1 || len(after) != 1 || before[0] == after[0] {
		t.Errorf("the masters were %v, and after a failover are %v: %v", before, after, err)
	}
}

func TestAssumesGoRedisSetsTheErrorOfARedirection(t *testing.T) {
	former := testserver.New(t)
	current := testserver.New(t)
	former.Reply.Store("-MOVED 0 " + current.Addr().String() + "\r\n")
	current.Reply.Store(":1\r\n")
	cluster := goredis.NewClusterClient(&goredis.ClusterOptions{
		Protocol: 2, DisableIdentity: true,
		ClusterSlots: func(context.Context) ([]goredis.ClusterSlot, error) {
			return []goredis.ClusterSlot{{End: 16383, Nodes: []goredis.ClusterNode{{Addr: former.Addr().String()}}}}, nil
		},
	})
	defer cluster.Close()
	cmd := newCommand(t.Context(), "incr", "key")
	pipe := cluster.Pipeline()
	_ = pipe.Process(t.Context(), cmd)
	if _, err := pipe.Exec(t.Context()); err != nil || cmd.redirection == nil {
		t.Errorf("the command has not learnt of its redirection: %v", err)
	}
}

// A subscriber only calls Receive again after its connection has broken.
func TestAssumesGoRedisSubscribesAgainAfterABrokenConnection(t *testing.T) {
	client, server := pingClient(t, withDefaults)
	server.Reply.Store("*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n")
	server.CloseNext.Store(true)
	sub := client.Subscribe(t.Context(), "c")
	defer sub.Close()
	if _, err := sub.Receive(t.Context()); err == nil {
		t.Fatal("the connection has not broken")
	}
	if _, err := sub.ReceiveTimeout(t.Context(), time.Minute); err != nil || server.Others.Load() != 2 {
		t.Errorf("the server got %d subscriptions: %v", server.Others.Load(), err)
	}
}

func TestAssumesGoRedisDropsAConnectionByTheFirstReplyOfAPipeline(t *testing.T) {
	client, server := pingClient(t, func(o *goredis.Options) { o.PipelinePoolSize = NoPipelinePool })
	server.Reply.Store("-READONLY You can't write against a read only replica.\r\n")
	pipe := client.Pipeline()
	pipe.Incr(t.Context(), "key")
	pipe.Ping(t.Context())
	_, err := pipe.Exec(t.Context())
	if open := client.PoolStats().TotalConns; err == nil || open != 0 {
		t.Errorf("the client keeps %d connections to a replica: %v", open, err)
	}
}

// A socketCounter is a connection that counts how often it is asked for its socket.
type socketCounter struct {
	net.Conn
	asked *atomic.Int64
}

func (c socketCounter) SyscallConn() (syscall.RawConn, error) {
	c.asked.Add(1)
	return c.Conn.(syscall.Conn).SyscallConn()
}

func TestAssumesGoRedisChecksTheSocketOfAnIdleConnection(t *testing.T) {
	var asked atomic.Int64
	client, _ := pingClient(t, func(o *goredis.Options) {
		o.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			return socketCounter{conn, &asked}, err
		}
	})
	err := errors.Join(client.Ping(t.Context()).Err(), client.Ping(t.Context()).Err())
	if checks := runtime.GOOS != "windows"; err != nil || checks != (asked.Load() > 0) {
		t.Errorf("the driver has asked for the socket %d times: %v", asked.Load(), err)
	}
}
