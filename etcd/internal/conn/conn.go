// Package conn sends requests to an etcd cluster. It adds to the client a timeout, retries, batches
// of writes, the renewal of an etcd lease, checks of which cluster replied, and errors that say what
// to do. It does not know the keys of locks, or who holds them.
package conn

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/connectivity"

	"github.com/distlock/distlock-go/core/errclass"
)

// maxReads limits the reads that callers have in flight. Proxies allow about 128 streams on a connection,
// and a renewal must never wait for one.
const maxReads = 32

// Config has the settings of a [Conn].
type Config struct {
	Client  *clientv3.Client
	Timeout time.Duration     // of one request, with its retries
	Login   *Login            // nil: the client logs in by itself, if at all
	Scrub   func(error) error // removes passwords from the client's errors; may be nil

	// Sockets has the connections of our own client, and is nil for that of a user.
	Sockets *Sockets

	// FixedTimeout keeps Timeout from growing while requests are slow; see [Conn.AllowLease].
	FixedTimeout bool

	// OwnsClient allows connections beside the client's. They would bypass the wrappers of a user's client.
	OwnsClient bool
}

// A Conn wraps a client, which it never changes.
type Conn struct {
	*transport
	background *background
	auth       authenticator
	cluster    clusterTracker
	reads      chan struct{} // has a value for each read in flight
}

// New returns a Conn, which the caller must close. It sends no request.
func New(cfg Config) *Conn {
	c := &Conn{transport: &transport{Config: cfg}, background: newBackground(), reads: make(chan struct{}, maxReads)}
	c.auth = authenticator{transport: c.transport, background: c.background}
	c.cluster = clusterTracker{transport: c.transport, background: c.background}
	c.cluster.history.Store(newHistory(0, nil))
	if cfg.Sockets != nil {
		c.reconnector = &reconnector{transport: c.transport, background: c.background}
	}
	return c
}

// Close ends the background work, and closes the client if the Conn owns it.
func (c *Conn) Close() {
	c.background.close()
	if c.OwnsClient {
		_ = c.Client.Close() // Close fails only if it was called before.
	}
}

// History returns the current history.
func (c *Conn) History() *History { return c.cluster.history.Load() }

// OutsideEndpoints returns the endpoints that do not belong to the cluster in use, with the IDs of their clusters.
func (c *Conn) OutsideEndpoints(ctx context.Context) map[string]uint64 {
	return c.cluster.outsideEndpoints(ctx)
}

// Get is a linearizable read, by [Call]. It waits for at most the timeout while too many others are in flight.
func (c *Conn) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	timeout := c.timeout()
	select {
	case c.reads <- struct{}{}:
		defer func() { <-c.reads }()
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(timeout):
		return nil, noReply(timeout)
	}
	return Call(ctx, c, func(ctx context.Context) (*clientv3.GetResponse, error) { return c.Client.Get(ctx, key, opts...) })
}

// Reach reads a key, for a check of the address and the permissions. After a timeout it tries again if the
// next one is longer.
func (c *Conn) Reach(ctx context.Context, key string) error {
	for {
		timeout := c.timeout()
		if _, _, err := c.Now(ctx, key); !errors.Is(err, errNoReply) || c.timeout() <= timeout || c.Client.ActiveConnection().GetState() != connectivity.Ready {
			return err
		}
	}
}

// Now returns the current Raft term and revision, by a linearizable read of a key that waits for no other.
func (c *Conn) Now(ctx context.Context, key string) (term uint64, revision int64, err error) {
	reply, err := Call(ctx, c, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return c.Client.Get(ctx, key, clientv3.WithCountOnly())
	})
	if err != nil {
		return 0, 0, err
	}
	return reply.Header.RaftTerm, reply.Header.Revision, nil
}

// atAnyEndpoint sends a transaction to first. An endpoint of another cluster knows none of our leases, and an
// error does not name its cluster. So a missing lease is reported only after as many tries as there are endpoints.
func (c *Conn) atAnyEndpoint(first clientv3.KV, commit func(clientv3.KV) (*clientv3.TxnResponse, error)) (*clientv3.TxnResponse, error) {
	reply, err := commit(first)
	for tries := 1; errors.Is(err, rpctypes.ErrLeaseNotFound) && tries < len(c.Client.Endpoints()); tries++ {
		reply, err = commit(c.Client.KV)
	}
	return reply, err
}

// TimeToLive describes a lease, by [Call].
func (c *Conn) TimeToLive(ctx context.Context, id clientv3.LeaseID, opts ...clientv3.LeaseOption) (*clientv3.LeaseTimeToLiveResponse, error) {
	return Call(ctx, c, func(ctx context.Context) (*clientv3.LeaseTimeToLiveResponse, error) {
		return c.Client.TimeToLive(ctx, id, opts...)
	})
}

// maxParallel is how many transactions of one [Conn.Each] are in flight. Several are, because every
// third one may wait for a member that hangs.
const maxParallel = 16

// An Outcome is the result of one operation of [Conn.Each].
type Outcome struct {
	Response *pb.ResponseOp
	Revision int64
	Err      error
}

// Each executes idempotent reads or transactions of different keys, in few requests and roughly in
// their order. It does not wait for a [Batcher]. After a transient error it sends no more requests.
// It calls done for each operation as soon as that has its outcome, from several goroutines.
func (c *Conn) Each(ctx context.Context, ops []clientv3.Op, done func(i int, outcome Outcome)) {
	var outage atomic.Pointer[error]
	var send func(from, to int)
	send = func(from, to int) {
		var reply *clientv3.TxnResponse
		var err error
		if earlier := outage.Load(); earlier != nil {
			err = *earlier
		} else if reply, err = c.commit(ctx, ops[from:to]); err != nil && (errclass.IsTransient(err) || ctx.Err() != nil) {
			outage.Store(&err)
		}
		for i := from; i < to; i++ {
			switch {
			case err == nil:
				done(i, Outcome{Response: reply.Responses[i-from], Revision: reply.Header.Revision})
			case to-from > 1: // One operation can fail all, as by its size or a missing permission.
				send(i, i+1)
			default:
				done(i, Outcome{Err: err})
			}
		}
	}
	var taken atomic.Int64
	var senders sync.WaitGroup
	for range min(maxParallel, (len(ops)+maxBatch-1)/maxBatch) {
		senders.Go(func() {
			for from := int(taken.Add(maxBatch)) - maxBatch; from < len(ops); from = int(taken.Add(maxBatch)) - maxBatch {
				send(from, min(from+maxBatch, len(ops)))
			}
		})
	}
	senders.Wait()
}

// commit executes operations in one request. A single read is no transaction, which a full database
// may refuse.
func (c *Conn) commit(ctx context.Context, ops []clientv3.Op) (*clientv3.TxnResponse, error) {
	return Call(ctx, c, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		if len(ops) > 1 || !ops[0].IsGet() {
			return c.atAnyEndpoint(c.Client.KV, func(kv clientv3.KV) (*clientv3.TxnResponse, error) { return kv.Txn(ctx).Then(ops...).Commit() })
		}
		reply, err := c.Client.Do(ctx, ops[0])
		if err != nil {
			return nil, err
		}
		read := &pb.ResponseOp_ResponseRange{ResponseRange: (*pb.RangeResponse)(reply.Get())}
		return &clientv3.TxnResponse{Header: reply.Get().Header, Responses: []*pb.ResponseOp{{Response: read}}}, nil
	})
}
