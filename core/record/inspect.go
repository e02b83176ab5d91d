package record

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
)

// An inspector shows and ends the holds of all processes, and checks the store.
type inspector struct{ p *backend }

var kinds = []core.Kind{core.KindLock, core.KindRWLock, core.KindSemaphore}

// inspectName implements [Provider.Inspect].
func (in *inspector) inspectName(ctx context.Context, name string) (all []core.Status, err error) {
	if err := cmp.Or(driver.CheckName(name), in.p.engine.Usable(ctx)); err != nil {
		return nil, driver.OpError("inspect", name, err)
	}
	var firstDenial error
	allowed := false
	for i, todo := 0, slices.Clone(kinds); i < len(todo); i++ {
		key, _ := keyOf(todo[i], name)
		r, err := in.p.readWithRetries(ctx, key)
		if errors.Is(err, ErrDenied) {
			// A server that is starting denies everything. So a denial counts only after another read was allowed.
			if firstDenial = cmp.Or(firstDenial, err); !allowed && i < len(kinds)-1 {
				todo = append(todo, todo[i])
			} else if !allowed {
				return nil, driver.OpError("inspect", name, firstDenial)
			}
			continue
		}
		if allowed = true; err == nil {
			all, err = in.appendStatus(all, todo[i], key, r)
		}
		if err != nil {
			return nil, driver.OpError("inspect", name, err)
		}
	}
	return all, nil
}

// listPrefix implements [Provider.List].
func (in *inspector) listPrefix(ctx context.Context, prefix string) (all []core.Status, err error) {
	l, ok := in.p.store.(Lister)
	if err := in.p.engine.Usable(ctx); err != nil || !ok {
		return nil, driver.OpError("inspect", "", cmp.Or(err, unavailable(errors.ErrUnsupported)))
	}
	if err := in.reach(ctx); err != nil {
		return nil, driver.OpError("inspect", "", err)
	}
	for _, kind := range kinds {
		for _, letter := range []string{string(kind[:1]), strings.ToUpper(string(kind[:1]))} {
			found, err := in.list(ctx, l, letter+prefix[:min(len(prefix), keyPrefix)])
			for key, r := range found {
				if err == nil {
					all, err = in.appendStatus(all, kind, key, r)
				}
			}
			if err != nil {
				return nil, driver.OpError("inspect", "", err)
			}
		}
	}
	all = slices.DeleteFunc(all, func(st core.Status) bool {
		return !strings.HasPrefix(st.Name, prefix) || driver.IsInternalName(st.Name)
	})
	slices.SortFunc(all, driver.CompareStatus)
	return all, nil
}

// reach reads from a metered store, which waits for the login, and notices a silent server much sooner than a listing does.
// It ignores a quick refusal, because a login may be allowed to list and no more.
func (in *inspector) reach(ctx context.Context) error {
	if !in.p.metering.enabled {
		return nil
	}
	began := time.Now()
	_, err := in.p.readWithRetries(ctx, sweepKey)
	if errclass.IsTransient(err) || time.Since(began) >= usualTimeout {
		return err
	}
	return nil
}

// list calls the store's List. On a metered store that takes many requests, which the store repeats itself.
func (in *inspector) list(ctx context.Context, store Lister, prefix string) (map[string]Record, error) {
	if !in.p.metering.enabled {
		return request(ctx, &in.p.requests, func(ctx context.Context) (map[string]Record, error) { return store.List(ctx, prefix) })
	}
	return longRequest(ctx, &in.p.requests, func(ctx context.Context) (map[string]Record, error) {
		ctx, cancel := context.WithTimeout(ctx, sweepTimeout)
		defer cancel()
		return store.List(ctx, prefix)
	})
}

// appendStatus appends the status of an object, if the object is in use.
func (in *inspector) appendStatus(all []core.Status, kind core.Kind, key string, r Record) ([]core.Status, error) {
	s, err := in.p.loadState(key, r)
	if err != nil {
		return nil, err
	}
	// With an inexact clock, a lease that looks expired still blocks waiters. So it is shown while somebody waits.
	t := clockBounds{earliest: r.Now.Add(-in.p.clock.skew).UnixMicro(), stableFor: math.MaxInt64, local: time.Now(), inexact: in.p.clock.inexact}
	s.removeExpired(t)
	if s.holders() == len(s.entries) {
		t.waitDeadline.until = t.local // as for a single try
		s.removeExpired(t)
	}
	if len(s.entries) == 0 {
		return all, nil
	}
	st := core.Status{Name: cmp.Or(s.name, key[1:]), Kind: kind}
	for _, e := range s.entries {
		if kind == core.KindSemaphore {
			st.Limit = max(st.Limit, int(min(e.limit, math.MaxInt)))
		}
		if h := holderOf(kind, e); e.token != 0 {
			st.Holders = append(st.Holders, h)
		} else {
			st.Waiters = append(st.Waiters, core.Waiter{Owner: h.Owner, Shared: h.Shared, Since: h.Since})
		}
	}
	return append(all, st), nil
}

func holderOf(kind core.Kind, e entry) core.Holder {
	if e.external {
		return core.Holder{Owner: e.owner, Since: time.UnixMicro(e.since), Until: time.UnixMicro(e.expires), ID: e.holdID()}
	}
	return core.Holder{
		Owner: e.owner, Shared: kind == core.KindRWLock && e.limit != exclusive, Token: e.token,
		Since: time.UnixMicro(e.since), Until: time.UnixMicro(e.expires), ID: e.holdID(),
	}
}

// breakShown implements [Provider.BreakHolds].
func (in *inspector) breakShown(ctx context.Context, kind core.Kind, name string, shown ...core.Holder) (int, error) {
	return in.evict(ctx, kind, name, func(e entry) bool { return driver.Shown(shown, e.holdID()) })
}

// evict ends the holds that match.
//
// A swap that got no reply may have ended them already, and granted the object to the next waiter.
// So a retry spares every hold that began after the record which that swap was based on.
func (in *inspector) evict(ctx context.Context, kind core.Kind, name string, matches func(entry) bool) (int, error) {
	if err := cmp.Or(driver.CheckObject(kind, name), in.p.engine.Usable(ctx)); err != nil {
		return 0, driver.OpError("break", name, err)
	}
	key, _ := keyOf(kind, name)
	var newest uint64
	var external string // the ID of the external holder
	var n, most int
	c := change{key: key, priority: priorityRelease}
	c.apply = func(s *state, t clockBounds) bool {
		if !c.lostReply {
			if newest = s.maxIssued; s.heldByOther() {
				external = s.entries[0].holdID()
			}
		}
		n = s.evict(func(e entry) bool {
			later := e.token > newest || e.external && e.holdID() != external
			return !later && matches(e)
		}, t)
		most = max(most, n)
		return n > 0
	}
	if err := in.p.queues.execute(ctx, &c, nil); err != nil {
		return 0, driver.OpError("break", name, err)
	}
	if c.lostReply {
		return most, nil // An earlier swap may have ended them.
	}
	return n, nil
}

// checkWithRetries implements [Provider.Check].
func (in *inspector) checkWithRetries(ctx context.Context, locks core.LockProvider) (report *core.Report, err error) {
	err = in.p.metering.retry(ctx, func() error {
		report, err = in.check(ctx, locks)
		return err
	})
	return report, err
}

// check is one attempt at a check.
func (in *inspector) check(ctx context.Context, locks core.LockProvider) (*core.Report, error) {
	if err := in.p.engine.Usable(ctx); err != nil {
		return nil, err
	}
	report := &core.Report{Facts: make(map[string]string)}
	if in.p.metering.enabled { // Such a store may refuse locks until it has passed an examination.
		if err := in.examine(ctx, report); err != nil {
			return nil, err
		}
	}
	_, failover := addressOf(in.p.store)
	paused, refusal := failover.Check(ctx, report)
	if paused {
		refusal = driver.CheckClaim(ctx, newClaimer(in.p, core.KindLock, "distlock check", exclusive))
	} else if refusal == nil {
		refusal = driver.CheckLocking(ctx, locks)
	}
	if refusal != nil && !errors.Is(refusal, errRestarted) {
		return nil, refusal
	}
	began := time.Now()
	r, err := in.p.read(ctx, sweepKey)
	if err != nil {
		return nil, err
	}
	took := time.Since(began)
	off := r.Now.Add(in.p.clock.resolution / 2).Sub(began.Add(took / 2)).Round(time.Millisecond)
	report.Facts["clock"] = fmt.Sprintf("%v ahead of this machine's", off)
	if refusal != nil {
		report.Warnf("%v", refusal)
	}
	if off < 0 {
		report.Facts["clock"] = fmt.Sprintf("%v behind this machine's", -off)
	}
	if off.Abs() > max(time.Second, took)+in.p.clock.resolution {
		report.Warnf("the clocks of the store and of this machine differ by %v; "+
			"leases depend only on the store's clock, but setting it forward expires them: synchronize both with a time server", off.Abs())
	}
	if took > in.p.opts.Lease/10 {
		report.Warnf("a request took %v, and the lease is %v: a longer lease is safer", took.Round(time.Millisecond), in.p.opts.Lease)
	}
	if !in.p.metering.enabled {
		if err := in.examine(ctx, report); err != nil {
			return nil, err
		}
	}
	return report, nil
}

// examine adds the findings of a store that is an [Examiner] to the report.
func (in *inspector) examine(ctx context.Context, report *core.Report) error {
	store, ok := in.p.store.(Examiner)
	if !ok {
		return nil
	}
	more, err := request(ctx, &in.p.requests, store.Examine)
	for in.p.metering.enabled && errors.Is(err, ErrLoggingIn) { // Under a write limit, a test of the store takes long.
		more, err = request(ctx, &in.p.requests, store.Examine)
	}
	if err == nil && more != nil {
		maps.Copy(report.Facts, more.Facts)
		report.Warnings = append(report.Warnings, more.Warnings...)
		report.Advice = append(report.Advice, more.Advice...)
	}
	return err
}
