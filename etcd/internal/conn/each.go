package conn

import (
	"context"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core/errclass"
)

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
