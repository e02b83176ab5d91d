//go:build unix

package alerttest

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock/all"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

const (
	threshold = 15 * time.Second // of the rule LockBackendUnavailable
	hangLimit = 3 * time.Minute
	tick      = 100 * time.Millisecond
)

func open(t *testing.T, url string) core.Provider {
	t.Helper()
	p, err := all.Open(t.Context(), url)
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

func stalled(p core.Provider) time.Duration {
	a, _ := core.ActivityOf(p)
	return a.Stalled()
}

// repeat starts call again and again until the test ends.
func repeat(t *testing.T, call func(ctx context.Context)) {
	var calls sync.WaitGroup
	t.Cleanup(calls.Wait)
	calls.Go(func() {
		for pause(t.Context(), 400*time.Millisecond) == nil {
			calls.Go(func() { call(t.Context()) })
		}
	})
}

func nothing(context.Context) error { return nil }

// holdElsewhere makes another provider hold a lock until the test ends, and returns its name.
func holdElsewhere(t *testing.T, url string) string {
	t.Helper()
	h, err := open(t, url).NewLock(rand.Text()).Acquire(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { _ = h.Release(context.Background()) })
	return h.Name()
}

// A use is what a program does with its provider. direct is a URL that the outage does not affect.
type use func(t *testing.T, p core.Provider, direct string)

const onlyAHold = "only a hold"

// outages returns the stall that a use must reach in a first outage, and in a second one.
func outages(b backends.Backend, use string) []time.Duration {
	if use == onlyAHold { // Its requests may end with its lease. The rule LockLost fires then.
		return []time.Duration{b.Lease / 3}
	}
	return []time.Duration{threshold, time.Second}
}

func uses(b backends.Backend) map[string]use {
	uses := map[string]use{
		"timeouts": func(t *testing.T, p core.Provider, _ string) {
			repeat(t, func(ctx context.Context) { _ = core.Do(ctx, core.Within(p.NewLock(rand.Text()), time.Second), nothing) })
		},
		"timeouts behind a holder": func(t *testing.T, p core.Provider, direct string) {
			lock := p.NewLock(holdElsewhere(t, direct))
			repeat(t, func(ctx context.Context) { _ = core.Do(ctx, core.Within(lock, time.Second), nothing) })
		},
		"cancelled tries": func(t *testing.T, p core.Provider, _ string) {
			repeat(t, func(ctx context.Context) {
				ctx, cancel := context.WithCancel(ctx)
				defer cancel()
				defer time.AfterFunc(300*time.Millisecond, cancel).Stop()
				_ = core.Do(ctx, core.Within(p.NewLock(rand.Text()), 0), nothing)
			})
		},
		"a job": func(t *testing.T, p core.Provider, _ string) {
			job := core.NewJob(p, rand.Text(), core.Daily(time.UTC), &core.JobOptions{Wait: time.Second})
			repeat(t, func(ctx context.Context) { _ = job.Run(ctx, nothing) })
		},
		"a standby": func(t *testing.T, p core.Provider, direct string) {
			lock := p.NewLock(holdElsewhere(t, direct))
			go core.Elect(t.Context(), lock, nothing)
		},
	}
	if b.Lease > 0 {
		uses[onlyAHold] = func(t *testing.T, p core.Provider, _ string) {
			h, err := p.NewLock(rand.Text()).Acquire(t.Context())
			require.NoError(t, err)
			t.Cleanup(func() { _ = h.Release(t.Context()) })
		}
	}
	return uses
}

// In an outage the stall passes the threshold of the alert, however the program uses its locks. The first
// reply ends it.
func TestNightlyAnOutageIsAStall(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	faults := map[string]func(*faultproxy.Proxy){
		"closed port": func(p *faultproxy.Proxy) { p.Refuse(true); p.Cut() },
		"silent port": (*faultproxy.Proxy).BlackHole,
	}
	for _, b := range backends.All() {
		if b.Hosts == 0 || b.Name == "cluster" { // They have tests of their own.
			continue
		}
		t.Run(b.Name, func(t *testing.T) {
			d := b.New(t, backends.Config{})
			var tests sync.WaitGroup // They only wait, so all run at once.
			defer tests.Wait()
			for faultName, fault := range faults {
				for useName, use := range uses(b) {
					tests.Go(func() {
						t.Run(faultName+", "+useName, func(t *testing.T) { stallBehindProxies(t, d, use, fault, outages(b, useName)) })
					})
				}
			}
			tests.Go(func() { t.Run("no outage", func(t *testing.T) { noStall(t, d.URL) }) })
		})
	}
}

// stallBehindProxies makes outages, each of which lasts until the stall has passed the given value.
func stallBehindProxies(t *testing.T, d *backends.Deployment, use use, fault func(*faultproxy.Proxy), outages []time.Duration) {
	var proxies []*faultproxy.Proxy
	var addrs []string
	for _, addr := range d.Addrs {
		proxy := faultproxy.New(t, addr)
		proxies, addrs = append(proxies, proxy), append(addrs, proxy.Addr())
	}
	via, err := d.Via(addrs)
	require.NoError(t, err)
	p := open(t, via.URL)
	require.NoError(t, core.Do(t.Context(), p.NewLock(rand.Text()), nothing))
	use(t, p, d.URL)
	time.Sleep(2 * time.Second) // The outage should meet calls in every state.
	for _, least := range outages {
		for _, proxy := range proxies {
			fault(proxy)
		}
		require.Eventually(t, func() bool { return stalled(p) > least }, hangLimit, tick, "the stall stays under %v", least)
		for _, proxy := range proxies {
			proxy.Heal()
		}
		awaitEndOfStall(t, p)
	}
}

func awaitEndOfStall(t *testing.T, p core.Provider) {
	t.Helper()
	require.Eventually(t, func() bool {
		return core.Do(t.Context(), core.Within(p.NewLock(rand.Text()), 5*time.Second), nothing) == nil && stalled(p) == 0
	}, hangLimit, tick, "the stall does not end")
}

// The clients of a Redis Cluster learn its addresses and would bypass proxies, so the servers are paused.
func TestNightlyAPausedClusterIsAStall(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	b := backends.Named("cluster")
	d := b.New(t, backends.Config{})
	noStall(t, d.URL)
	providers := map[string]core.Provider{}
	for name, use := range uses(b) {
		providers[name] = open(t, d.URL)
		use(t, providers[name], d.URL)
	}
	for _, s := range d.Servers {
		require.NoError(t, s.Pause())
	}
	for name, p := range providers {
		require.Eventually(t, func() bool { return stalled(p) > outages(b, name)[0] }, hangLimit, tick, name)
	}
	for _, s := range d.Servers {
		require.NoError(t, s.Continue())
	}
	for _, p := range providers {
		awaitEndOfStall(t, p)
	}
}

// noStall lets acquires wait for a holder for longer than the threshold, at the server and in the process.
func noStall(t *testing.T, url string) {
	p := open(t, url)
	lock := p.NewLock(holdElsewhere(t, url))
	go core.Do(t.Context(), lock, nothing)
	go core.Do(t.Context(), lock, nothing)
	require.Eventually(t, func() bool {
		a, _ := core.ActivityOf(p)
		return len(a.Waits) == 2 && a.LongestWait() > threshold && a.Stalled() == 0
	}, hangLimit, tick)
}

func TestNightlyAnUnusableDirectoryIsAStall(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "locks")
	noStall(t, "file://"+dir+"-healthy")
	p := open(t, "file://"+dir)
	require.NoError(t, core.Do(t.Context(), p.NewLock("a"), nothing))
	require.NoError(t, errors.Join(os.Rename(dir, dir+"-away"), os.WriteFile(dir, nil, 0o600)))
	uses(backends.Named("file"))["timeouts"](t, p, "")
	require.Eventually(t, func() bool { return stalled(p) > threshold }, hangLimit, tick)
	require.NoError(t, errors.Join(os.Remove(dir), os.Rename(dir+"-away", dir)))
	require.Eventually(t, func() bool { return stalled(p) == 0 }, hangLimit, tick)
}
