package server

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// When sentinels promote a replica, it may lack the last writes of the former master. Holders
// learn of a missing grant through verifyHolds. Nobody would notice a missing release: the lock
// would stay held until its lease expires. So the provider remembers its last releases, and
// repeats them at the new master.

// recentReleases is a ring buffer of the last releases of a provider.
type recentReleases struct {
	provider *Provider

	mu   sync.Mutex
	all  []pastRelease
	next int
}

type pastRelease struct {
	hold *Hold
	at   time.Time
}

// maxRecentReleases is how many releases are remembered at most.
const maxRecentReleases = 4096

func (rr *recentReleases) add(h *Hold) {
	r := pastRelease{h, time.Now()}
	rr.mu.Lock()
	defer rr.mu.Unlock()
	if len(rr.all) < maxRecentReleases {
		rr.all = append(rr.all, r)
		return
	}
	rr.all[rr.next] = r
	rr.next = (rr.next + 1) % maxRecentReleases
}

// since returns the releases since that time.
func (rr *recentReleases) since(t time.Time) []pastRelease {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(rr.all), func(r pastRelease) bool { return !r.at.After(t) })
}

// resend repeats the releases that the former master may not have replicated. A hold that was
// released a lease ago has expired on the new master too.
func (rr *recentReleases) resend() {
	p := rr.provider
	ctx, cancel := context.WithTimeout(p.engine.Context(), p.opts.Lease)
	defer cancel()
	left := rr.since(time.Now().Add(-p.opts.Lease))
	for pause := (driver.Backoff{Min: 20 * time.Millisecond, Max: time.Second}); len(left) > 0; {
		left = rr.send(ctx, left)
		if len(left) > 0 && driver.Sleep(ctx, pause.Next()) != nil {
			return
		}
	}
}

// send sends releases once more, and returns those that were not executed. An attempt ID
// names one attempt, so that does not affect the current holder.
func (rr *recentReleases) send(ctx context.Context, all []pastRelease) (left []pastRelease) {
	calls := make([]*wire.Call, len(all))
	for i, r := range all {
		calls[i] = r.hold.releaseCall()
	}
	rr.provider.Servers.Send(calls...)
	for i, c := range calls {
		if c.Wait(ctx) != nil {
			left = append(left, all[i])
		}
	}
	return left
}
