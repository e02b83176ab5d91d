package conn

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

var errHistoryEnded = errors.New("etcd has lost its data or was restored during the request")

// A History is one sequence of revisions of one cluster. It ends when the revisions go back, as after
// a restore or a restart with an empty disk, or when another cluster has taken the endpoints. Revisions
// of different histories must never be compared.
//
// One member whose revision goes back may also have come back alone, with the ID of its former cluster. So
// with several endpoints its replies are ignored, and the history ends only if a [survey] finds that member
// in one cluster with most endpoints.
//
// Revisions that have gone back, and have passed the old ones before the next reply, go unnoticed. That
// is safe, because each reply is then later than all that is known, and so replaces it.
type History struct {
	ctx       context.Context
	end       context.CancelCauseFunc
	cluster   atomic.Uint64 // 0 until the first reply has been accepted
	revision  atomic.Int64  // the greatest in a reply or an event
	wentBack  sync.Map      // member ID -> error; the members whose revision has gone back
	outsiders sync.Map      // member ID -> nil; the members that a survey has found outside the cluster

	// Began is why the previous history ended, or nil for the first.
	Began error
}

func newHistory(cluster uint64, began error) *History {
	h := &History{Began: began}
	h.ctx, h.end = context.WithCancelCause(context.Background())
	h.cluster.Store(cluster)
	return h
}

// Context returns a context that ends with the history, before any reply of the next one is
// returned. Its cause matches core.ErrLost.
func (h *History) Context() context.Context { return h.ctx }

// Cluster returns the ID of the cluster, or 0 before the first reply.
func (h *History) Cluster() uint64 { return h.cluster.Load() }

// owns reports whether a reply may come from the history's cluster. The gRPC proxy leaves the ID out of
// some replies.
func (h *History) owns(header *pb.ResponseHeader) bool {
	_, wentBack := h.wentBack.Load(header.GetMemberId())
	_, outsider := h.outsiders.Load(header.GetMemberId())
	return header.GetClusterId() == 0 || header.GetClusterId() == h.Cluster() && !wentBack && !outsider
}

func (h *History) advance(revision int64) {
	for known := h.revision.Load(); known < revision && !h.revision.CompareAndSwap(known, revision); {
		known = h.revision.Load()
	}
}

func headerOf(reply any) (header *pb.ResponseHeader, linearizable bool) {
	switch r := reply.(type) {
	case *clientv3.GetResponse:
		return r.Header, true
	case *clientv3.TxnResponse:
		return r.Header, true
	case *clientv3.PutResponse:
		return r.Header, true
	case *clientv3.LeaseGrantResponse:
		return r.ResponseHeader, true
	case *clientv3.LeaseTimeToLiveResponse:
		return r.ResponseHeader, false
	case *pb.LeaseKeepAliveResponse:
		return r.Header, false
	case *clientv3.MemberListResponse:
		return r.Header, false
	}
	return nil, false
}
