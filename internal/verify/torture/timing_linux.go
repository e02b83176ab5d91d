package torture

import (
	"fmt"
	"time"
)

// notifyWithin is how soon a holder that was paused past its lease must be notified after it
// resumes. The time until the machine lets it run is not counted.
const notifyWithin = 50 * time.Millisecond

// minRecoveryHolds is how many acquires must succeed in the recovery phase. They take a small part
// of it.
const minRecoveryHolds = 20

// maxMeanLag is the mean lag up to which the machine has kept up in a recovery phase. An overloaded machine
// may have no long stall, and still delay each of the dozens of messages that a contended renewal needs.
const maxMeanLag = 10 * time.Millisecond

// A hand-over passes through many processes, and each may be delayed. So the time without a new
// hold may be lagFactor times the controller's lag plus idleFactor times the backend's maxIdle. A
// lost wake-up, which this check looks for, lasts longer.
const (
	lagFactor  = 20
	idleFactor = 4
)

// Timing has the results of the checks on durations. They are made for each round, except rounds in
// which the machine lagged so much that clients give up on healthy servers. Such a round excuses no
// other round. The notification of a partitioned holder depends on no other process, so that is
// checked in all rounds.
//
// The lag is that of a sleep and of a synced write in the controller. Neither calls the library, so a
// library that is slow to reply cannot excuse itself.
type Timing struct {
	Rounds         int           // that were judged
	Duration       time.Duration // of their fault phases
	Recoveries     int           // recovery phases that were judged, which depends on the lag in each
	NoRecovery     bool          // The run was configured without recovery phases.
	PausedHolders  uint64        // holders paused past their lease, in these rounds
	ResumeRunTime  time.Duration // the longest running time until one of them was notified
	OverlapDelay   time.Duration // the longest running time until a holder was notified of another loss
	MaxIdleHealthy time.Duration // the longest time without a new hold and without a server fault
	Holds          uint64        // in their recovery phases
	Findings       Findings
}

// checkRecoveryLosses names the check that no hold is lost without a fault.
const checkRecoveryLosses = "holds lost after the faults had ended"

// checkTiming judges the durations of a round.
func (c *controller) checkTiming(r *Report) {
	t := &r.Timing
	atMost := func(took, limit time.Duration, check string) {
		t.Findings.expect(took <= limit, check, "%v, where a lag of %v allows %v", micros(took), micros(r.Lag), micros(limit))
	}
	t.NoRecovery = c.Recovery == 0
	keptUp := r.RecoveryLag <= max(c.backend.maxLag(), c.backend.recoveryLease/4) && r.RecoveryMeanLag <= maxMeanLag
	if c.Recovery > 0 && keptUp {
		t.Recoveries = 1
		t.Holds = r.RecoveryHolds
		t.Findings.add(int(r.RecoveryLosses), checkRecoveryLosses, r.FirstRecoveryLoss)
		if !c.Slow {
			t.Findings.add(int(r.RecoveryErrors), "operations refused after the faults had ended", r.FirstRecoveryError)
		}
		t.Findings.expect(r.RecoveryHolds >= minRecoveryHolds, "rounds with too few holds after the faults had ended", "%d holds", r.RecoveryHolds)
	}
	atMost(r.PartitionOverdue, r.Lag+notifyWithin, "rounds in which a partitioned holder was notified late")
	if r.Lag > c.backend.maxLag() {
		return
	}
	t.Rounds = 1
	t.Duration = r.Duration
	t.PausedHolders = r.PausedHolders
	t.ResumeRunTime = r.ResumeRunTime
	t.OverlapDelay = r.OverlapDelay
	t.MaxIdleHealthy = r.MaxIdleHealthy
	atMost(r.ResumeRunTime, r.Lag+notifyWithin, "rounds in which a paused holder was notified late")
	atMost(r.LossOverdue, r.Lag+notifyWithin, "rounds in which a loss was reported late")
	atMost(r.MaxIdleHealthy, lagFactor*r.Lag+idleFactor*c.backend.maxIdle, "rounds in which grants stopped without a server fault")
}

// judgedEnough reports whether the machine kept up in a third of the time with faults, and in a third
// of the recovery phases.
func (r Report) judgedEnough() bool {
	enoughRecoveries := r.Timing.NoRecovery || 3*r.Timing.Recoveries >= r.Rounds
	return 3*r.Timing.Duration >= r.Duration && enoughRecoveries
}

func (t Timing) plus(o Timing) Timing {
	t.Rounds, t.Recoveries = t.Rounds+o.Rounds, t.Recoveries+o.Recoveries
	t.PausedHolders += o.PausedHolders
	t.ResumeRunTime, t.OverlapDelay, t.MaxIdleHealthy = max(t.ResumeRunTime, o.ResumeRunTime), max(t.OverlapDelay, o.OverlapDelay), max(t.MaxIdleHealthy, o.MaxIdleHealthy)
	t.NoRecovery = t.NoRecovery || o.NoRecovery
	t.Holds += o.Holds
	t.Duration += o.Duration
	t.Findings = append(t.Findings, o.Findings...)
	return t
}

func (t Timing) String() string {
	return fmt.Sprintf("%d holders paused, notified after %v of running; of another end within %v; no new hold for %v without a fault; %d holds in %d recovery phases",
		t.PausedHolders, micros(t.ResumeRunTime), micros(t.OverlapDelay), t.MaxIdleHealthy.Round(time.Millisecond), t.Holds, t.Recoveries)
}

// micros rounds to microseconds.
func micros(d time.Duration) time.Duration { return d.Round(time.Microsecond) }
