package torture

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A Report is the result of a run.
type Report struct {
	Backend            string
	Dir                string // with the histories, if a violation was found
	Rounds             int
	Duration           time.Duration
	Kills, KillsInside int    // processes killed; those of them in a critical section
	Stops, StopsInside int    // processes paused past the lease; those of them in a critical section
	Stalls             int    // waiting processes paused for seconds
	Tokenless          uint64 // holds whose role could not allocate a token
	CutOffs            int    // processes cut off from their servers
	Faults             map[faultKind]int
	Settings           map[string]int // holds by name=value of each setting that was picked

	lease    time.Duration // of the backend
	sessions bool          // The backend's holds are sessions.

	Holds, Losses, Unavailable uint64
	OwnLeaseHolds              uint64 // holds with their own lease duration
	RecoveryHolds              uint64 // holds in the recovery phase
	PausedHolders              uint64 // holders paused for longer than their lease
	PartitionedHolders         uint64 // holders partitioned for longer than a hold survives
	PartitionOverlaps          uint64 // those of them still in their critical section when a later holder entered

	MaxIdle          time.Duration // the longest time without a new hold
	MaxIdleHealthy   time.Duration // the same, counting only time without a server fault
	Lag              time.Duration // the longest delay of the controller by the machine or its disk
	RecoveryLag      time.Duration // the same, in the recovery phase
	RecoveryMeanLag  time.Duration // the mean delay in the recovery phase, of the worst round
	ResumeDelay      time.Duration // from the end of a pause past the lease until the holder was notified
	ResumeRunTime    time.Duration // the part of that in which its process could run
	OverlapDelay     time.Duration // running time until a holder that overlapped another was notified
	PartitionOverdue time.Duration // how much too late a partitioned holder was notified
	LossOverdue      time.Duration // how much too late any other loss was reported
	Timing           Timing

	MaxIdleByKind map[core.Kind]time.Duration // the longest time without a new hold, by kind

	LateWrites, RefusedWrites uint64 // writes after a loss; writes that the resource refused

	Violations           map[core.Kind]int // overlaps in which both handles reported holding
	Explained, Undecided int               // overlaps with a hold that reported its loss; overlaps that lack the answer of a holder
	TokenRegressions     uint64
	PausesUnnoticed      uint64 // paused holders whose handle still reported holding
	PartitionsUnnoticed  uint64 // partitioned holders whose handle still reported holding
	StaleWrites          uint64 // late writes that were accepted although a later holder had written
	Failures             uint64
	FirstFailure         string
	RecoveryErrors       uint64 // ErrUnavailable in the recovery phase
	FirstRecoveryError   string
	RecoveryLosses       uint64 // holds that began in the recovery phase, and were lost
	FirstRecoveryLoss    string
	Leaks                uint64 // processes that had descriptors or goroutines left in the end
	FirstLeak            string
	Leftovers            []string       // on the servers, after all processes had exited
	Operations           int            // that were recorded
	Features             map[string]int // recorded operations other than acquire and release
	HistoryErrors        []string       // the errors of histories that no correct lock allows
}

// sum adds up what the judge has found.
func (c *controller) sum(r *Report) {
	r.Rounds, r.Violations = 1, map[core.Kind]int{}
	for i, a := range c.arenas {
		violations, explained, open := a.Verdict()
		r.Violations[c.Objects[i].Kind] += violations
		r.Explained += explained
		r.Undecided += open
		r.Holds += a.Holds.Load()
		r.OwnLeaseHolds += a.OwnLeases.Load()
		r.Tokenless += a.Tokenless.Load()
		r.Losses += a.Losses.Load()
		r.Unavailable += a.Refused.Load()
		r.TokenRegressions += a.StaleTokens.Load()
		r.PausedHolders += a.Pauses.Load()
		r.PausesUnnoticed += a.PausesUnnoticed.Load()
		r.PartitionedHolders += a.Partitions.Load()
		r.PartitionsUnnoticed += a.PartitionsUnnoticed.Load()
		r.PartitionOverlaps += a.PartitionOverlaps.Load()
		r.LateWrites += a.Written.Late.Load()
		r.StaleWrites += a.Written.Stale.Load()
		r.RefusedWrites += a.Written.Refused.Load()
		r.OverlapDelay = max(r.OverlapDelay, time.Duration(a.MaxOverlapDelay.Load()))
		r.PartitionOverdue = max(r.PartitionOverdue, time.Duration(a.MaxPartitionOverdue.Load()))
		r.LossOverdue = max(r.LossOverdue, time.Duration(a.MaxLossOverdue.Load()))
		r.ResumeDelay = max(r.ResumeDelay, time.Duration(a.MaxResumeDelay.Load()))
		r.ResumeRunTime = max(r.ResumeRunTime, time.Duration(a.MaxResumeRunTime.Load()))
		if n := a.Failed.Count(); n > 0 {
			r.Failures += n
			r.FirstFailure = fmt.Sprintf("%s %s: %s", c.Objects[i].Kind, c.Objects[i].Name, a.Failed.First())
		}
		if n := a.Leaked.Count(); n > 0 {
			r.Leaks += n
			r.FirstLeak = a.Leaked.First()
		}
		if n := a.LostAfterFaults.Count(); n > 0 {
			r.RecoveryLosses += n
			r.FirstRecoveryLoss = fmt.Sprintf("%s %s: %s", c.Objects[i].Kind, c.Objects[i].Name, a.LostAfterFaults.First())
		}
		if n := a.RefusedAfterFaults.Count(); n > 0 {
			r.RecoveryErrors += n
			r.FirstRecoveryError = fmt.Sprintf("%s %s: %s", c.Objects[i].Kind, c.Objects[i].Name, a.RefusedAfterFaults.First())
		}
	}
}

// plus adds another round.
func (r Report) plus(o Report) Report {
	r.lease, r.sessions = o.lease, o.sessions
	r.Rounds += o.Rounds
	r.Duration += o.Duration
	r.Kills, r.KillsInside = r.Kills+o.Kills, r.KillsInside+o.KillsInside
	r.Stops, r.StopsInside = r.Stops+o.Stops, r.StopsInside+o.StopsInside
	r.CutOffs += o.CutOffs
	r.Stalls += o.Stalls
	r.Tokenless += o.Tokenless
	r.Settings = total(r.Settings, o.Settings)
	r.Faults, r.Violations = total(r.Faults, o.Faults), total(r.Violations, o.Violations)
	r.Holds, r.Losses, r.Unavailable = r.Holds+o.Holds, r.Losses+o.Losses, r.Unavailable+o.Unavailable
	r.RecoveryHolds += o.RecoveryHolds
	r.PausedHolders, r.PausesUnnoticed = r.PausedHolders+o.PausedHolders, r.PausesUnnoticed+o.PausesUnnoticed
	r.PartitionedHolders, r.PartitionsUnnoticed, r.PartitionOverlaps = r.PartitionedHolders+o.PartitionedHolders, r.PartitionsUnnoticed+o.PartitionsUnnoticed, r.PartitionOverlaps+o.PartitionOverlaps
	r.MaxIdle, r.MaxIdleHealthy, r.Lag = max(r.MaxIdle, o.MaxIdle), max(r.MaxIdleHealthy, o.MaxIdleHealthy), max(r.Lag, o.Lag)
	r.RecoveryLag = max(r.RecoveryLag, o.RecoveryLag)
	r.RecoveryMeanLag = max(r.RecoveryMeanLag, o.RecoveryMeanLag)
	r.ResumeDelay, r.ResumeRunTime = max(r.ResumeDelay, o.ResumeDelay), max(r.ResumeRunTime, o.ResumeRunTime)
	r.OverlapDelay, r.LossOverdue, r.PartitionOverdue = max(r.OverlapDelay, o.OverlapDelay), max(r.LossOverdue, o.LossOverdue), max(r.PartitionOverdue, o.PartitionOverdue)
	r.Timing = r.Timing.plus(o.Timing)
	r.MaxIdleByKind = maxOfEach(r.MaxIdleByKind, o.MaxIdleByKind)
	r.LateWrites, r.RefusedWrites, r.StaleWrites = r.LateWrites+o.LateWrites, r.RefusedWrites+o.RefusedWrites, r.StaleWrites+o.StaleWrites
	r.Explained, r.Undecided = r.Explained+o.Explained, r.Undecided+o.Undecided
	r.TokenRegressions += o.TokenRegressions
	r.Failures += o.Failures
	r.FirstFailure = cmp.Or(r.FirstFailure, o.FirstFailure)
	r.RecoveryErrors += o.RecoveryErrors
	r.FirstRecoveryError = cmp.Or(r.FirstRecoveryError, o.FirstRecoveryError)
	r.RecoveryLosses += o.RecoveryLosses
	r.FirstRecoveryLoss = cmp.Or(r.FirstRecoveryLoss, o.FirstRecoveryLoss)
	r.Leaks += o.Leaks
	r.FirstLeak = cmp.Or(r.FirstLeak, o.FirstLeak)
	r.Leftovers = append(r.Leftovers, o.Leftovers...)
	r.Operations += o.Operations
	r.OwnLeaseHolds += o.OwnLeaseHolds
	r.Features = total(r.Features, o.Features)
	r.HistoryErrors = append(r.HistoryErrors, o.HistoryErrors...)
	return r
}

func total[K comparable](a, b map[K]int) map[K]int {
	sum := make(map[K]int)
	for _, m := range []map[K]int{a, b} {
		for k, n := range m {
			sum[k] += n
		}
	}
	return sum
}

// maxOfEach returns the longer duration for each key.
func maxOfEach[K comparable](a, b map[K]time.Duration) map[K]time.Duration {
	most := make(map[K]time.Duration)
	for _, m := range []map[K]time.Duration{a, b} {
		for k, d := range m {
			most[k] = max(most[k], d)
		}
	}
	return most
}

// sumWhere adds the values whose keys match.
func sumWhere[K comparable](m map[K]int, is func(K) bool) (n int) {
	for k, v := range m {
		if is(k) {
			n += v
		}
	}
	return n
}

// overlaps counts the violations of all kinds.
func (r Report) overlaps() int { return sumWhere(r.Violations, func(core.Kind) bool { return true }) }

// faultCount counts the faults of a class.
func (r Report) faultCount(class string) int {
	return sumWhere(r.Faults, func(k faultKind) bool { return k.class == class })
}

// Err returns the violations, which no load of the machine excuses.
func (r Report) Err() error { return r.violations().Err() }

func (r Report) violations() (f Findings) {
	f.add(r.overlaps(), "overlaps in which both handles claimed to hold", fmt.Sprint(r.Violations))
	f.add(int(r.TokenRegressions), "tokens that were not greater than all before", "")
	f.add(int(r.StaleWrites), "late writes that were accepted after a later holder had written", "")
	f.add(int(r.PausesUnnoticed), "holders that claimed to hold after a pause past their lease", fmt.Sprint("of ", r.PausedHolders))
	f.add(int(r.PartitionsUnnoticed), "partitioned holders that claimed to hold after their hold had ended", fmt.Sprint("of ", r.PartitionedHolders))
	f.add(int(r.Failures), "unexpected errors", r.FirstFailure)
	f.add(r.Undecided, "overlaps without a verdict", "")
	f.add(int(r.Leaks), "processes that leaked", r.FirstLeak)
	f.add(len(r.Leftovers), "things left on the servers", strings.Join(r.Leftovers, ", "))
	f.add(len(r.HistoryErrors), "impossible histories", strings.Join(r.HistoryErrors, "; "))
	return f
}

// Verdict returns all that fails a fault test: the violations, the findings of [Timing], and that
// the machine lagged so often that too little of the timing was judged.
func (r Report) Verdict() Findings {
	f := append(r.violations(), r.Timing.Findings...)
	f.expect(r.judgedEnough(), "runs in which too little of the timing could be judged",
		"the machine kept up in %v of %v of faults, and in %d of %d recovery phases; run the test on an idle machine",
		r.Timing.Duration.Round(time.Second), r.Duration.Round(time.Second), r.Timing.Recoveries, r.Rounds)
	return f
}

func (r Report) String() string {
	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	line("%s: %v in %d rounds, %d holds, %d lost, %d times unavailable, %d holds in recovery",
		r.Backend, r.Duration.Round(time.Second), r.Rounds, r.Holds, r.Losses, r.Unavailable, r.RecoveryHolds)
	line("  processes: %d kills, %d of them inside; %d stops past the lease, %d of them inside", r.Kills, r.KillsInside, r.Stops, r.StopsInside)
	if r.Stalls > 0 {
		line("  %d × waiting process stopped until others had passed it", r.Stalls)
	}
	if r.Tokenless > 0 {
		line("  %d holds without a token, of roles that might not use the sequence", r.Tokenless)
	}
	if r.CutOffs > 0 {
		line("  %d × process cut off from its servers: %d holders past the end of their hold, %d of them unaware, notified up to %v too late, %d overlapped by a later holder",
			r.CutOffs, r.PartitionedHolders, r.PartitionsUnnoticed, micros(r.PartitionOverdue), r.PartitionOverlaps)
	}
	for _, class := range []string{classSession, classServer, classFailover, classSentinel, classSequence, classStopped, classCut, classImpaired, classDuplicated, classCommit, classData, classOperator, classClock, classDisk} {
		if n := r.faultCount(class); n > 0 {
			line("  %d × %s:%s", n, class, r.detail(class))
		}
	}
	features := []string{fmt.Sprintf("%d holds with a lease of their own", r.OwnLeaseHolds)}
	for _, name := range slices.Sorted(maps.Keys(r.Features)) {
		features = append(features, fmt.Sprintf("%d %s", r.Features[name], name))
	}
	line("  operations: %s", strings.Join(features, ", "))
	for _, setting := range r.settings() {
		line("  holds by %s", setting)
	}
	line("  notified: %d holders paused, %d of them unaware, notified within %v of resuming and %v of running; of an overlap within %v; of another loss up to %v too late; no new hold for %v at most, and for %v without a fault; the machine lagged up to %v",
		r.PausedHolders, r.PausesUnnoticed, micros(r.ResumeDelay), micros(r.ResumeRunTime), micros(r.OverlapDelay), micros(r.LossOverdue), r.MaxIdle.Round(time.Millisecond), r.MaxIdleHealthy.Round(time.Millisecond), r.Lag.Round(time.Millisecond))
	for _, kind := range slices.Sorted(maps.Keys(r.MaxIdleByKind)) {
		line("  no new hold of any %s for %v at most", kind, r.MaxIdleByKind[kind].Round(time.Millisecond))
	}
	line("  times: judged in %d rounds, and in %d not, where the machine lagged too much; %v", r.Timing.Rounds, r.Rounds-r.Timing.Rounds, r.Timing)
	line("  resource: %d late writes, %d writes refused, %d stale ones accepted; %d token regressions", r.LateWrites, r.RefusedWrites, r.StaleWrites, r.TokenRegressions)
	line("  found: %d overlaps, %d explained by a loss, %d undecided; %d failures %s", r.overlaps(), r.Explained, r.Undecided, r.Failures, r.FirstFailure)
	line("  recovery, judged or not: the machine lagged up to %v, and %v on average; %d holds lost %s; %d times unavailable %s",
		r.RecoveryLag.Round(time.Millisecond), micros(r.RecoveryMeanLag), r.RecoveryLosses, r.FirstRecoveryLoss, r.RecoveryErrors, r.FirstRecoveryError)
	line("  history: %d operations checked, %d objects with an impossible history; %d things left behind, %d processes that leak %s", r.Operations, len(r.HistoryErrors), len(r.Leftovers), r.Leaks, r.FirstLeak)
	for _, left := range r.Leftovers {
		line("  left: %s", left)
	}
	return strings.TrimSuffix(b.String(), "\n")
}

// detail lists the faults of a class.
func (r Report) detail(class string) (s string) {
	for _, k := range slices.SortedFunc(maps.Keys(r.Faults), func(a, b faultKind) int { return strings.Compare(a.name, b.name) }) {
		if k.class == class {
			s += fmt.Sprintf(" %d %s,", r.Faults[k], k.name)
		}
	}
	return strings.TrimSuffix(s, ",")
}
