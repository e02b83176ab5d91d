package torture

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// slowProcesses compete in a slow run.
const slowProcesses = 2

// A slowness is the lasting delay of every reply that docs/scale.md promises to bear with the default settings.
type slowness struct {
	described string // the name of the backend in package backends
	delay     time.Duration
}

// slownessOf reports false for a backend that has no slow run. Files, SQLite, Sentinel and Cluster have no proxies, and
// the clouds' stores share the code of Kubernetes and MongoDB.
func slownessOf(backend string) (slowness, bool) {
	const lease = 15 * time.Second
	const onRecords = lease / 7 / slowProcesses
	s, ok := map[string]slowness{
		"redis":          {"redis", lease / 5},
		"redlock":        {"redlock", lease / 7},
		"etcd":           {"etcd", lease / 5},
		"postgres":       {"postgres", 2 * lease / 5},
		"sqldb":          {"mysql", onRecords},
		"sqldb-postgres": {"table", onRecords},
		"kubernetes":     {"kubernetes", onRecords},
		"mongodb":        {"mongodb", 2 * onRecords},
	}[backend]
	return s, ok
}

// SlowRun returns the configuration of a run with [Config].Slow, and whether the backend has such a run.
func SlowRun(backend string) (Config, bool) {
	_, ok := slownessOf(backend)
	return Config{
		Slow: true, Processes: slowProcesses, Actors: 16, Objects: objects(10), Rest: 300 * time.Millisecond,
		For: 3 * time.Second, Recovery: 50 * time.Second, Patience: 3 * time.Minute, ExtraRounds: extraRounds,
	}, ok
}

// startSlowBackend starts servers without faults, whose clients have the default settings.
func startSlowBackend(ctx context.Context, name string, settings *settingsPool) (*backend, error) {
	slow, ok := slownessOf(name)
	if !ok {
		return nil, fmt.Errorf("%s has no slow run", name)
	}
	described := backends.Named(slow.described)
	servers, err := described.Start(ctx, backends.Config{})
	if err != nil {
		return nil, err
	}
	b := newBackend(name, settings)
	b.closers = append(b.closers, servers.Close)
	b.replyDelay = slow.delay
	b.lease = described.Lease
	b.maxSilence = cmp.Or(b.lease, 15*time.Second)
	b.maxIdle = b.maxSilence
	if b.lease == 0 {
		b.bound = b.maxSilence
	}
	for _, addr := range servers.Addrs {
		b.network(addr)
	}
	b.client = func(_ *picker, r route) Client {
		at, _ := servers.Via(r.addrs()) // A worker without a URL fails.
		return Client{URL: at.URL}
	}
	return b, nil
}

// delayReplies delays all later replies to the processes that exist now.
func (b *backend) delayReplies(by time.Duration) {
	for _, n := range b.networks {
		for _, l := range n.all() {
			l.SetDelay(faultproxy.Down, by)
		}
	}
}
