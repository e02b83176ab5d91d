package schedules

import (
	"slices"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// TestNightlyDefects plants a mistake in the backend and checks that it is noticed, for the
// right reason: a checker that has never failed proves nothing.
func TestNightlyDefects(t *testing.T) {
	locktest.Nightly(t)
	const rules = "breaks its rules"
	all := []history.Kind{history.Lock, history.RWLock, history.Semaphore}
	for _, c := range []struct {
		defect    Defect
		backends  []Backend
		kinds     []history.Kind
		wantTexts []string // the error must contain one of them
	}{
		{ReleaseUnchecked, []Backend{Events, Polling, Queue}, all, []string{rules}},
		{ValidityFromTheEnd, []Backend{Events, Queue}, all[:1], []string{rules}},
		{LongerThanTheServer, []Backend{Events, Queue}, all[:1], []string{rules}},
		{FastServerClock, []Backend{Events, Queue, Redis, RedLock}, all[:1], []string{rules}},
		{NoCleanup, []Backend{Queue}, all, []string{"nobody has released"}},
		{TokenRepeated, []Backend{Events, Queue}, all, []string{rules}},
		{TokenReset, []Backend{Events, Queue, RedLock}, all, []string{rules}},
		{OneTooMany, []Backend{Events, Polling, Queue}, all, []string{rules}},
		{OneTooMany, []Backend{Memory, Redis, Cluster, RedLock, Record}, all[2:], []string{rules}},
		{NeverRaised, []Backend{Redis, Cluster, RedLock}, all[2:], []string{"one with the raised limit"}},
		{RenewalUnchecked, []Backend{Events, Queue}, all[:1], []string{rules}},
		{NoQuarantine, []Backend{Events, Polling, Queue, RedLock}, all, []string{rules}},
		{SwapUnchecked, []Backend{Record, Inexact}, all, []string{rules}},
		{ClockUnseen, []Backend{Record}, all[:1], []string{rules}},
		{SkewExceeded, []Backend{Inexact}, all[:1], []string{rules}},
		{WaiterTrustsClock, []Backend{Inexact}, all, []string{rules}},
		{RouterFarBehind, []Backend{Inexact}, all, []string{rules}},
		{TimersDropped, []Backend{Inexact}, all, []string{"short-lived processes"}},
		{NoBackstop, []Backend{Events, Queue}, all[:1], []string{"is not served", "not free", "after the release"}},
		{UncheckedResource, []Backend{Events, Memory, RedLock}, all[:1], []string{`"resource" ` + rules}},
		{FailedCommitCounts, []Backend{SQL}, all, []string{rules}},
		{FixedTimeHalved, []Backend{Events, Redis, SQL}, all[:1], []string{rules}},
		{ImportKeepsLease, []Backend{Redis, SQL}, all[:1], []string{"import from token"}},
		{ValueGoesBack, []Backend{Events, Redis}, all[:1], []string{"an older value"}},
		{ValueUnchecked, []Backend{Events}, all[:1], []string{"an older value", "a later hold had begun"}},
		{ValueDropped, []Backend{Events}, all[:1], []string{"runs again"}},
		{ValueDropped, []Backend{Queue}, all[:1], []string{"a former leader", "names nobody"}},
		{ValueDropped, []Backend{Polling}, all[:1], []string{"does not yield the present leader"}},
		{LostHoldForgotten, backends, all, []string{"a nested acquire returns"}},
		{ImportUnchecked, []Backend{Events}, all[:1], []string{"another hold came after"}},
		{HandOverKeepsToken, []Backend{Events, Polling}, all[:1], []string{rules}},
		{DoIgnoresLease, backends, all, []string{"under a valid lease"}},
		{OwnLeaseIgnored, []Backend{Events}, all, []string{"before the lease could expire"}},
	} {
		t.Run(strings.ReplaceAll(string(c.defect), " ", "-"), func(t *testing.T) {
			t.Parallel()
			for _, backend := range c.backends {
				for _, kind := range c.kinds {
					caught(t, Schedule{Backend: backend, Kind: kind, Defect: c.defect, Metered: c.defect == RouterFarBehind}, c.wantTexts)
				}
			}
		})
	}
}

// caught runs seeds until the defect is noticed.
func caught(t *testing.T, s Schedule, wantTexts []string) {
	t.Helper()
	const seeds = 20_000
	for s.Seed = 1; s.Seed <= seeds; s.Seed++ {
		if p := s.plan(); s.Defect == ImportKeepsLease && (p.workload != holding || p.exports < 0.5 || p.cutOffs < 0.5) {
			continue // It takes hundreds of schedules, so those with few imports or few cut-offs are not worth their time.
		}
		err := run(t, s)
		if err != nil && slices.ContainsFunc(wantTexts, func(text string) bool { return strings.Contains(err.Error(), text) }) {
			t.Logf("%s, kind %d: seed %d", s.Backend, s.Kind, s.Seed)
			return
		}
	}
	t.Errorf("%s, kind %d: %d schedules have not noticed it", s.Backend, s.Kind, seeds)
}
