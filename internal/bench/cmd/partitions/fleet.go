//go:build unix

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// A fleet is the members of one group.
type fleet struct {
	servers    *backends.Deployment
	partitions []string
	began      time.Time
	terms      history.TermLog
	members    []*member // the oldest first
	joined     int       // counts the members
	running    errgroup.Group
}

// A member is a provider that runs the group.
type member struct {
	id       int
	provider core.Provider
	proxies  []*faultproxy.Proxy
	stop     context.CancelFunc
}

const (
	restTime    = 6 * time.Second  // for how long nothing must move
	costTime    = 15 * time.Second // for how long requests are counted
	maxFollowUp = 3 * time.Minute
)

func newFleet(servers *backends.Deployment, partitions int) *fleet {
	f := &fleet{servers: servers, began: time.Now()}
	for i := range partitions {
		f.partitions = append(f.partitions, strconv.Itoa(i))
	}
	return f
}

func (f *fleet) now() int64 { return int64(time.Since(f.began)) }

// awaitServers takes one lock, because some servers grant none for a lease after their start.
func (f *fleet) awaitServers(ctx context.Context) error {
	p, err := backends.Open(ctx, f.servers.URL, nil)
	if err != nil {
		return err
	}
	defer p.Close()
	return core.Do(ctx, core.Within(p.NewLock("first"), time.Minute), func(context.Context) error { return nil })
}

// join connects n members, and then starts them together.
func (f *fleet) join(ctx context.Context, n int) error {
	var added []*member
	for range n {
		m, err := f.connect(ctx)
		if err != nil {
			return err
		}
		added = append(added, m)
	}
	for _, m := range added {
		f.start(ctx, m)
	}
	return nil
}

func (f *fleet) connect(ctx context.Context) (*member, error) {
	f.joined++
	m := &member{id: f.joined}
	var addrs []string
	for i, server := range f.servers.Addrs {
		proxy, err := faultproxy.StartOn(fmt.Sprint("127.0.0.", i+1), server) // RedLock sorts the addresses.
		if err != nil {
			return nil, err
		}
		m.proxies = append(m.proxies, proxy)
		addrs = append(addrs, proxy.Addr())
	}
	endpoint, err := f.servers.Via(addrs)
	if err == nil {
		m.provider, err = backends.Open(ctx, endpoint.URL, &distlock.Options{Observer: core.MultiObserver()})
	}
	return m, err
}

func (f *fleet) start(ctx context.Context, m *member) {
	ctx, m.stop = context.WithCancel(ctx)
	f.members = append(f.members, m)
	f.running.Go(func() error {
		defer m.disconnect()
		defer m.provider.Close()
		err := core.NewPartitionGroup(m.provider, "bench", f.partitions).Run(ctx, func(ctx context.Context, partition string) error {
			return history.RecordTerm(ctx, history.Term{Member: m.id, Partition: partition}, f.now, time.Minute, f.terms.Record, func() error {
				<-ctx.Done()
				return nil
			})
		})
		if errors.Is(err, context.Canceled) || errors.Is(err, core.ErrClosed) {
			return nil
		}
		return err
	})
}

func (m *member) disconnect() {
	for _, proxy := range m.proxies {
		proxy.Close()
	}
}

// leave stops the n oldest members.
func (f *fleet) leave(n int) {
	for _, m := range f.members[:n] {
		m.stop()
	}
	f.members = f.members[n:]
}

// crash ends the oldest member without notice. On files, Close frees the locks as the end of a process does.
func (f *fleet) crash() error {
	m := f.members[0]
	f.members = f.members[1:]
	f.terms.Killed(m.id, f.now())
	m.disconnect()
	f.running.Go(m.provider.Close)
	return nil
}

func (f *fleet) close() error {
	f.leave(len(f.members))
	return f.running.Wait()
}

// follow causes an event, and waits until the group is at rest. It returns the time from the end of the event to
// the last start of a function, and the number of starts.
func (f *fleet) follow(ctx context.Context, event func() error) (string, error) {
	before := len(f.terms.Terms())
	if err := event(); err != nil {
		return "", err
	}
	ended := f.now()
	rest := history.Rest{Lists: make(map[int][]string)}
	for _, m := range f.members {
		rest.Lists[m.id] = f.partitions
	}
	for time.Sleep(restTime); ; time.Sleep(time.Second) {
		rest.To = f.now()
		rest.From = rest.To - int64(restTime)
		terms := f.terms.Terms()
		err := rest.Check(terms)
		if err == nil {
			last := slices.MaxFunc(terms, func(a, b history.Term) int { return cmp.Compare(a.Begin, b.Begin) })
			return fmt.Sprintf("%.1f s, %d", time.Duration(max(last.Begin-ended, 0)).Seconds(), len(terms)-before), nil
		}
		if ctx.Err() != nil || time.Duration(rest.From-ended) > maxFollowUp {
			return "", err
		}
	}
}

// longestGap returns the longest time for which a partition has not run, if it has stopped after since.
func (f *fleet) longestGap(since int64) (longest time.Duration) {
	terms := f.terms.Terms()
	slices.SortFunc(terms, func(a, b history.Term) int { return cmp.Compare(a.Begin, b.Begin) })
	stopped := make(map[string]int64)
	for _, term := range terms {
		if at := stopped[term.Partition]; at > since {
			longest = max(longest, time.Duration(term.Begin-at))
		}
		stopped[term.Partition] = term.End
	}
	return longest
}

// costAtRest returns a member's mean round trips a second to one server, with its renewals, and the most
// connections that a member keeps to that server.
func (f *fleet) costAtRest() []string {
	if len(f.servers.Addrs) == 0 {
		return []string{"–", "–"}
	}
	var turns, connections int
	for _, m := range f.members {
		turns -= m.proxies[0].Turns()
	}
	time.Sleep(costTime)
	for _, m := range f.members {
		turns += m.proxies[0].Turns()
		connections = max(connections, m.proxies[0].OpenConnections())
	}
	return []string{fmt.Sprintf("%.1f", float64(turns)/float64(len(f.members))/costTime.Seconds()), strconv.Itoa(connections)}
}
