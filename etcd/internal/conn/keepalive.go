package conn

import (
	"context"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A KeepAlive renews one lease over a stream that it reuses.
//
// The client's own KeepAlive does not say when a renewal was sent, from which the lease must be
// counted. Its KeepAliveOnce opens a stream each time, for which the server must hash the password.
type KeepAlive struct {
	conn *Conn
	id   clientv3.LeaseID
	ctx  context.Context // ends all streams
	idle atomic.Pointer[keepAliveStream]
}

type keepAliveStream struct {
	pb.Lease_LeaseKeepAliveClient
	close context.CancelFunc
}

// NewKeepAlive returns a KeepAlive whose streams end with ctx.
func NewKeepAlive(ctx context.Context, c *Conn, id clientv3.LeaseID) *KeepAlive {
	return &KeepAlive{conn: c, id: id, ctx: clientv3.WithRequireLeader(ctx)}
}

// Renew renews the lease, by [Call]. It returns the Raft term that the replying member was in
// before the renewal, and whether its leader has the lease.
//
// A member that has come back alone has none of our leases, and may not have been noticed yet. So a missing
// lease is reported only after as many such replies as there are endpoints.
func (k *KeepAlive) Renew(ctx context.Context) (term uint64, found bool, err error) {
	for tries := 1; ; tries++ {
		reply, err := Call(ctx, k.conn, k.attempt)
		if found = reply.GetTTL() > 0; err != nil || found || tries >= len(k.conn.endpoints()) {
			return reply.GetHeader().GetRaftTerm(), found, err
		}
	}
}

// Reset makes the next renewal use a new stream, and so probably another member.
func (k *KeepAlive) Reset() { k.setIdle(nil) }

func (k *KeepAlive) setIdle(s *keepAliveStream) {
	if old := k.idle.Swap(s); old != nil {
		old.close()
	}
}

func (k *KeepAlive) attempt(ctx context.Context) (reply *pb.LeaseKeepAliveResponse, err error) {
	s := k.idle.Swap(nil)
	var streamCtx context.Context
	if s == nil {
		s = new(keepAliveStream)
		streamCtx, s.close = context.WithCancel(k.ctx)
	}
	stop := context.AfterFunc(ctx, s.close)
	defer func() {
		if stop() && err == nil && reply.TTL > 0 && k.conn.History().owns(reply.Header) {
			k.setIdle(s)
		} else {
			s.close()
		}
	}()
	if streamCtx != nil {
		if s.Lease_LeaseKeepAliveClient, err = pb.NewLeaseClient(k.conn.Client.ActiveConnection()).LeaseKeepAlive(streamCtx); err != nil {
			return nil, err
		}
	}
	_ = s.Send(&pb.LeaseKeepAliveRequest{ID: int64(k.id)}) // Recv returns the reason of a failure.
	return s.Recv()
}
