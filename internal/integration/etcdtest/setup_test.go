//go:build unix

package etcdtest

import (
	"cmp"
	"context"
	"crypto/rand"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/etcd"
	"github.com/distlock/distlock-go/internal/testenv"
)

func TestMain(m *testing.M) { os.Exit(locktest.Tidy(m).Run()) }

const (
	hangLimit = time.Minute // only a test that fails waits this long
	longLease = time.Hour   // outlasts any stall, and is renewed only by [renew]
)

// newServer starts one member for a parallel test.
func newServer(t *testing.T) *testenv.Etcd {
	t.Helper()
	t.Parallel()
	return testenv.NewEtcd(t, testenv.EtcdConfig{})
}

// A client lets a test intercept its transactions and the replies and stream messages that it receives.
type client struct {
	*clientv3.Client
	requests  atomic.Int64 // unary ones
	onTxn     atomic.Pointer[txnHook]
	onMessage atomic.Pointer[func(ctx context.Context, message any) error]
}

// A txnHook gets a transaction, and the function that sends it.
type txnHook = func(request *pb.TxnRequest, send func() error) error

func newClient(t *testing.T, addrs ...string) *client {
	t.Helper()
	c := new(client)
	unary := func(ctx context.Context, method string, request, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		// The provider probes for a connection, and puts a key on its lease in the background.
		if !strings.HasSuffix(method, "/Status") && !strings.HasSuffix(method, "/Put") {
			c.requests.Add(1)
		}
		send := func() error { return invoke(ctx, method, request, reply, cc, opts...) }
		if txn, ok := request.(*pb.TxnRequest); ok {
			if hook := c.onTxn.Swap(nil); hook != nil {
				return (*hook)(txn, send)
			}
		}
		err := send()
		if hook := c.onMessage.Load(); err == nil && hook != nil {
			return (*hook)(ctx, reply)
		}
		return err
	}
	stream := func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		s, err := open(ctx, desc, cc, method, opts...)
		return hookedStream{s, c}, err
	}
	var err error
	c.Client, err = clientv3.New(clientv3.Config{Endpoints: addrs, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{
		grpc.WithChainUnaryInterceptor(unary), grpc.WithChainStreamInterceptor(stream),
	}})
	require.NoError(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

type hookedStream struct {
	grpc.ClientStream
	client *client
}

func (s hookedStream) RecvMsg(message any) error {
	err := s.ClientStream.RecvMsg(message)
	if hook := s.client.onMessage.Load(); err == nil && hook != nil {
		return (*hook)(s.Context(), message)
	}
	return err
}

// nextTxn passes the next transaction to hook.
func (c *client) nextTxn(hook txnHook) { c.onTxn.Store(&hook) }

// recordNextTxn returns a function that sends the next transaction once more. If loseReply is set,
// the transaction is executed and then fails as if its connection had broken.
func (c *client) recordNextTxn(t *testing.T, loseReply bool) (repeat func()) {
	var recorded atomic.Pointer[pb.TxnRequest]
	c.nextTxn(func(request *pb.TxnRequest, send func() error) error {
		recorded.Store(request)
		if err := send(); err != nil || !loseReply {
			return err
		}
		return status.Error(codes.Unavailable, "the test has lost the reply")
	})
	return func() {
		t.Helper()
		_, err := pb.NewKVClient(c.ActiveConnection()).Txn(t.Context(), recorded.Load())
		require.NoError(t, err)
	}
}

// keys returns the keys with a prefix.
func (c *client) keys(t *testing.T, prefix string) (keys []string) {
	t.Helper()
	reply, err := c.Get(t.Context(), prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	require.NoError(t, err)
	for _, kv := range reply.Kvs {
		keys = append(keys, string(kv.Key))
	}
	return keys
}

// provider returns a provider over c. It repeats no request just because the machine is slow.
func (c *client) provider(t *testing.T, opts etcd.Options) *etcd.Provider {
	t.Helper()
	opts.Lease, opts.Timeout = cmp.Or(opts.Lease, longLease), 10*hangLimit
	p, err := etcd.New(c.Client, &opts)
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

// newProvider returns a provider with a client of its own.
func newProvider(t *testing.T, e *testenv.Etcd) (*etcd.Provider, *client) {
	t.Helper()
	c := newClient(t, e.Addrs()...)
	return c.provider(t, etcd.Options{}), c
}

// newProviderWithOneLease is newProvider with the longest lease that holders and waiters share.
func newProviderWithOneLease(t *testing.T, e *testenv.Etcd) (*etcd.Provider, *client) {
	t.Helper()
	c := newClient(t, e.Addrs()...)
	return c.provider(t, etcd.Options{Lease: driver.MaxWaitLease}), c
}

// longTimeoutOptions are options for a URL that no stall of the machine trips.
func longTimeoutOptions() *etcd.Options { return &etcd.Options{Lease: longLease, Timeout: hangLimit} }

func open(t *testing.T, url string, opts *etcd.Options) *etcd.Provider {
	t.Helper()
	p, err := etcd.Open(testContext(t), url, cmp.Or(opts, longTimeoutOptions()))
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

// renew renews the lease that the provider's holds share, by exporting a further hold.
func renew(t *testing.T, p *etcd.Provider) error {
	t.Helper()
	_, err := core.Export(testContext(t), acquire(t, p.NewLock("renewal-"+rand.Text())))
	return err
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	t.Cleanup(cancel)
	return ctx
}

// acquire returns a hold, whose handle the test keeps from the garbage collector.
func acquire(t *testing.T, l core.Lock) core.Handle {
	t.Helper()
	h, err := l.Acquire(testContext(t))
	require.NoError(t, err)
	t.Cleanup(func() { _ = h.Err() })
	return h
}

// startWait starts to acquire a lock that is held, and returns when the attempt is in the queue.
// The function that it returns waits for the hold.
func startWait(t *testing.T, inspector *etcd.Provider, l core.Lock) (granted func() core.Handle) {
	t.Helper()
	before, ctx := waiters(t, inspector, l.Name()), testContext(t)
	var h core.Handle
	done := make(chan error, 1)
	go func() {
		var err error
		h, err = l.Acquire(ctx)
		done <- err
	}()
	eventually(t, "the attempt waits", func() bool { return waiters(t, inspector, l.Name()) > before })
	return func() core.Handle {
		t.Helper()
		require.NoError(t, <-done)
		return h
	}
}

func waiters(t *testing.T, p *etcd.Provider, name string) (n int) {
	t.Helper()
	all, err := p.Inspect(testContext(t), name)
	require.NoError(t, err)
	for _, status := range all {
		n += len(status.Waiters)
	}
	return n
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(hangLimit); !condition(); time.Sleep(10 * time.Millisecond) {
		require.True(t, time.Now().Before(deadline), "timeout: %s", what)
	}
}

func requireLost(t *testing.T, h core.Handle, reason string) {
	t.Helper()
	eventually(t, "the hold is lost", func() bool { return h.Err() != nil })
	require.ErrorIs(t, h.Err(), core.ErrLost)
	require.ErrorContains(t, h.Err(), reason)
}

func requireHeldElsewhere(t *testing.T, l core.Lock) {
	t.Helper()
	_, err := l.TryAcquire(testContext(t))
	require.ErrorIs(t, err, core.ErrNotAcquired)
}
