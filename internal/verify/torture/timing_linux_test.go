package torture

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/verify/judge"
)

// Every timing violation is found in a round on a machine that keeps up. A round on a lagging
// machine is not judged, and does not affect other rounds.
func TestTimesAreJudgedByRound(t *testing.T) {
	const lease = 400 * time.Millisecond
	d := &controller{Recovery: time.Second, backend: &backend{lease: lease, maxIdle: lease}}
	verdict := func(r Report) Report {
		d.checkTiming(&r)
		return r
	}
	fine := Report{Rounds: 1, Lag: 10 * time.Millisecond, RecoveryHolds: 100, ResumeRunTime: notifyWithin, MaxIdleHealthy: idleFactor * lease, LossOverdue: notifyWithin}
	if err := verdict(fine).Timing.Findings.Err(); err != nil {
		t.Fatal(err)
	}
	late := fine
	late.Lag, late.RecoveryLag, late.RecoveryErrors, late.RecoveryHolds = time.Second, time.Second, 7, 0
	overloaded := fine
	overloaded.RecoveryMeanLag = maxMeanLag + 1
	require.ErrorContains(t, verdict(overloaded).Verdict().Err(), "too little of the timing")
	partitioned := late
	partitioned.PartitionOverdue = time.Second + notifyWithin + 1
	if err := verdict(partitioned).Timing.Findings.Err(); err == nil || !strings.Contains(err.Error(), "a partitioned holder") {
		t.Errorf("on a slow machine, a partitioned holder learns of its loss too late: %v", err)
	}
	for name, spoil := range map[string]func(*Report){
		checkRecoveryLosses:        func(r *Report) { r.RecoveryLosses = 1 },
		"operations refused":       func(r *Report) { r.RecoveryErrors = 1 },
		"too few holds":            func(r *Report) { r.RecoveryHolds = minRecoveryHolds - 1 },
		"a paused holder":          func(r *Report) { r.ResumeRunTime = notifyWithin + r.Lag + 1 },
		"a loss was reported late": func(r *Report) { r.LossOverdue = notifyWithin + r.Lag + 1 },
		"without a server fault":   func(r *Report) { r.MaxIdleHealthy = idleFactor*lease + lagFactor*r.Lag + 1 },
	} {
		bad := fine
		spoil(&bad)
		all := Report{}.plus(verdict(late)).plus(verdict(bad)).plus(verdict(fine)).plus(verdict(late))
		if err := all.Verdict().Err(); err == nil || !strings.Contains(err.Error(), name) || len(all.Verdict()) != 1 {
			t.Errorf("%s: the error is %v", name, err)
		}
		if all.Rounds != 4 || all.Timing.Rounds != 2 {
			t.Errorf("%s: %d of %d rounds were judged", name, all.Timing.Rounds, all.Rounds)
		}
		bad.Lag, bad.RecoveryLag = time.Second, time.Second
		if err := verdict(bad).Timing.Findings.Err(); err != nil {
			t.Errorf("%s, on a machine that is late: %v", name, err)
		}
	}
}

// A run on a lagging machine gets extra rounds, and fails unless enough of these are judged.
func TestARunMustBeJudged(t *testing.T) {
	const kept, lagged = time.Millisecond, time.Minute
	for name, c := range map[string]struct {
		lags, recoveryLags []time.Duration // of each round that the run must have
		passes             bool
	}{
		"idle":               {[]time.Duration{kept}, []time.Duration{kept}, true},
		"one stall":          {[]time.Duration{lagged, kept}, []time.Duration{lagged, kept}, true},
		"judged too briefly": {[]time.Duration{lagged, lagged, kept}, []time.Duration{kept, kept, kept}, false},
		"no recovery judged": {[]time.Duration{kept, kept, kept}, []time.Duration{lagged, lagged, lagged}, false},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{For: time.Hour, Round: time.Minute, Recovery: time.Second, ExtraRounds: 2, Until: Targets{Kills: 2}}
			var all Report
			for i, lag := range c.lags {
				round, ok := nextRound(&cfg, all)
				require.True(t, ok)
				r := Report{Rounds: 1, Duration: round.For, Kills: 2, KillsInside: 1, RecoveryHolds: 100, Lag: lag, RecoveryLag: c.recoveryLags[i]}
				(&controller{Config: round, backend: new(backend)}).checkTiming(&r)
				all = all.plus(r)
			}
			_, more := nextRound(&cfg, all)
			require.False(t, more)
			if c.passes {
				require.Empty(t, all.Verdict())
			} else {
				require.ErrorContains(t, all.Verdict().Err(), "too little of the timing")
			}
		})
	}
}

// A slow run has one round. If the machine stalls in that round, a further one is judged.
func TestASlowRunOutlastsAStall(t *testing.T) {
	cfg, ok := SlowRun("etcd")
	require.True(t, ok)
	cfg = cfg.withDefaults()
	var all Report
	for _, recoveryLag := range []time.Duration{time.Minute, 0} {
		round, ok := nextRound(&cfg, all)
		require.True(t, ok, "the run ended after %d rounds", all.Rounds)
		r := Report{Rounds: 1, Duration: round.For, RecoveryHolds: 100, RecoveryLag: recoveryLag}
		(&controller{Config: round, backend: new(backend)}).checkTiming(&r)
		all = all.plus(r)
	}
	_, more := nextRound(&cfg, all)
	require.False(t, more)
	require.Empty(t, all.Verdict())
}

func TestARunWithoutRecoveryNeedsNoneJudged(t *testing.T) {
	r := Report{Rounds: 1, Duration: time.Second}
	(&controller{backend: new(backend)}).checkTiming(&r)
	require.Empty(t, Report{}.plus(r).Verdict())
}

// Unmet targets are named, and half of the killed processes must have been holders.
func TestUnmetTargets(t *testing.T) {
	want := Targets{Kills: 10, Stops: 5, Sessions: 3}
	r := Report{Kills: 10, KillsInside: 5}
	if lacks := r.Unmet(want); lacks != nil {
		t.Errorf("without leases and sessions, %q is lacking", lacks)
	}
	r.lease, r.sessions, r.KillsInside = time.Second, true, 4
	r.Stops, r.Faults = 4, map[faultKind]int{{classSession, "any"}: 2, {classServer, "killed"}: 9}
	got := strings.Join(r.Unmet(want), ", ")
	if got != "4 of 5 kills inside, 4 of 5 stops past the lease, 2 of 3 sessions killed" {
		t.Errorf("lacking: %s", got)
	}
}

// A holder whose release gets no reply because of a new partition was not notified late. A holder
// that learns of an old fault only from its release was.
func TestLossesRevealedByRelease(t *testing.T) {
	arena, err := judge.OpenArena(filepath.Join(t.TempDir(), "arena"))
	if err != nil {
		t.Fatal(err)
	}
	defer arena.Close()
	w := &worker{MaxSilence: time.Second, objects: []*workerObject{{arena: arena}}}
	arena.LastServerFault.Store(int64(time.Second))
	s := &section{workerObject: w.objects[0], doneAt: timestamp{at: int64(5 * time.Second)}}
	w.noteFaults(s)

	arena.CutOff[s.actor].Store(int64(5 * time.Second))
	w.measureLossDelay(s, true)
	if late := arena.MaxLossOverdue.Load(); late != 0 {
		t.Errorf("the release was cut off, and counts as %v late", time.Duration(late))
	}
	arena.CutOff[s.actor].Store(0)
	w.measureLossDelay(s, true)
	if late := time.Duration(arena.MaxLossOverdue.Load()); late != 3*time.Second {
		t.Errorf("a loss that only the release revealed counts as %v late", late)
	}
}
