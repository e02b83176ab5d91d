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
func (in *inspector) inspectName(ctx context.Context, name string) ([]core.Status, error) {
	if err := driver.CheckName(name); err != nil {
		return nil, err
	}
	if err := in.p.engine.Usable(ctx); err != nil {
		return nil, err
	}
	return in.readAllKinds(ctx, name)
}

// readAllKinds returns the status of the lock, the reader-writer lock and the semaphore of that name, if they are in
// use. It leaves out the kinds that the store denies, and fails if it denies all of them.
//
// A server that is starting denies everything. So a denial counts only after another read was allowed, and the kinds
// that were denied before that are read again.
func (in *inspector) readAllKinds(ctx context.Context, name string) (all []core.Status, err error) {
	var earlyDenials []error
	anyAllowed := false
	todo := slices.Clone(kinds)
	for len(todo) > 0 {
		kind := todo[0]
		todo = todo[1:]
		key, _ := keyOf(kind, name)
		r, err := in.p.readWithRetries(ctx, key)
		if errors.Is(err, ErrDenied) {
			if !anyAllowed {
				earlyDenials = append(earlyDenials, err)
				todo = append(todo, kind)
			}
			if len(earlyDenials) == len(kinds) {
				return nil, earlyDenials[0]
			}
			continue
		}
		if err != nil {
			return nil, err
		}
		anyAllowed = true
		all, err = in.appendStatus(all, kind, key, r)
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// listPrefix implements [Provider.List].
func (in *inspector) listPrefix(ctx context.Context, prefix string) (all []core.Status, err error) {
	if err := in.p.engine.Usable(ctx); err != nil {
		return nil, err
	}
	store, ok := in.p.store.(Lister)
	if !ok {
		return nil, unavailable(errors.ErrUnsupported)
	}
	if err := in.reach(ctx); err != nil {
		return nil, err
	}
	// The key of a long name has only its beginning, so the whole prefix is compared afterwards.
	prefixInKey := prefix[:min(len(prefix), keyPrefix)]
	for _, kind := range kinds {
		all, err = in.appendKind(ctx, all, store, kind, prefixInKey)
		if err != nil {
			return nil, err
		}
	}
	all = slices.DeleteFunc(all, func(st core.Status) bool {
		return !strings.HasPrefix(st.Name, prefix) || driver.IsInternalName(st.Name)
	})
	slices.SortFunc(all, driver.CompareStatus)
	return all, nil
}

// appendKind appends the status of each object of one kind that is in use, and whose name begins with prefix.
func (in *inspector) appendKind(
	ctx context.Context, all []core.Status, store Lister, kind core.Kind, prefix string,
) ([]core.Status, error) {
	// A key begins with the first letter of its kind, which is a capital if the name is long.
	initial := string(kind[:1])
	for _, letter := range []string{initial, strings.ToUpper(initial)} {
		found, err := in.list(ctx, store, letter+prefix)
		if err != nil {
			return nil, err
		}
		for key, r := range found {
			all, err = in.appendStatus(all, kind, key, r)
			if err != nil {
				return nil, err
			}
		}
	}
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
	in.hideExpired(s, r.Now)
	if len(s.entries) == 0 {
		return all, nil
	}
	name := cmp.Or(s.name, key[1:]) // The record has the name only if that is too long for the key.
	status := core.Status{Name: name, Kind: kind}
	for _, e := range s.entries {
		if kind == core.KindSemaphore {
			status.Limit = max(status.Limit, int(min(e.limit, math.MaxInt)))
		}
		h := holderOf(kind, e)
		if e.isHolder() {
			status.Holders = append(status.Holders, h)
		} else {
			status.Waiters = append(status.Waiters, core.Waiter{Owner: h.Owner, Shared: h.Shared, Since: h.Since})
		}
	}
	return append(all, status), nil
}

// hideExpired removes the entries from s that keep nobody out any more. now is the store's time.
func (in *inspector) hideExpired(s *state, now time.Time) {
	t := clockBounds{
		earliest:  now.Add(-in.p.clock.skew).UnixMicro(),
		stableFor: math.MaxInt64,
		local:     time.Now(),
		inexact:   in.p.clock.inexact,
	}
	s.removeExpired(t)
	// A hold that has expired only by an inexact clock still blocks waiters, so it is shown while somebody waits.
	// Otherwise it is judged as by a TryAcquire, which has no time to wait and trusts the clock.
	if s.waiters() == 0 {
		t.waitDeadline.until = t.local
		s.removeExpired(t)
	}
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

// evict ends the holds that match, and returns their number.
//
// A swap that got no reply may have ended them already, and granted the object to the next waiter.
// So a retry spares every hold that began after the record which that swap was based on.
func (in *inspector) evict(ctx context.Context, kind core.Kind, name string, matches func(entry) bool) (int, error) {
	if err := driver.CheckObject(kind, name); err != nil {
		return 0, driver.OpError("break", name, err)
	}
	if err := in.p.engine.Usable(ctx); err != nil {
		return 0, driver.OpError("break", name, err)
	}
	key, _ := keyOf(kind, name)
	var targets knownHolds
	var evicted, mostEvicted int // by the last attempt, and by any attempt
	c := change{key: key, priority: priorityRelease}
	c.apply = func(s *state, t clockBounds) bool {
		if !c.lostReply {
			targets.update(s)
		}
		evicted = s.evict(func(e entry) bool { return targets.include(e) && matches(e) }, t)
		mostEvicted = max(mostEvicted, evicted)
		return evicted > 0
	}
	if err := in.p.queues.execute(ctx, &c, nil); err != nil {
		return 0, driver.OpError("break", name, err)
	}
	if c.lostReply {
		return mostEvicted, nil // An earlier swap may have ended them.
	}
	return evicted, nil
}

// knownHolds tells the holds that had begun in some state of a record from later ones.
type knownHolds struct {
	maxToken   uint64 // later holds have greater tokens
	externalID string // the ID of another program's hold, which has no token
}

// update makes the holds of s known.
func (k *knownHolds) update(s *state) {
	k.maxToken = s.maxIssued
	if s.hasExternalHolder() {
		k.externalID = s.entries[0].holdID()
	}
}

// include reports whether the hold of e is known.
func (k *knownHolds) include(e entry) bool {
	if e.external && e.holdID() != k.externalID {
		return false
	}
	return e.token <= k.maxToken
}

// checkWithRetries implements [Provider.Check].
func (in *inspector) checkWithRetries(ctx context.Context, locks core.LockProvider) (report *core.Report, err error) {
	err = in.p.metering.retry(ctx, func() error {
		report, err = in.check(ctx, locks)
		return err
	})
	return report, err
}

// check is one attempt at [Provider.Check]: it tests a lock and the clock, and lets the store examine its settings.
func (in *inspector) check(ctx context.Context, locks core.LockProvider) (*core.Report, error) {
	if err := in.p.engine.Usable(ctx); err != nil {
		return nil, err
	}
	report := &core.Report{Facts: make(map[string]string)}
	ready, err := in.examineBeforeUse(ctx, report)
	if err != nil {
		return nil, err
	}
	if !ready {
		return report, nil
	}
	examineFirst := in.p.metering.enabled // Such a store may refuse locks until it has passed an examination.
	if examineFirst {
		if err := in.examine(ctx, report); err != nil {
			return nil, err
		}
	}
	err = in.checkLocking(ctx, locks, report)
	if errors.Is(err, errRestarted) { // That passes by itself.
		report.Warnf("%v", err)
	} else if err != nil {
		return nil, err
	}
	if err := in.checkTiming(ctx, report); err != nil {
		return nil, err
	}
	if !examineFirst {
		if err := in.examine(ctx, report); err != nil {
			return nil, err
		}
	}
	return report, nil
}

// checkLocking acquires and releases a lock.
func (in *inspector) checkLocking(ctx context.Context, locks core.LockProvider, report *core.Report) error {
	_, failover := addressOf(in.p.store)
	paused, err := failover.Check(ctx, report)
	if paused { // The engine grants nothing for a while after a failover, so the store is tested directly.
		return driver.CheckClaim(ctx, newClaimer(in.p, core.KindLock, "distlock check", exclusive))
	}
	if err != nil {
		return err
	}
	return driver.CheckLocking(ctx, locks)
}

// checkTiming reports how far the store's clock is from this machine's, and warns if that is far or the store is slow.
func (in *inspector) checkTiming(ctx context.Context, report *core.Report) error {
	began := time.Now()
	r, err := in.p.read(ctx, sweepKey) // Any read returns the time.
	if err != nil {
		return err
	}
	took := time.Since(began)
	storeTime := r.Now.Add(in.p.clock.resolution / 2) // The store rounds down.
	localTime := began.Add(took / 2)
	offset := storeTime.Sub(localTime).Round(time.Millisecond)
	if offset < 0 {
		report.Facts["clock"] = fmt.Sprintf("%v behind this machine's", -offset)
	} else {
		report.Facts["clock"] = fmt.Sprintf("%v ahead of this machine's", offset)
	}
	if offset.Abs() > max(time.Second, took)+in.p.clock.resolution {
		report.Warnf("the clocks of the store and of this machine differ by %v; "+
			"leases depend only on the store's clock, but setting it forward expires them: synchronize both with a time server", offset.Abs())
	}
	if took > in.p.opts.Lease/10 {
		report.Warnf("a request took %v, and the lease is %v: a longer lease is safer", took.Round(time.Millisecond), in.p.opts.Lease)
	}
	return nil
}

// examine adds the findings of a store that is an [Examiner] to the report.
func (in *inspector) examine(ctx context.Context, report *core.Report) error {
	store, ok := in.p.store.(Examiner)
	if !ok {
		return nil
	}
	more, err := request(ctx, &in.p.requests, store.Examine)
	// ErrLoggingIn also means that the store is still testing its server, which under a write limit can outlast
	// a request. Ask again until the test is over or ctx ends.
	for in.p.metering.enabled && errors.Is(err, ErrLoggingIn) {
		more, err = request(ctx, &in.p.requests, store.Examine)
	}
	if err == nil {
		addFindings(report, more)
	}
	return err
}

// examineBeforeUse adds the findings of a store that is a [Creator] to the report, and returns whether the check may use it.
func (in *inspector) examineBeforeUse(ctx context.Context, report *core.Report) (ready bool, err error) {
	store, ok := in.p.store.(Creator)
	if !ok {
		return true, nil
	}
	type findings struct {
		report *core.Report
		ready  bool
	}
	found, err := request(ctx, &in.p.requests, func(ctx context.Context) (found findings, err error) {
		found.report, found.ready, err = store.ExamineBeforeUse(ctx)
		return found, err
	})
	addFindings(report, found.report)
	return found.ready, err
}

// addFindings adds more, which may be nil, to a report.
func addFindings(report, more *core.Report) {
	if more != nil {
		maps.Copy(report.Facts, more.Facts)
		report.Warnings = append(report.Warnings, more.Warnings...)
		report.Advice = append(report.Advice, more.Advice...)
	}
}
