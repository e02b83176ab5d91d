//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"time"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// trialVariable is the environment variable that makes the program the holder of a trial.
const trialVariable = "DISTLOCK_BUSY_TRIAL"

// A trial is one process that holds a lock under one degree of slowness.
type trial struct {
	Peer       string            // the key of the library in peers; "" is distlock
	At         backends.Endpoint // behind the proxies
	Name       string            // of the lock
	Goroutines int               // that compute
	Delay      time.Duration     // of each reply
	For        time.Duration     // how long the hold must last
	Holds      int               // how many locks distlock holds
	Acquires   bool              // distlock also takes and releases other locks
}

// A result is the outcome of a trial.
type result struct {
	Connections, Requests int    // that the servers got during the slowness
	Acquired, Failed      int    // calls of Do; see trial.Acquires
	Failure               string // of the last call that failed
	Loss                  string // when and why the hold was lost, or ""
}

// run starts the proxies and the holder. with has further parameters for distlock's URL.
func (t trial) run(ctx context.Context, d *backends.Deployment, with string) (r result, err error) {
	var proxies []*faultproxy.Proxy
	var addrs []string
	defer func() {
		for _, p := range proxies {
			p.Close()
		}
	}()
	for _, addr := range d.Addrs {
		p, err := faultproxy.Start(addr)
		if err != nil {
			return r, err
		}
		// On loopback a reply can be there before the client reads, which no network allows.
		p.SetDelay(faultproxy.Down, time.Millisecond)
		proxies = append(proxies, p)
		addrs = append(addrs, p.Addr())
	}
	if t.At, err = d.Via(addrs); err != nil {
		return r, err
	}
	if with != "" {
		t.At.URL = backends.With(t.At.URL, with)
	}
	t.Name = rand.Text()
	return t.watchHolder(ctx, proxies)
}

// watchHolder starts the holder, which prints one result when it holds and one at the end.
func (t trial) watchHolder(ctx context.Context, proxies []*faultproxy.Proxy) (r result, err error) {
	text, err := json.Marshal(t)
	if err != nil {
		return r, err
	}
	holder := exec.CommandContext(ctx, "/proc/self/exe")
	holder.Env = append(os.Environ(), trialVariable+"="+string(text), "GOMAXPROCS=1")
	holder.Stderr = os.Stderr
	out, err := holder.StdoutPipe()
	if err != nil {
		return r, err
	}
	if err := holder.Start(); err != nil {
		return r, err
	}
	results := json.NewDecoder(out)
	if results.Decode(&r) != nil {
		return r, fmt.Errorf("the holder got no lock: %w", holder.Wait())
	}
	var before []faultproxy.Stats
	for _, p := range proxies {
		p.SetDelay(faultproxy.Down, max(t.Delay, time.Millisecond))
		before = append(before, p.Stats())
	}
	if results.Decode(&r) != nil {
		return r, fmt.Errorf("the holder printed no result: %w", holder.Wait())
	}
	for i, p := range proxies {
		r.Connections += p.Stats().Connections - before[i].Connections
		r.Requests += p.Stats().Chunks[faultproxy.Up] - before[i].Chunks[faultproxy.Up]
	}
	return r, holder.Wait()
}
