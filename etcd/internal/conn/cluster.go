package conn

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock-go/core/errclass"
)

// surveyInterval is the least time from the end of a survey to the next one.
const surveyInterval = 2 * time.Second

// A survey asks all endpoints which cluster they belong to. An endpoint may belong to another cluster than
// the rest, as does a member that has lost its disk and has come back alone. It would grant every lock again.
type survey struct {
	done  chan struct{} // closed when err and ended are set
	err   error         // why no cluster was chosen
	ended time.Time
}

// identify is called for a reply that names a cluster other than that of h. It returns nil if h had no
// cluster yet, and the survey chooses this one. Only then does it wait for the survey.
func (c *Conn) identify(ctx context.Context, h *History, replied uint64) error {
	c.mu.Lock()
	s := c.survey
	if s == nil || !s.ended.IsZero() && time.Since(s.ended) > surveyInterval {
		s = &survey{done: make(chan struct{})}
		c.survey = s
		c.spawn(func() {
			err := c.chooseCluster(h, replied)
			c.mu.Lock()
			defer c.mu.Unlock()
			s.err, s.ended = err, time.Now()
			close(s.done)
		})
	}
	c.mu.Unlock()
	if h.Cluster() == 0 {
		if err := c.await(ctx, s.done); err != nil || s.err != nil {
			return cmp.Or(err, s.err)
		}
	}
	if h.Cluster() == replied {
		return nil
	}
	return fmt.Errorf("an endpoint belongs to the etcd cluster %x, and not to %x: remove the endpoint, or restart this process if the cluster was replaced", replied, h.Cluster())
}

// chooseCluster chooses the cluster that more than half of the endpoints belong to. Without such a majority
// it keeps the cluster that it has.
func (c *Conn) chooseCluster(h *History, replied uint64) error {
	ctx, cancel := context.WithTimeout(c.ctx, c.timeout()/2)
	defer cancel()
	chosen, answers := replied, map[string]uint64(nil)
	endpoints := slices.Compact(slices.Sorted(slices.Values(c.Client.Endpoints())))
	if len(endpoints) > 1 {
		chosen, answers = c.majority(ctx, endpoints)
	}
	switch known := h.Cluster(); {
	case known == 0 && chosen == 0:
		if err := c.checkMinority(replied, answers, len(endpoints) > 2 && ctx.Err() != nil); err != nil {
			return err
		}
		h.cluster.Store(replied)
	case known == 0:
		h.cluster.Store(chosen)
	case chosen != 0 && chosen != known:
		c.endHistory(h, chosen, fmt.Errorf("the etcd cluster %x was replaced by %x, as after a restore", known, chosen))
	}
	return nil
}

// checkMinority returns an error unless a cluster may be the first choice although most endpoints have not named
// it, as when they are down. No endpoint may name another cluster. If the others are silent, they may be
// serving other processes, so the cluster must not look like a member that has come back alone.
func (c *Conn) checkMinority(replied uint64, answers map[string]uint64, othersSilent bool) error {
	var all []string
	agree := true
	for endpoint, id := range answers {
		all, agree = append(all, fmt.Sprintf("%s to %x", endpoint, id)), agree && id == replied
	}
	if slices.Sort(all); !agree {
		return fmt.Errorf("the endpoints belong to different etcd clusters (%s), and none has most of them: list only members of one cluster", strings.Join(all, ", "))
	}
	if !othersSilent {
		return nil
	}
	members, err := send(c.ctx, c, steadyCopies, func(ctx context.Context) (*clientv3.MemberListResponse, error) { return c.Client.MemberList(ctx) })
	switch {
	case err != nil && (errclass.IsTransient(err) || c.ctx.Err() != nil):
		return err
	case err == nil && (len(members.Members) < 2 || members.Header.ClusterId != replied):
		return fmt.Errorf("most endpoints do not reply, and the etcd cluster %x may be a member that has come back alone: list only members of one cluster", replied)
	}
	return nil // A cluster that refuses the user has not lost its disk.
}

// majority returns the cluster of more than half of the endpoints as soon as there is one. Otherwise it
// returns 0, and the clusters of the endpoints that have replied before ctx ended.
func (c *Conn) majority(ctx context.Context, endpoints []string) (cluster uint64, answers map[string]uint64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var mu sync.Mutex
	var requests sync.WaitGroup
	answers, votes := make(map[string]uint64), make(map[uint64]int)
	for _, endpoint := range endpoints {
		requests.Go(func() {
			if id := c.ClusterOf(ctx, endpoint); id != 0 {
				mu.Lock()
				defer mu.Unlock()
				answers[endpoint] = id
				if votes[id]++; 2*votes[id] > len(endpoints) {
					cluster = id
					cancel()
				}
			}
		})
	}
	requests.Wait()
	return cluster, answers
}

// ClusterOf returns the ID of the cluster that an endpoint belongs to, or 0 if it does not reply.
func (c *Conn) ClusterOf(ctx context.Context, endpoint string) uint64 {
	channel, err := c.Client.Dial(endpoint)
	if err != nil {
		return 0
	}
	defer channel.Close()
	status, err := pb.NewMaintenanceClient(channel).Status(ctx, new(pb.StatusRequest))
	if err == nil || codeOf(err) == codes.Unavailable {
		return status.GetHeader().GetClusterId()
	}
	// Newer servers keep their status from some users. Even the refusal of a watch names the cluster.
	stream, err := pb.NewWatchClient(channel).Watch(ctx)
	if err != nil {
		return 0
	}
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("distlock")}}
	_ = stream.Send(&pb.WatchRequest{RequestUnion: create}) // After a failure there is no reply.
	reply, _ := stream.Recv()
	return reply.GetHeader().GetClusterId()
}
