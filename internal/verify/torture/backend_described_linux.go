package torture

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// described starts a backend with leases of which package backends has all details.
func (b *backend) described(ctx context.Context, described backends.Backend) error {
	d, err := described.Start(ctx, backends.Config{Faulty: true})
	if err != nil {
		return err
	}
	b.closers = append(b.closers, d.Close)
	lease := described.Torture.Lease
	cloud := &httpFaults{throttles: described.Torture.Throttles, lease: lease}
	for _, addr := range d.Addrs {
		if described.IsCloud() {
			addr = cloud.proxy(b, addr)
		}
		b.network(addr)
	}
	b.client = func(p *picker, l route) Client {
		at, _ := d.Via(l.addrs()) // If a file cannot be written, the worker fails to open its URL, and reports that.
		url := described.WithLease(at.URL, lease)
		for _, s := range described.Torture.Settings {
			url = backends.With(url, s[0]+"="+p.pick(s[0], s[1:]...))
		}
		return Client{URL: url}
	}
	// A dead waiter may be granted the lock of a dead holder.
	b.lease, b.maxSilence, b.maxIdle, b.partitionsAll, b.waitHealthy = lease, lease, 2*lease+time.Second, true, d.Wait
	if described.Exports {
		b.enableExports()
	}
	b.leftovers = func(ctx context.Context) ([]string, error) {
		locks, err := Client{URL: backends.With(d.URL, described.Torture.Observe)}.open(b.schemes)
		if err != nil {
			return nil, err
		}
		defer locks.Close()
		return awaitNoLeftovers(ctx, 2*lease, func() (left []string, err error) {
			all, err := core.List(ctx, locks.Provider, "")
			for _, s := range all {
				left = append(left, fmt.Sprintf("%s %s: %v, and waiting %v", s.Kind, s.Name, s.Holders, s.Waiters))
			}
			return left, err
		})
	}
	anyNetwork := func() *network { return b.networks[rand.IntN(len(b.networks))] }
	b.faults = faults{
		{faultKind{classCut, "all connections of one"}, 3, func() error { return anyNetwork().cut() }},
		{faultKind{classImpaired, "of one slow"}, 1, func() error { return anyNetwork().slow() }},
		{faultKind{classImpaired, "of one silent, and its requests late"}, 2, func() error { return anyNetwork().silence(rand.N(2 * lease)) }},
		{faultKind{classImpaired, "of one losing replies"}, 2, func() error { return anyNetwork().lose(faultproxy.Down) }},
		{faultKind{classImpaired, "of one losing requests"}, 1, func() error { return anyNetwork().lose(faultproxy.Up) }},
		b.breakFault(),
	}
	if described.IsCloud() {
		b.faults = append(b.faults, fault{faultKind{classImpaired, "of all late, throttled, unanswered, or answered 500 after a write"}, 15, cloud.burst})
	}
	for _, f := range d.Faults {
		b.faults = append(b.faults, fault{faultKind{classFailover, f.Name}, 3, func() error {
			return b.checkFailover(func() error { return f.Inject(context.Background()) })
		}})
	}
	return nil
}
