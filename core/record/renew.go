package record

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A renewer prolongs the leases of a provider.
type renewer struct{ p *Provider }

// errAhead: the store's clock was set forward during the renewal, whose lease is too short.
var errAhead = fmt.Errorf("%w: the store's clock was set forward", core.ErrUnavailable)

// maxRenewals is how many objects are renewed at a time, if each needs a request.
const maxRenewals = 8

// Renew implements driver.Renewer, by one change for each object. If the store can carry out many
// swaps in one request, those changes are tried together first.
func (r renewer) Renew(ctx context.Context, claims []driver.Claim) []error {
	sent := time.Now()
	diagnosis := r.diagnoseIfSlow(ctx)
	objects := make(map[string]*renewing)
	for i, c := range claims {
		key := c.(*hold).c.key
		if objects[key] == nil {
			objects[key] = newRenewing(r.p, key)
		}
		objects[key].holds[i] = c.(*hold).id
	}
	if b, ok := r.p.store.(Batcher); ok && len(objects) > 1 {
		// Those that another call renews wait for that. One by one they would keep a slow store so busy
		// that it answered none of them in time.
		for seized := r.p.renewTogether(ctx, b, objects); seized != nil && ctx.Err() == nil; seized = r.p.renewTogether(ctx, b, objects) {
			select {
			case <-seized:
			case <-ctx.Done():
			}
		}
	}
	var all sync.WaitGroup
	room := make(chan struct{}, maxRenewals)
	for _, x := range objects {
		if !x.done {
			room <- struct{}{}
			all.Go(func() {
				x.at, x.err = x.do(ctx)
				<-room
			})
		}
	}
	all.Wait()
	if cause := diagnosis(); cause != nil {
		r.p.slowCause.Store(&cause)
	}
	errs := make([]error, len(claims))
	for _, x := range objects {
		switch cause := r.p.slowCause.Load(); {
		case x.err == nil && x.at.Before(sent):
			x.err = errAhead
		case x.err == nil:
			r.p.slowCause.Store(nil)
		case cause != nil && errors.Is(x.err, context.DeadlineExceeded):
			x.err = *cause
		}
		for i := range x.holds {
			errs[i] = x.err
			if x.err == nil {
				errs[i] = x.lost[i]
			}
		}
	}
	return errs
}

// diagnoseIfSlow asks the store what is wrong once half of the time of a renewal has passed. The
// function that it returns cancels that, and returns the store's answer, or nil if there is none yet.
func (r renewer) diagnoseIfSlow(ctx context.Context) (diagnosis func() error) {
	store, ok := r.p.store.(Diagnoser)
	end, limited := ctx.Deadline()
	if !ok || !limited {
		return func() error { return nil }
	}
	ctx, cancel := context.WithCancel(ctx)
	found := make(chan error, 1)
	timer := time.AfterFunc(time.Until(end)/2, func() {
		cause, _ := askInTime(asRenewal(ctx), r.p.requests, func(ctx context.Context) (cause, _ error) {
			return store.Diagnose(ctx), nil
		})
		found <- unavailable(cause)
	})
	return func() error {
		cancel()
		if timer.Stop() {
			return nil
		}
		return <-found
	}
}

// A renewing is the renewal of the holds of this process on one object.
type renewing struct {
	change
	holds map[int]uint64 // ids, by the place of the claim
	lost  map[int]error  // of those that have ended
	done  bool
}

func newRenewing(p *Provider, key string) *renewing {
	x := &renewing{holds: make(map[int]uint64), lost: make(map[int]error)}
	x.change = change{p: p, key: key, rank: renewal, lease: true, apply: func(s *state, t moment) (write bool) {
		clear(x.lost)
		for i, id := range x.holds {
			if s.renew(id, t) {
				write = true
			} else {
				x.lost[i] = lostFrom(s)
			}
		}
		return write
	}}
	return x
}

// renewTogether tries the changes in one request, or in two if the records or the time must be
// read first. Those whose records have changed are read and tried once more: whoever waits for
// an object changes its record now and then. Those whose lanes are in use are left to do, as is what
// does not succeed. If another call has seized one of these lanes, renewTogether returns a channel that
// is closed when that is free.
func (p *Provider) renewTogether(ctx context.Context, b Batcher, objects map[string]*renewing) (seized <-chan struct{}) {
	leaders := make(map[string]*leader)
	for key, x := range objects {
		if x.done {
			continue
		}
		lead, other := p.lanes.seize(&x.change)
		if lead != nil {
			leaders[key] = lead
		} else if other != nil {
			seized = other
		}
	}
	defer p.lanes.free(ctx, leaders)
	if urgent := asRenewal(ctx); p.renewOnce(urgent, b, objects, leaders) {
		p.renewOnce(urgent, b, objects, leaders)
	}
	return seized
}

// renewOnce tries what is not done yet, and reports whether any of it has met a record that had changed.
func (p *Provider) renewOnce(ctx context.Context, b Batcher, objects map[string]*renewing, leaders map[string]*leader) (changed bool) {
	views, err := p.viewAll(ctx, b, objects, leaders)
	if err != nil {
		return false
	}
	var swaps []Exchange
	for key, v := range views {
		if next, write, err := leaders[key].next(v); write && err == nil {
			swaps = append(swaps, Exchange{key, v.Record, next})
		}
	}
	if len(swaps) == 0 {
		return false
	}
	slices.SortFunc(swaps, func(a, b Exchange) int { return strings.Compare(a.Key, b.Key) }) // One order avoids deadlocks.
	type answer struct {
		done []bool
		now  time.Time
	}
	got, err := askInTime(ctx, p.requests, func(ctx context.Context) (a answer, err error) {
		a.done, a.now, err = b.SwapAll(ctx, swaps)
		return a, err
	})
	if err != nil {
		return false
	}
	for i, swap := range swaps {
		x, lead := objects[swap.Key], leaders[swap.Key]
		if !got.done[i] {
			lead.tried, changed = swap.Old.Version, true
			continue
		}
		x.at, x.done, _ = lead.settled(views[swap.Key], swap.Next, swapped{got.now, true, time.Now()}, nil)
	}
	return changed
}

// viewAll returns the records of what is not done yet, as this process remembers them or else as the
// store tells them.
func (p *Provider) viewAll(ctx context.Context, b Batcher, objects map[string]*renewing, leaders map[string]*leader) (map[string]view, error) {
	views := make(map[string]view)
	var unknown []string
	for key, lead := range leaders {
		if objects[key].done {
			continue
		}
		if v, ok := lead.remembered(); ok {
			views[key] = v
		} else {
			unknown = append(unknown, key)
		}
	}
	if len(unknown) == 0 {
		return views, nil
	}
	known := make([]uint64, len(unknown))
	for i, key := range unknown {
		known[i] = p.seen.recall(key).Version
	}
	sent := time.Now()
	found, err := askInTime(ctx, p.requests, func(ctx context.Context) ([]Record, error) { return b.ReadAll(ctx, unknown) })
	if err != nil {
		return nil, err
	}
	p.clock.tell(found[0].Now, sent, time.Now())
	for i, key := range unknown {
		if v, err := leaders[key].view(found[i], known[i]); err == nil {
			views[key] = v
		}
	}
	return views, nil
}
