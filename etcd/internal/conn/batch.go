package conn

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
)

// maxBatch leaves room for nested operations within etcd's default of 128 in a transaction.
const maxBatch = 64

// A Write is an idempotent transaction that changes one key.
type Write struct {
	Key string

	// Group, if set, keeps this write out of a batch with another write of the same group. All
	// keys that one batch creates have the same revision. Writes with a group run last in their
	// batch, so that they read what the others have written.
	Group string

	If         []clientv3.Cmp
	Then, Else []clientv3.Op // Then is the one operation that changes Key.
}

// A Result is the outcome of a [Write].
type Result struct {
	Succeeded bool
	Responses []*pb.ResponseOp
	Revision  int64

	// Attempts is how often the write may have reached the server. It is also set with an error.
	// Above 1, the reply may show the effect of an earlier attempt, and an attempt may still arrive.
	Attempts int
}

// A Batcher has one transaction in flight, and sends the writes that arrive meanwhile together in
// the next one. A batch costs etcd one Raft entry and one sync of the disk.
//
// A write is sent only after all earlier writes of its key have returned or timed out. So the
// delete that undoes a cancelled put does not overtake the put.
type Batcher struct {
	conn   *Conn
	leader leaderRoute
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	sender sync.WaitGroup
	wake   chan struct{} // has a value if the queue may have new writes

	mu    sync.Mutex
	queue []*pendingWrite
}

type pendingWrite struct {
	Write
	done   chan struct{} // closed when result and err are set
	result Result
	err    error
}

// NewBatcher returns a batcher, which the caller must close.
func NewBatcher(c *Conn) *Batcher {
	ctx, cancel := context.WithCancel(context.Background())
	b := &Batcher{conn: c, leader: leaderRoute{conn: c}, ctx: ctx, cancel: cancel, wake: make(chan struct{}, 1)}
	b.sender.Go(b.run)
	return b
}

// Close abandons the writes in flight.
func (b *Batcher) Close() {
	b.mu.Lock()
	b.cancel()
	b.mu.Unlock()
	b.sender.Wait()
	b.leader.close()
}

// Do executes a write. Its errors are those of [Call], or core.ErrClosed.
func (b *Batcher) Do(ctx context.Context, w Write) (Result, error) {
	p := &pendingWrite{Write: w, done: make(chan struct{})}
	b.mu.Lock()
	if b.ctx.Err() != nil {
		b.mu.Unlock()
		return Result{}, core.ErrClosed
	}
	b.queue = append(b.queue, p)
	b.mu.Unlock()
	driver.Signal(b.wake)

	select {
	case <-p.done:
		return p.result, p.err
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if i := slices.Index(b.queue, p); i >= 0 {
		b.queue = slices.Delete(b.queue, i, i+1)
		return Result{}, ctx.Err()
	}
	return Result{Attempts: 1}, ctx.Err()
}

// run sends the writes. It outlives them, because a new goroutine would have to grow its stack to what
// gRPC needs for each write.
func (b *Batcher) run() {
	for open := true; open; b.sendAll() {
		select {
		case <-b.wake:
		case <-b.ctx.Done():
			open = false // No write is added any more, and those in the queue fail.
		}
	}
}

func (b *Batcher) sendAll() {
	for batch := b.nextBatch(); batch != nil; batch = b.nextBatch() {
		err := b.send(batch)
		if err != nil && !errclass.IsTransient(err) && len(batch) > 1 {
			// One write can fail the whole transaction, as by an expired lease or a missing permission.
			for i := 0; i < len(batch) && !errclass.IsTransient(err); i++ {
				err = b.send(batch[i : i+1])
			}
		}
		if errclass.IsTransient(err) { // Otherwise the queued writes would wait for one timeout after the other.
			b.mu.Lock()
			for _, p := range b.queue {
				p.err = err
			}
			batch, b.queue = append(batch, b.queue...), nil
			b.mu.Unlock()
		}
		for _, p := range batch {
			close(p.done)
		}
		if len(batch) > 1 {
			b.gather()
		}
	}
}

// gather lets the callers of the last batch run, for as long as writes keep arriving. Many of them write
// again at once, and would otherwise just miss the next batch.
func (b *Batcher) gather() {
	for before, now := -1, 0; before < now && now < maxBatch; {
		runtime.Gosched()
		b.mu.Lock()
		before, now = now, len(b.queue)
		b.mu.Unlock()
	}
}

// nextBatch takes the writes that can share a transaction from the queue.
func (b *Batcher) nextBatch() (batch []*pendingWrite) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.queue) == 0 {
		return nil
	}
	var grouped []*pendingWrite
	taken := make(map[string]bool)
	b.queue = slices.DeleteFunc(b.queue, func(p *pendingWrite) bool {
		if len(batch)+len(grouped) == maxBatch || taken[p.Key] || p.Group != "" && taken[p.Group] {
			return false
		}
		taken[p.Key], taken[p.Group] = true, true
		if p.Group == "" {
			batch = append(batch, p)
		} else {
			grouped = append(grouped, p)
		}
		return true
	})
	return append(batch, grouped...)
}

// send executes writes as one transaction, and sets their results.
func (b *Batcher) send(batch []*pendingWrite) error {
	txn, nested := batch[0].Write, len(batch) > 1 || batch[0].Then[0].IsTxn()
	if nested {
		txn = Write{}
		for _, p := range batch {
			txn.Then = append(txn.Then, clientv3.OpTxn(p.If, p.Then, p.Else))
			// Old servers check no permissions in nested transactions. This operation is in the branch
			// that never runs, and makes them refuse a user who may not read and write the key.
			txn.Else = append(txn.Else, clientv3.OpDelete(p.Key, clientv3.WithPrevKV()))
		}
	}
	var attempts atomic.Int32
	first, routed := b.leader.kv()
	reply, err := Call(b.ctx, b.conn, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		kv := b.conn.Client.KV
		if attempts.Add(1) == 1 {
			kv = first
		}
		return b.conn.atAnyEndpoint(kv, func(kv clientv3.KV) (*clientv3.TxnResponse, error) {
			return kv.Txn(ctx).If(txn.If...).Then(txn.Then...).Else(txn.Else...).Commit()
		})
	})
	sent := int(attempts.Load())
	if routed && (sent > 1 || errclass.IsTransient(err)) {
		b.leader.drop()
	}
	if err == nil {
		b.leader.record(b.ctx, reply.Header)
	}
	if err != nil && !errclass.IsTransient(err) && sent > 0 {
		sent-- // The server has refused one attempt, which had no effect.
	}
	for i, p := range batch {
		p.result.Attempts += sent
		if p.err = err; err == nil {
			own := (*pb.TxnResponse)(reply)
			if nested {
				own = reply.Responses[i].GetResponseTxn()
			}
			p.result.Succeeded, p.result.Responses, p.result.Revision = own.Succeeded, own.Responses, reply.Header.Revision
		}
	}
	return err
}
