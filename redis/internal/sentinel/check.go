package sentinel

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/distlock/distlock-go/redis/internal/wire"
)

// Warnings checks the sentinels in parallel, and returns the problems that would delay following a failover. A
// sentinel that was discovered rather than configured is skipped if it has not replied lately, because its
// address may not be reachable from this host.
func (w *Watch) Warnings(ctx context.Context) []string {
	w.mu.Lock()
	master := w.master.addr
	var sources []*source
	for _, s := range w.sources {
		if s.configured || s.report != nil || wire.IsServerError(s.err) {
			sources = append(sources, s)
		}
	}
	w.mu.Unlock()
	warnings := make([]string, len(sources))
	var all sync.WaitGroup
	for i, s := range sources {
		all.Go(func() {
			if err := s.check(ctx, master); err != nil && s.ctx.Err() == nil {
				warnings[i] = err.Error()
			}
		})
	}
	all.Wait()
	slices.Sort(warnings)
	return slices.DeleteFunc(warnings, func(w string) bool { return w == "" })
}

// check returns the first thing that is wrong with the sentinel.
func (s *source) check(ctx context.Context, master string) error {
	reply, err := s.query(ctx)
	if err != nil {
		return fmt.Errorf("the sentinel %s does not name the master: %w", s.addr, err)
	}
	if reply.addr != master {
		return fmt.Errorf("the sentinel %s names %s as the master, and this process uses %s; if no failover is in progress, correct the configuration of the sentinels", s.addr, reply.addr, master)
	}
	sub, err := s.subscribe(ctx)
	if err != nil {
		return s.subscribeError(err)
	}
	_ = sub.Close()
	if err := s.list(ctx, reply); err != nil {
		return fmt.Errorf("the sentinel %s does not list the replicas or the other sentinels, so a failover may be noticed late; grant its user +sentinel|replicas +sentinel|sentinels: %w", s.addr, err)
	}
	return nil
}

// subscribeError says what a failed SUBSCRIBE means, and what to do.
func (s *source) subscribeError(err error) error {
	return fmt.Errorf("SUBSCRIBE failed on the sentinel %s, so it is polled every %v and a failover is noticed that much later; grant its user +subscribe &+promoted-slave &+switch-master: %w", s.addr, fastPollInterval, err)
}
