package conn

import (
	"context"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core/driver"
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
func (c *Conn) Each(ctx context.Context, ops []clientv3.Op) []Outcome {
	outcomes := make([]Outcome, len(ops))
	var outage atomic.Pointer[error]
	send := func(from, to int) (err error) {
		var reply *clientv3.TxnResponse
		if earlier := outage.Load(); earlier != nil {
			err = *earlier
		} else if reply, err = c.commit(ctx, ops[from:to]); err != nil && (driver.IsTransient(err) || ctx.Err() != nil) {
			outage.Store(&err)
		}
		for i := range outcomes[from:to] {
			if outcomes[from+i] = (Outcome{Err: err}); err == nil {
				outcomes[from+i] = Outcome{Response: reply.Responses[i], Revision: reply.Header.Revision}
			}
		}
		return err
	}
	var taken atomic.Int64
	var senders sync.WaitGroup
	for range min(maxParallel, (len(ops)+maxBatch-1)/maxBatch) {
		senders.Go(func() {
			for from := int(taken.Add(maxBatch)) - maxBatch; from < len(ops); from = int(taken.Add(maxBatch)) - maxBatch {
				if to := min(from+maxBatch, len(ops)); send(from, to) != nil && to-from > 1 && outage.Load() == nil {
					for i := from; i < to; i++ { // One operation can fail all, as by its size or a missing permission.
						_ = send(i, i+1) // The error is in the outcome.
					}
				}
			}
		})
	}
	senders.Wait()
	return outcomes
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
