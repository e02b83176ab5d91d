package conn

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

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

// identify is called for a reply that h does not own. It returns nil if h had no cluster yet, and the survey
// chooses that of the reply. Only then does it wait for the survey. With news it ignores surveyInterval.
func (c *Conn) identify(ctx context.Context, h *History, replied *pb.ResponseHeader, news bool) error {
	c.mu.Lock()
	s := c.survey
	if s == nil || !s.ended.IsZero() && (news || time.Since(s.ended) > surveyInterval) {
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
		if err := c.await(ctx, s.done); err != nil {
			return err
		}
		if s.err != nil {
			return s.err
		}
	}
	switch {
	case h.owns(replied):
		return nil
	case h.Cluster() == replied.ClusterId:
		return fmt.Errorf("the etcd member %x has lost its data, or is not in one cluster with most endpoints: remove its endpoint, or restart this process if the cluster was replaced", replied.MemberId)
	}
	return fmt.Errorf("an endpoint belongs to the etcd cluster %x, and not to %x: remove the endpoint, or restart this process if the cluster was replaced", replied.ClusterId, h.Cluster())
}

// endpoints returns the client's endpoints without duplicates.
func (c *Conn) endpoints() []string {
	return slices.Compact(slices.Sorted(slices.Values(c.Client.Endpoints())))
}

// chooseCluster chooses the cluster that more than half of the endpoints belong to. Without such a majority
// it keeps the cluster that it has.
func (c *Conn) chooseCluster(h *History, replied *pb.ResponseHeader) error {
	ctx, cancel := context.WithTimeout(c.ctx, c.timeout()/2)
	defer cancel()
	endpoints := c.endpoints()
	p := poll{endpoints: 1, answers: map[string]answer{"": {cluster: replied.ClusterId, member: replied.MemberId}}}
	if len(endpoints) > 1 {
		// After a revision has gone back, the survey waits for all endpoints: a member outside the cluster may have raised it.
		first := h.Cluster() == 0
		p = c.ask(ctx, endpoints, func(p poll) bool {
			return p.cluster() != 0 && (first && p.heard(replied) || !first && replied.ClusterId != h.Cluster())
		})
	}
	chosen, outsiders := p.cluster(), p.outsiders()
	for _, member := range outsiders {
		h.outsiders.Store(member, nil)
	}
	switch known := h.Cluster(); {
	case known == 0 && chosen == 0:
		if err := c.checkMinority(replied.ClusterId, p, len(endpoints) > 2 && ctx.Err() != nil); err != nil {
			return err
		}
		h.cluster.Store(replied.ClusterId)
	case known == 0:
		h.cluster.Store(chosen)
	case chosen != 0 && chosen != known:
		c.endHistory(h, chosen, fmt.Errorf("the etcd cluster %x was replaced by %x, as after a restore", known, chosen), outsiders...)
	default:
		for _, a := range p.answers {
			if !p.inMajority(a) {
				continue
			}
			if reason, wentBack := h.wentBack.Load(a.member); wentBack {
				c.endHistory(h, known, reason.(error), outsiders...)
			}
			h.outsiders.Delete(a.member)
		}
	}
	return nil
}

// checkMinority returns an error unless a cluster may be the first choice although most endpoints have not named
// it, as when they are down. No endpoint may name another cluster. If the others are silent, they may be
// serving other processes, so the cluster must not look like a member that has come back alone.
func (c *Conn) checkMinority(replied uint64, p poll, othersSilent bool) error {
	var all []string
	agree := true
	for endpoint, a := range p.answers {
		all = append(all, fmt.Sprintf("%s to %x", WithoutLogin(endpoint), a.cluster))
		agree = agree && a.cluster == replied && p.support(a) == len(p.answers)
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
