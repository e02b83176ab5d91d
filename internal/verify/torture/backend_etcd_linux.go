package torture

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// etcdLease outlasts an election, which begins after 1 to 2 s.
const etcdLease = 4 * time.Second

// An etcdCluster is three members and their faults.
type etcdCluster struct {
	*testenv.Etcd
	backend *backend
}

// etcd starts a cluster of three, whose leader is killed, paused and cut off.
func (b *backend) etcd(ctx context.Context) error {
	cfg, login := testenv.EtcdConfig{Members: 3, Partitionable: true, ElectionTimeout: time.Second}, ""
	if b.roundSettings.pick("login", "none", "password") == "password" {
		cfg.Password, login = "torture", "root:torture@"
	}
	members, err := testenv.StartEtcd(ctx, cfg)
	if err != nil {
		return err
	}
	b.closers = append(b.closers, members.Close)
	c := etcdCluster{members, b}
	for _, addr := range c.Addrs() {
		b.network(addr)
	}
	var status struct{ Version string }
	if err := c.Call(ctx, "maintenance/status", "{}", &status); err != nil {
		return err
	}
	var minor, patch int
	_, _ = fmt.Sscanf(status.Version, "3.%d.%d", &minor, &patch) // An unknown version counts as old.
	old := minor < 4 || minor == 4 && patch < 31 || minor == 5 && patch < 13
	clients := []string{"url", "clientv3"}
	if old && login != "" {
		clients = clients[:1] // An application's client cannot log in again after a member has restarted.
	}
	raw := b.roundSettings.pick("raw_names", "false", "true")
	b.client = func(d *picker, l route) Client {
		scheme, namespace := "etcd", "namespace=app/locks"
		if d.pick("client", clients...) == "clientv3" {
			scheme = "etcdclient"
			if raw == "false" && d.pick("wrapper", "none", "namespace") == "namespace" {
				namespace = "prefix=app/&namespace=locks"
			}
		}
		return Client{URL: fmt.Sprintf("%s://%s%s/?%s&raw_names=%s&lease=%v", scheme, login, strings.Join(l.addrs(), ","), namespace, raw, etcdLease)}
	}
	// The exported hold of a process that is then killed may last for two leases.
	b.lease, b.maxSilence, b.maxIdle, b.usesDisk = etcdLease, etcdLease, 2*etcdLease, false
	b.partitionsAll = true
	b.enableExports()

	b.roundSettings.pick("version", status.Version)
	b.faults = c.faults()
	b.waitHealthy, b.leftovers = c.Wait, c.leftovers
	return nil
}

func (c etcdCluster) faults() faults {
	ctx := context.Background()
	leader := func(name string, weight int, do func(*testenv.EtcdMember) error) fault {
		return fault{faultKind{classFailover, name}, weight, func() error {
			return c.backend.checkFailover(func() error {
				m, err := c.Leader(ctx)
				if err != nil {
					return err
				}
				return errors.Join(do(m), c.Wait(ctx))
			})
		}}
	}
	// outage lasts until the other members have a leader, and for up to two leases more.
	outage := func(m *testenv.EtcdMember) error {
		_, err := c.Leader(ctx, m)
		time.Sleep(rand.N(2 * etcdLease))
		return err
	}
	anyNetwork := func() *network { return c.backend.networks[rand.IntN(len(c.Members))] }
	return faults{
		leader("the leader killed", 3, func(m *testenv.EtcdMember) error { return errors.Join(m.Kill(), outage(m), m.Start(ctx)) }),
		leader("the leader stopped and started", 1, func(m *testenv.EtcdMember) error { return errors.Join(m.Stop(ctx), m.Start(ctx)) }),
		leader("the leader cut off from the other members", 3, func(m *testenv.EtcdMember) error {
			c.Isolate(m)
			defer c.Heal()
			return outage(m)
		}),
		leader("the leader paused", 1, func(m *testenv.EtcdMember) error { return errors.Join(m.Pause(), outage(m), m.Continue()) }),
		// The leader may then revoke all leases that it knew, which the next leader has renewed.
		leader("the leader paused for longer than a lease", 3, func(m *testenv.EtcdMember) error {
			err := m.Pause()
			time.Sleep(etcdLease + rand.N(etcdLease))
			return errors.Join(err, m.Continue())
		}),
		{faultKind{classServer, "one endpoint leads to another cluster"}, 2, c.mixUpClusters},
		{faultKind{classServer, "all members killed and started"}, 1, func() (err error) {
			for _, m := range c.Members {
				err = errors.Join(err, m.Kill())
			}
			for _, m := range c.Members {
				err = errors.Join(err, m.Start(ctx))
			}
			return errors.Join(err, c.Wait(ctx))
		}},
		{faultKind{classCut, "all connections of one"}, 3, func() error { return anyNetwork().cut() }},
		{faultKind{classImpaired, "of one slow"}, 1, func() error { return anyNetwork().slow() }},
		{faultKind{classImpaired, "of one silent, and its requests late"}, 2, func() error { return anyNetwork().silence(rand.N(2 * etcdLease)) }},
		{faultKind{classImpaired, "of one losing replies"}, 2, func() error { return anyNetwork().lose(faultproxy.Down) }},
		{faultKind{classImpaired, "of one losing requests"}, 1, func() error { return anyNetwork().lose(faultproxy.Up) }},
		{faultKind{classData, "the history compacted"}, 2, c.compact},
		c.backend.breakFault(),
	}
}

// mixUpClusters lets one endpoint lead to an empty cluster for up to three leases, as if its member had lost its
// disk and come back alone. A loss of all data is left out, because tokens then go back.
func (c etcdCluster) mixUpClusters() error {
	outsider, err := testenv.StartEtcd(context.Background(), testenv.EtcdConfig{})
	if err != nil {
		return err
	}
	i := rand.IntN(len(c.Members))
	c.backend.networks[i].redirect(outsider.Addrs()[0])
	time.Sleep(etcdLease + rand.N(2*etcdLease))
	c.backend.networks[i].redirect(c.Members[i].Addr())
	return outsider.Close()
}

func (c etcdCluster) compact() error {
	ctx := context.Background()
	var status struct{ Header struct{ Revision string } }
	err := c.Call(ctx, "maintenance/status", "{}", &status)
	if err == nil {
		err = c.Call(ctx, "kv/compaction", fmt.Sprintf(`{"revision": %q}`, status.Header.Revision), new(struct{}))
	}
	if err != nil {
		return errNoTarget // There is no new revision, or the machine is too busy.
	}
	return nil
}

// leftovers returns all keys but those of values.
func (c etcdCluster) leftovers(ctx context.Context) ([]string, error) {
	return awaitNoLeftovers(ctx, 5*time.Second, func() (left []string, err error) {
		var all struct{ Kvs []struct{ Key, Value []byte } }
		err = c.Call(ctx, "kv/range", `{"key": "AA==", "range_end": "AA=="}`, &all)
		for _, kv := range all.Kvs {
			if !strings.HasPrefix(string(kv.Key), "app/locks/value/") {
				left = append(left, fmt.Sprintf("key %q: %s", kv.Key, kv.Value))
			}
		}
		return left, err
	})
}
