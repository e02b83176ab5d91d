package conn

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
)

const (
	leaderAfterWrites    = 8               // a process that writes less does not look for the leader
	leaderLookupInterval = 5 * time.Second // the least time between two lookups
)

// A leaderRoute sends writes straight to the Raft leader. The client asks the members in turn, and a
// follower forwards a write and then waits for the leader's commit.
//
// Every member executes a write correctly, so a wrong route costs only time. The route is dropped
// as soon as the Raft term changes or a write on it needs a second attempt. The methods are for one
// goroutine.
type leaderRoute struct {
	conn       *Conn
	current    atomic.Pointer[leaderConn] // nil: the leader is not known
	writes     int                        // since the last lookup
	nextLookup time.Time
	lookups    sync.WaitGroup
}

type leaderConn struct {
	channel *grpc.ClientConn
	kv      clientv3.KV
	term    uint64
}

// kv returns where to send the first attempt of a write, and whether that is the leader.
func (r *leaderRoute) kv() (kv clientv3.KV, routed bool) {
	if l := r.current.Load(); l != nil {
		if l.channel.GetState() == connectivity.Ready {
			return l.kv, true
		}
		r.drop()
	}
	return r.conn.Client.KV, false
}

// record notes the reply to a write. It may start a lookup, which ends with ctx.
func (r *leaderRoute) record(ctx context.Context, reply *pb.ResponseHeader) {
	switch l := r.current.Load(); {
	case l != nil:
		if reply.RaftTerm > l.term {
			r.drop()
		}
	case r.conn.OwnsClient:
		if r.writes++; r.writes >= leaderAfterWrites && time.Now().After(r.nextLookup) {
			r.writes, r.nextLookup = 0, time.Now().Add(leaderLookupInterval)
			r.lookups.Go(func() { r.lookup(ctx) })
		}
	}
}

// lookup asks the endpoints which of them leads. There may be none, as behind a proxy.
func (r *leaderRoute) lookup(ctx context.Context) {
	client := r.conn.Client
	endpoints := client.Endpoints()
	if len(endpoints) < 2 {
		return
	}
	for _, endpoint := range endpoints {
		channel, err := client.Dial(endpoint)
		if err != nil {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, leaderLookupInterval/time.Duration(len(endpoints)))
		status, err := pb.NewMaintenanceClient(channel).Status(limited, new(pb.StatusRequest))
		cancel()
		// After a pause of the process two lookups may overlap. The route of the other one may be in use.
		if err == nil && status.Leader == status.Header.GetMemberId() && r.conn.History().owns(status.Header) &&
			r.current.CompareAndSwap(nil, &leaderConn{channel, clientv3.NewKVFromKVClient(pb.NewKVClient(channel), client), status.RaftTerm}) {
			return
		}
		_ = channel.Close() // Close fails only if it was called before.
	}
}

// drop closes the connection to the leader, if there is one. No write may be in flight.
func (r *leaderRoute) drop() {
	if old := r.current.Swap(nil); old != nil {
		_ = old.channel.Close()
	}
}

// close waits for a lookup, whose context must have ended, and closes the connection.
func (r *leaderRoute) close() {
	r.lookups.Wait()
	r.drop()
}
