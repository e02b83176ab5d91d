package conn

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core"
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

// A clusterTracker decides which cluster is in use, and rejects the replies of any other.
type clusterTracker struct {
	*transport
	background *background
	history    atomic.Pointer[History] // the current one

	mu     sync.Mutex // also held while history is replaced
	survey *survey    // the latest, or nil
}

// accept returns an error if a reply does not belong to h, whose revision was known when the request was
// sent. A read, a transaction or a grant is linearizable, so within one history its revision is never smaller.
func (t *clusterTracker) accept(ctx context.Context, h *History, known int64, reply any) error {
	header, linearizable := headerOf(reply)
	news := false
	if linearizable && header.Revision < known && (header.ClusterId == 0 || header.ClusterId == h.Cluster()) {
		reason := fmt.Errorf("the revision of etcd went back from %d to %d, as after a restore or a restart with an empty disk", known, header.Revision)
		if header.ClusterId == 0 || len(t.endpoints()) < 2 {
			t.endHistory(h, h.Cluster(), reason)
		} else {
			_, seen := h.wentBack.LoadOrStore(header.MemberId, reason)
			news = !seen
		}
	}
	if h.ctx.Err() == nil && !h.owns(header) {
		if err := t.identify(ctx, h, header, news); err != nil {
			return err
		}
	}
	if h.ctx.Err() != nil {
		return errHistoryEnded
	}
	if linearizable {
		h.advance(header.Revision)
	}
	return nil
}

// endHistory begins the next history, unless h has already ended. The next one ignores the members in outsiders.
func (t *clusterTracker) endHistory(h *History, cluster uint64, reason error, outsiders ...uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.history.Load() == h {
		next := newHistory(cluster, reason)
		for _, member := range outsiders {
			next.outsiders.Store(member, nil)
		}
		h.end(fmt.Errorf("%w: %w", core.ErrLost, reason))
		t.history.Store(next)
	}
}

// identify is called for a reply that h does not own. It returns nil if h had no cluster yet, and the survey
// chooses that of the reply. Only then does it wait for the survey. With news it ignores surveyInterval.
func (t *clusterTracker) identify(ctx context.Context, h *History, replied *pb.ResponseHeader, news bool) error {
	t.mu.Lock()
	s := t.survey
	if s == nil || !s.ended.IsZero() && (news || time.Since(s.ended) > surveyInterval) {
		s = &survey{done: make(chan struct{})}
		t.survey = s
		t.background.spawn(func() {
			err := t.chooseCluster(h, replied)
			t.mu.Lock()
			defer t.mu.Unlock()
			s.err = err
			s.ended = time.Now()
			close(s.done)
		})
	}
	t.mu.Unlock()
	if h.Cluster() == 0 {
		if err := t.background.await(ctx, s.done); err != nil {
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

// chooseCluster chooses the cluster that more than half of the endpoints belong to. Without such a majority
// it keeps the cluster that it has.
func (t *clusterTracker) chooseCluster(h *History, replied *pb.ResponseHeader) error {
	ctx, cancel := context.WithTimeout(t.background.ctx, t.timeout()/2)
	defer cancel()
	endpoints := t.endpoints()
	p := poll{endpoints: 1, answers: map[string]answer{"": {cluster: replied.ClusterId, member: replied.MemberId}}}
	if len(endpoints) > 1 {
		// After a revision has gone back, the survey waits for all endpoints: a member outside the cluster may have raised it.
		first := h.Cluster() == 0
		p = ask(ctx, t.Client, endpoints, func(p poll) bool {
			return p.cluster() != 0 && (first && p.heard(replied) || !first && replied.ClusterId != h.Cluster())
		})
	}
	chosen := p.cluster()
	outsiders := p.outsiders()
	for _, member := range outsiders {
		h.outsiders.Store(member, nil)
	}
	switch known := h.Cluster(); {
	case known == 0 && chosen == 0:
		if err := t.checkMinority(replied.ClusterId, p, len(endpoints) > 2 && ctx.Err() != nil); err != nil {
			return err
		}
		h.cluster.Store(replied.ClusterId)
	case known == 0:
		h.cluster.Store(chosen)
	case chosen != 0 && chosen != known:
		t.endHistory(h, chosen, fmt.Errorf("the etcd cluster %x was replaced by %x, as after a restore", known, chosen), outsiders...)
	default:
		for _, a := range p.answers {
			if !p.inMajority(a) {
				continue
			}
			if reason, wentBack := h.wentBack.Load(a.member); wentBack {
				t.endHistory(h, known, reason.(error), outsiders...)
			}
			h.outsiders.Delete(a.member)
		}
	}
	return nil
}

// checkMinority returns an error unless a cluster may be the first choice although most endpoints have not named
// it, as when they are down. No endpoint may name another cluster. If the others are silent, they may be
// serving other processes, so the cluster must not look like a member that has come back alone.
func (t *clusterTracker) checkMinority(replied uint64, p poll, othersSilent bool) error {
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
	members, err := send(t.background.ctx, t.transport, steadyCopies, func(ctx context.Context) (*clientv3.MemberListResponse, error) { return t.Client.MemberList(ctx) })
	switch {
	case err != nil && (errclass.IsTransient(err) || t.background.ctx.Err() != nil):
		return err
	case err == nil && (len(members.Members) < 2 || members.Header.ClusterId != replied):
		return fmt.Errorf("most endpoints do not reply, and the etcd cluster %x may be a member that has come back alone: list only members of one cluster", replied)
	}
	return nil // A cluster that refuses the user has not lost its disk.
}

// outsideEndpoints returns the endpoints that do not belong to the cluster in use, with the IDs of their clusters.
func (t *clusterTracker) outsideEndpoints(ctx context.Context) map[string]uint64 {
	p := ask(ctx, t.Client, t.endpoints(), func(poll) bool { return false })
	h := t.history.Load()
	outside := make(map[string]uint64)
	outsiders := p.outsiders()
	for endpoint, a := range p.answers {
		if !h.owns(&pb.ResponseHeader{ClusterId: a.cluster, MemberId: a.member}) || slices.Contains(outsiders, a.member) {
			outside[endpoint] = a.cluster
		}
	}
	return outside
}
