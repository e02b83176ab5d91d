// Package locktest is the conformance suite for backends: it tests that a backend keeps the
// contract of distlock's core package. Each rule has one case, which prints the rule when it
// fails.
//
// A backend's own test is as short as this:
//
//	func TestMain(m *testing.M) {
//		locktest.Main(m, func(dir string, o core.Observer) (core.Provider, error) {
//			return file.New(dir, &file.Options{Observer: o})
//		})
//	}
//
//	func TestConformance(t *testing.T) {
//		dir := t.TempDir()
//		locktest.Run(t, locktest.Harness{
//			Open: func(t testing.TB, o core.Observer) core.Provider {
//				p, err := file.New(dir, &file.Options{Observer: o})
//				if err != nil {
//					t.Fatal(err)
//				}
//				return p
//			},
//			Process: dir,
//			Tokens:  true,
//		})
//	}
//
// Cases run one after the other, because each case ends with a check for leaks, such as
// goroutines. So a test that calls Run must not run in parallel with others. [Harness.Parallel]
// spreads the cases over processes. Every case uses unique lock names, so several processes may
// test one backend at the same time.
//
// No case runs twice, and a case fails if a lease expires while the case needs the hold. So give the
// backend a lease that is much longer than any pause of the machine, and see [Harness.Waiting].
//
// Many cases follow scenarios of the test suite of madelson/DistributedLock.
package locktest

import (
	"cmp"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A Harness says how to reach the backend under test and which features it has. A field that is
// not set means that the backend lacks the feature: the cases that need it are skipped, each
// with the reason.
type Harness struct {
	// Open returns a new provider that reports to the observer, which may be nil. All calls
	// within one Run must reach the same backend; each provider simulates a separate process.
	// The suite closes the provider. Open is required.
	Open func(t testing.TB, o core.Observer) core.Provider

	// Lose ends every hold on one object without a release, by a failure that this
	// backend must expect: a killed session, a deleted key, a removed file. p is a
	// provider that holds the object; other holds of p may end too. Lose must not
	// fail if nothing is held by then.
	Lose func(t testing.TB, p core.Provider, kind core.Kind, name string)

	// Outage makes the backend unreachable, as a restart of its server does, until end is
	// called. No lock is held when Outage is called. Other cases may share the backend only if
	// they run in other processes and tolerate the outage.
	Outage func(t testing.TB) (end func())

	// Process is passed to [Main] in a child process, which uses it to open the same backend as
	// Open. It is passed in the environment, so it must not be secret.
	Process string

	// Tokens says that handles carry fencing tokens.
	Tokens bool

	// Words says that locks can store a value; see [core.Value]. Values outlive their holds, so
	// Check must not report them as leaks.
	Words bool

	// Raised says that a raised limit of a semaphore takes effect at once, even while others
	// wait with a smaller limit.
	Raised bool

	// Fair says that the waiters of several providers are served in order of
	// arrival. The waiters of one provider always must be.
	Fair bool

	// Lease is how long a hold may outlive a process that is killed. 0: the
	// backend frees it at once.
	Lease time.Duration

	// Renewed says that a hold ends after Lease unless its provider renews it.
	Renewed bool

	// Check is called at the end of each case, after its providers are closed. It should fail t
	// if they have leaked anything on the backend: a key, a connection, a descriptor.
	Check func(t testing.TB)

	// Foreign reports, by its stack, whether a goroutine belongs to the harness,
	// or to a client that its providers share, and so may outlive a case.
	Foreign func(stack string) bool

	// Patience is the timeout for everything that must happen. Only a case that fails waits that
	// long. Default: a minute; Lease is added where it matters.
	Patience time.Duration

	// Pause is how long a case waits to check that something does not happen. Default: 25 ms.
	Pause time.Duration

	// Parallel is how many groups of cases run at a time, for a backend whose cases mostly wait.
	// Each group runs in its own process, because cases check their process for leaks. That
	// process is the test binary, started again for the test that calls Run, so whatever this
	// test does before and after Run is repeated for each group. Default: 1, one group after the
	// other, in this process. The default also applies if -run names cases.
	Parallel int

	// Waiting is how many more processes run the cases that wait for a renewal or for the end of a
	// lease, one case in each. These cases use almost no CPU, and last up to two and a half
	// leases. There are about 55, or 30 with Brief. If they wait at the same time, the suite can
	// use a lease that no busy machine lets expire, such as the backend's default. Waiting applies
	// only if Parallel does.
	// Default: 0, these cases run with their groups.
	Waiting int

	// Brief shortens the four groups that repeat the group Lock on other objects. Writer and
	// Semaphore1 keep one case for each thing that a backend does by itself for each kind: grant,
	// wake, cancel, order, release, report a loss, and count tokens. Semaphore5 and AcquireAll are
	// skipped. Brief is for a backend that is built on core/driver, whose engine treats all kinds alike.
	Brief bool

	waitEvents *atomic.Int32 // whether the backend sends EventWaiting; see waitWith
}

// Run runs the whole suite.
func Run(t *testing.T, h Harness) {
	t.Helper()
	if h.Open == nil {
		t.Fatal("locktest: Harness.Open is nil; it is the one field that is required")
	}
	h.Patience = cmp.Or(h.Patience, time.Minute)
	h.Pause = cmp.Or(h.Pause, 25*time.Millisecond)
	h.waitEvents = new(atomic.Int32)
	if runsInParallel(t, h) {
		runParallel(t, h)
		return
	}
	for _, g := range groups() {
		rules := rulesHere(&h, &g)
		if len(rules) == 0 {
			continue
		}
		t.Run(g.name, func(t *testing.T) {
			for _, r := range rules {
				t.Run(r.name, func(t *testing.T) { runCase(t, h, g.view, r) })
			}
		})
	}
}

// A group is one top-level subtest of the suite: rules, and the view in which they are tested.
type group struct {
	name  string
	view  view
	rules []rule
}

// groups lists the suite: first the rules of mutual exclusion for every view, then the rules for
// single primitives and features.
func groups() []group {
	mutex := slices.Concat(exclusionRules, waitingRules, cancelRules, releaseRules,
		lossRules, fairnessRules, tokenRules, stressRules)
	var all []group
	for _, v := range views {
		all = append(all, group{v.name, v, mutex})
	}
	return append(all,
		group{"Readers", lockView, readerRules},
		group{"Permits", lockView, slices.Concat(semaphoreRules, permitsRules)},
		group{"Several", lockView, slices.Concat(compositeRules, reentrantRules, burstRules)},
		group{"Leases", lockView, leaseRules},
		group{"Exports", lockView, exportRules},
		group{"Values", lockView, slices.Concat(valueRules, electionRules)},
		group{"Jobs", lockView, jobRules},
		group{"Outages", lockView, outageRules},
		group{"Names", lockView, nameRules},
		group{"Close", lockView, closeRules},
		group{"Observer", lockView, observerRules},
		group{"Inspector", lockView, inspectorRules},
		group{"Checker", lockView, checkerRules},
		group{"Processes", lockView, processRules},
	)
}

// A rule is one statement of the contract, with the case that tests it.
type rule struct {
	name     string
	text     string // the statement, which a failure prints
	requires []requirement
	waits    bool // for a renewal or the end of a lease, if the backend has leases
	perKind  bool // the case runs on a writer and a semaphore too, even with Harness.Brief
	test     func(t *testCase)
}

// skipReason returns why the rule is not tested on this backend in this view, or "".
func (r *rule) skipReason(h *Harness, v *view) string {
	if h.Brief && v.name != lockView.name && (!r.perKind || v.composite || v.reserved > 0) {
		return "Harness.Brief is true: only the group Lock has this case"
	}
	for _, n := range r.requires {
		if !n.met(h, v) {
			return n.skipReason
		}
	}
	return ""
}

// A requirement is a feature that a case needs, and that some backends or views lack.
type requirement struct {
	skipReason string // the reason for skipping a case
	met        func(h *Harness, v *view) bool
}

var (
	canLose = requirement{"Harness.Lose is nil: the suite cannot cause the loss of a hold",
		func(h *Harness, _ *view) bool { return h.Lose != nil }}
	hasOutage = requirement{"Harness.Outage is nil: the backend cannot be made unreachable",
		func(h *Harness, _ *view) bool { return h.Outage != nil }}
	hasProcess = requirement{"Harness.Process is empty: no second process can reach the backend",
		func(h *Harness, _ *view) bool { return h.Process != "" }}
	hasTokens = requirement{"there are no fencing tokens here",
		func(h *Harness, v *view) bool { return h.Tokens && !v.composite }}
	hasValues = requirement{"Harness.Words is false: locks store no value",
		func(h *Harness, _ *view) bool { return h.Words }}
	canRaiseLimit = requirement{"Harness.Raised is false: a waiter with a smaller limit blocks those with a larger one",
		func(h *Harness, _ *view) bool { return h.Raised }}
	isFair = requirement{"Harness.Fair is false: no order among the waiters of several providers",
		func(h *Harness, _ *view) bool { return h.Fair }}
	hasLeases = requirement{"Harness.Renewed is false: holds have no leases",
		func(h *Harness, _ *view) bool { return h.Renewed && h.Lease > 0 }}
	isSingleLock = requirement{"the rule applies to a single lock, not to a set of locks",
		func(_ *Harness, v *view) bool { return !v.composite }}
)

func runCase(t *testing.T, h Harness, v view, r rule) {
	if reason := r.skipReason(&h, &v); reason != "" {
		t.Skip(reason)
	}
	tc := &testCase{T: t, h: h, view: v, rule: r}
	tc.oldGoroutines = goroutines()
	defer tc.finish()
	r.test(tc)
}
