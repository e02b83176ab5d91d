package conn

import (
	"context"
	"slices"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
)

// An answer is what one endpoint says about itself.
type answer struct {
	cluster, member uint64
	members         []uint64 // nil if the endpoint does not tell
}

// together reports whether two endpoints belong to one cluster. The cluster's ID does not settle that: etcd
// derives it from the first members, so the founder of a cluster gets the same ID when it starts anew alone.
func (a answer) together(b answer) bool { return a.cluster == b.cluster && a.lists(b) && b.lists(a) }

func (a answer) lists(b answer) bool { return a.members == nil || slices.Contains(a.members, b.member) }

// A poll has the answers of those endpoints that have replied.
type poll struct {
	endpoints int // that were asked
	answers   map[string]answer
}

// support returns how many endpoints are in one cluster with a, including its own.
func (p poll) support(a answer) (n int) {
	for _, b := range p.answers {
		if a.together(b) {
			n++
		}
	}
	return n
}

func (p poll) inMajority(a answer) bool { return 2*p.support(a) > p.endpoints }

// cluster returns the ID of the cluster of more than half of the endpoints, or 0.
func (p poll) cluster() uint64 {
	for _, a := range p.answers {
		if p.inMajority(a) {
			return a.cluster
		}
	}
	return 0
}

// outsiders returns the members that have the ID of the majority's cluster, but do not belong to it.
func (p poll) outsiders() (members []uint64) {
	cluster := p.cluster()
	for _, a := range p.answers {
		if a.cluster == cluster && !p.inMajority(a) {
			members = append(members, a.member)
		}
	}
	return members
}

// heard reports whether the poll can judge the sender of a reply.
func (p poll) heard(sender *pb.ResponseHeader) bool {
	for _, a := range p.answers {
		if a.member == sender.MemberId {
			return true
		}
	}
	return sender.ClusterId != p.cluster()
}

// ask polls endpoints until all have replied or failed, the answers are enough, or ctx ends.
func ask(ctx context.Context, client *clientv3.Client, endpoints []string, enough func(poll) bool) poll {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var mu sync.Mutex
	var requests sync.WaitGroup
	p := poll{endpoints: len(endpoints), answers: make(map[string]answer)}
	for _, endpoint := range endpoints {
		requests.Go(func() {
			if a := askOne(ctx, client, endpoint); a.cluster != 0 {
				mu.Lock()
				defer mu.Unlock()
				if p.answers[endpoint] = a; enough(p) {
					cancel()
				}
			}
		})
	}
	requests.Wait()
	return p
}

// askOne returns the answer of an endpoint, which is zero if the endpoint does not reply.
func askOne(ctx context.Context, client *clientv3.Client, endpoint string) answer {
	channel, err := client.Dial(endpoint)
	if err != nil {
		return answer{}
	}
	defer channel.Close()
	list, err := pb.NewClusterClient(channel).MemberList(ctx, new(pb.MemberListRequest))
	if code := codeOf(err); ctx.Err() != nil || code == codes.DeadlineExceeded || code == codes.Unavailable && !strings.Contains(err.Error(), "etcdserver:") {
		return answer{}
	}
	a := answer{cluster: list.GetHeader().GetClusterId(), member: list.GetHeader().GetMemberId()}
	if a.cluster == 0 { // A learner has no list, a user may be denied it, and the gRPC proxy lists itself.
		header := anyHeader(ctx, channel)
		return answer{cluster: header.GetClusterId(), member: header.GetMemberId()}
	}
	for _, member := range list.Members {
		a.members = append(a.members, member.ID)
	}
	return a
}

// anyHeader returns the header of some reply of an endpoint, or nil.
func anyHeader(ctx context.Context, channel *grpc.ClientConn) *pb.ResponseHeader {
	status, err := pb.NewMaintenanceClient(channel).Status(ctx, new(pb.StatusRequest))
	if err == nil || codeOf(err) == codes.Unavailable {
		return status.GetHeader()
	}
	// Newer servers keep their status from some users. Even the refusal of a watch names the cluster.
	stream, err := pb.NewWatchClient(channel).Watch(ctx)
	if err != nil {
		return nil
	}
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("distlock")}}
	_ = stream.Send(&pb.WatchRequest{RequestUnion: create}) // After a failure there is no reply.
	reply, _ := stream.Recv()
	return reply.GetHeader()
}
