// Package locktest tests that a backend keeps the contract of distlock's core
// package: one case for each rule, which states the rule when it fails.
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
// Cases run one after the other, because each of them checks in the end what it has
// left behind, such as goroutines. So a test that calls Run must not be parallel to
// others. [Harness.Parallel] spreads the cases over processes. All cases use names of
// their own, so several processes may test one backend at a time.
//
// The suite absorbs the scenarios A to D and H of the test suite of
// madelson/DistributedLock; a case that comes from there carries its number,
// such as A5. What has no meaning in this API is left out: bad timeouts (A3,
// B21, H88: a context has none), synchronous and asynchronous twins (A2),
// reading the loss signal after a release as an error (part of A12: Done stays
// closed and Err says why), the count of free permits (C33), deadlock errors of
// a shared session (C34: nothing is reentrant and no session shows), remaining
// time per lock (D40: a context is a point in time), and the forwarding of
// convenience methods (H89: there are none; H90 is what a linter checks).
package locktest

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A Harness says how to reach the backend under test and what it can do. A field
// that is not set means that the backend cannot do that: the cases that need it
// are skipped, each with the reason.
type Harness struct {
	// Open returns a new provider that reports to the observer, which may be nil.
	// All calls within one Run must reach the same backend; each provider stands
	// for a process of its own. The suite closes it. Required.
	Open func(t testing.TB, o core.Observer) core.Provider

	// Lose ends every hold on one object without a release, by a failure that this
	// backend must expect: a killed session, a deleted key, a removed file. p is a
	// provider that holds the object; other holds of p may end too. Lose must not
	// fail if nothing is held by then.
	Lose func(t testing.TB, p core.Provider, kind core.Kind, name string)

	// Outage makes the backend unreachable, as a restart of its server does, until the
	// function that it returns is called. No lock is held then. Other cases may share the
	// backend only if they run in other processes and can bear it.
	Outage func(t testing.TB) (end func())

	// Process is passed to [Main] in a second process, which opens with it the
	// backend that Open reaches. It travels in the environment, so it must not be
	// secret.
	Process string

	// Tokens says that handles carry fencing tokens.
	Tokens bool

	// Words says that locks keep a word; see core.Word. What stays of it is nothing
	// that Check should complain of.
	Words bool

	// Raised says that a larger limit of a semaphore counts at once, also while others
	// wait with a smaller one.
	Raised bool

	// Fair says that the waiters of several providers are served in order of
	// arrival. The waiters of one provider always must be.
	Fair bool

	// Lease is how long a hold may outlive a process that is killed. 0: the
	// backend frees it at once.
	Lease time.Duration

	// Renewed says that a hold ends after Lease unless its provider renews it.
	Renewed bool

	// Check is called at the end of each case, when its providers are closed, and
	// should fail t if the backend still has anything of them: a key, a
	// connection, a descriptor.
	Check func(t testing.TB)

	// Foreign reports, by its stack, whether a goroutine belongs to the harness,
	// or to a client that its providers share, and so may outlive a case.
	Foreign func(stack string) bool

	// Patience is how long a case waits for what must happen. Only a case that
	// fails waits that long. Default: a minute; Lease is added where it matters.
	Patience time.Duration

	// Pause is how long a case watches for what must not happen. Default: 25 ms.
	Pause time.Duration

	// Parallel is how many parts of the suite run at a time, for a backend whose cases
	// mostly wait. Each part runs in a process of its own, because cases check what
	// their process has left behind. That process is the test binary, started again
	// for the test that calls Run, so what this test does before and after Run is done
	// for each part. Default: 1, one part after the other, in this process; this also
	// applies if -run names cases.
	Parallel int

	hearing *atomic.Int32 // whether the observer is told of waits; see waitWith
}

// Run runs the whole suite.
func Run(t *testing.T, h Harness) {
	t.Helper()
	if h.Open == nil {
		t.Fatal("locktest: Harness.Open is nil; it is the one field that is required")
	}
	if h.Patience == 0 {
		h.Patience = time.Minute
	}
	if h.Pause == 0 {
		h.Pause = 25 * time.Millisecond
	}
	h.hearing = new(atomic.Int32)
	if inParts(t, h) {
		runParts(t, h.Parallel)
		return
	}
	for _, g := range groups() {
		if !wanted(g) {
			continue
		}
		t.Run(g.name, func(t *testing.T) {
			for _, r := range g.rules {
				t.Run(r.name, func(t *testing.T) { check(t, h, g.view, r) })
			}
		})
	}
}

// A group is a part of the suite: rules, and the view in which they are tested.
type group struct {
	name  string
	view  view
	rules []rule
}

// groups lists the suite: the rules of mutual exclusion for everything that can
// be seen as a mutex, and then those that concern one primitive.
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
		group{"Several", lockView, slices.Concat(compositeRules, burstRules)},
		group{"Leases", lockView, leaseRules},
		group{"Exports", lockView, exportRules},
		group{"Words", lockView, wordRules},
		group{"Outages", lockView, outageRules},
		group{"Names", lockView, nameRules},
		group{"Close", lockView, closeRules},
		group{"Observer", lockView, observerRules},
		group{"Inspector", lockView, inspectorRules},
		group{"Checker", lockView, checkerRules},
		group{"Processes", lockView, processRules},
	)
}

// A rule of the contract, and the case that tests it.
type rule struct {
	name  string
	text  string // the rule
	needs []need
	test  func(t *trial)
}

// A need is something that not every backend, or not every view of it, offers.
type need struct {
	missing string // the reason for skipping a case
	met     func(h *Harness, v *view) bool
}

var (
	canLose = need{"Harness.Lose is nil: no hold can be made to be lost",
		func(h *Harness, _ *view) bool { return h.Lose != nil }}
	canFail = need{"Harness.Outage is nil: the backend cannot be made unreachable",
		func(h *Harness, _ *view) bool { return h.Outage != nil }}
	canStart = need{"Harness.Process is empty: no second process can reach the backend",
		func(h *Harness, _ *view) bool { return h.Process != "" }}
	hasTokens = need{"there are no fencing tokens here",
		func(h *Harness, v *view) bool { return h.Tokens && !v.several }}
	keepsWords = need{"Harness.Words is false: locks keep no word",
		func(h *Harness, _ *view) bool { return h.Words }}
	canRaise = need{"Harness.Raised is false: who waits with a smaller limit keeps out those with a larger one",
		func(h *Harness, _ *view) bool { return h.Raised }}
	isFair = need{"Harness.Fair is false: no order among the waiters of several providers",
		func(h *Harness, _ *view) bool { return h.Fair }}
	isRenewed = need{"Harness.Renewed is false: holds have no leases",
		func(h *Harness, _ *view) bool { return h.Renewed && h.Lease > 0 }}
	isSingle = need{"several locks are not one object: what holds of one does not of all",
		func(_ *Harness, v *view) bool { return !v.several }}
)

func check(t *testing.T, h Harness, v view, r rule) {
	for _, n := range r.needs {
		if !n.met(&h, &v) {
			t.Skip(n.missing)
		}
	}
	tr := &trial{T: t, h: h, view: v, rule: r}
	tr.before = goroutines()
	defer tr.finish()
	r.test(tr)
}
