package etcd

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/etcd/internal/conn"
	"github.com/distlock/distlock-go/etcd/internal/locks"
)

// Check implements [core.Checker]. Its facts are "version", "members", "revision" and "database
// size", as far as the user may read them. It warns of members that do not reply, endpoints of
// another cluster, alarms, a cluster of two, a long history that was never compacted, and a restore or a
// loss of data that this provider has seen.
func (p *Provider) Check(ctx context.Context) (*core.Report, error) {
	return operation(ctx, p, "check", "", nil, func(ctx context.Context) (*core.Report, error) {
		if err := driver.CheckLocking(ctx, p.inNamespace()); err != nil {
			return nil, err
		}
		check := healthCheck{conn: p.conn, Facts: make(map[string]string)}
		if err := check.history(ctx, p.opts.Namespace+"/"); err != nil {
			return nil, err
		}
		check.members(ctx)
		check.endpoints(ctx)
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		return &check.Report, nil
	})
}

// inNamespace returns a provider whose locks have their keys in the namespace. It is unknown which
// raw names the user may lock.
func (p *Provider) inNamespace() core.LockProvider {
	if p.opts.RawNames {
		return semaphoreLocks{p}
	}
	return p
}

// semaphoreLocks makes each lock a semaphore with one permit.
type semaphoreLocks struct{ *Provider }

func (s semaphoreLocks) NewLock(name string) core.Lock { return s.NewSemaphore(name, 1) }

type healthCheck struct {
	conn *conn.Conn
	core.Report
}

// history warns of a history that has gone back, or that was never compacted.
func (c *healthCheck) history(ctx context.Context, key string) error {
	reply, err := c.conn.Get(ctx, key)
	if err != nil {
		return err
	}
	if reason := c.conn.History().Began; reason != nil {
		c.Warnf("%v: fencing tokens and values may have gone back, so reset the resources that check tokens; restore with --bump-revision", reason)
	}
	c.Facts["revision"] = strconv.FormatInt(reply.Header.Revision, 10)
	warning, err := locks.CompactionWarning(ctx, c.conn, key, reply.Header.Revision)
	if warning != "" {
		c.Warnf("%s", warning)
	}
	return err
}

func (c *healthCheck) members(ctx context.Context) {
	reply, err := conn.Call(ctx, c.conn, func(ctx context.Context) (*clientv3.MemberListResponse, error) {
		return c.conn.Client.MemberList(ctx)
	})
	if err != nil {
		return // The user may lack the permission.
	}
	voters := 0
	for _, member := range reply.Members {
		if !member.IsLearner {
			voters++
		}
	}
	c.Facts["members"] = strconv.Itoa(voters)
	if voters == 2 {
		c.Warnf("the cluster has two members, and stops when either fails: add a third")
	}
}

// endpoints asks all endpoints of the client for their status, at the same time.
func (c *healthCheck) endpoints(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, c.conn.Timeout)
	defer cancel()
	endpoints := c.conn.Client.Endpoints()
	statuses, errs := make([]*pb.StatusResponse, len(endpoints)), make([]error, len(endpoints))
	var outside map[string]uint64
	var requests sync.WaitGroup
	requests.Go(func() { outside = c.conn.OutsideEndpoints(ctx) })
	for i, endpoint := range endpoints {
		requests.Go(func() { statuses[i], errs[i] = c.conn.Status(ctx, endpoint) })
	}
	requests.Wait()
	var versions []string
	for i, status := range statuses {
		shown := conn.WithoutLogin(endpoints[i])
		if id, ok := outside[endpoints[i]]; ok {
			which := "with the same ID, but other members"
			if own := c.conn.History().Cluster(); id != own {
				which = fmt.Sprintf("%x, not %x", id, own)
			}
			c.Warnf("the endpoint %s belongs to another cluster (%s), and a process that reaches only that endpoint gets every lock again: "+
				"remove it, or add it to the cluster as a new member", shown, which)
			continue
		}
		if errs[i] != nil {
			if errclass.IsTransient(c.conn.Classify(errs[i])) {
				c.Warnf("the member at %s does not reply: repair or replace it before another one fails", shown)
			}
			continue
		}
		versions = append(versions, status.Version)
		c.Facts["version"] = strings.Join(slices.Compact(slices.Sorted(slices.Values(versions))), ", ")
		c.Facts["database size"] = fmt.Sprintf("%.1f MB", float64(status.DbSize)/1e6)
		for _, alarm := range status.Errors {
			c.Warnf("the member at %s reports %q: see \"etcdctl alarm list\"", shown, alarm)
		}
	}
}
