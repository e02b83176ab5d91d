package schedules

import (
	"math/rand/v2"
	"time"
)

// A FailoverSchedule runs processes with the option Failover against servers behind one address. The primary is
// replaced by a replica that lags, by an empty server or by a former primary; it restarts; its marker is deleted.
// A deposed primary may go on serving. The address is as slow as the proof of driver.Failover allows, and
// the network has faults, also for checks and for writes of the marker.
//
// No two handles may report holding one object for even a nanosecond. A process that knows of a pause must not report a
// holder in it. In the end grants must resume, nothing may be left, and a job that is due in a pause must run.
type FailoverSchedule struct {
	Seed   uint64
	Defect Defect
}

// The defects of a FailoverSchedule.
const (
	MarkerLooksOlder    Defect = "the server adds two seconds to the age of its marker"
	CheckReusesConn     Defect = "a check uses an old connection"
	ConnectedNotCalled  Defect = "a new connection does not report its server"
	OthersNotLeft       Defect = "connections to other servers stay in use"
	AddressTooSlow      Defect = "the address is two seconds slower than the pause allows"
	IdentityShared      Defect = "all servers have one identity"
	FailbackUntouched   Defect = "a former primary returns with its own marker"
	ExportWithoutEpoch  Defect = "an exported hold does not name its epoch"
	FixedTimeNotAwaited Defect = "a hold for a fixed time is granted right after a pause"
	PauseLooksHeld      Defect = "an acquire reports a holder instead of a pause"
	PauseSkipsJob       Defect = "a pause uses up the wait of a job"
	MarkerWrittenOnce   Defect = "the marker of another server is never replaced"
	SessionLeftOpen     Defect = "a session keeps its lock after a request has failed"
)

// A failoverWorkload is what the actors of a FailoverSchedule do.
type failoverWorkload string

const (
	useLock      failoverWorkload = "lock"
	useRWLock    failoverWorkload = "rwlock"
	useSemaphore failoverWorkload = "semaphore"
	useHandOvers failoverWorkload = "hand-overs"
	useTwoLocks  failoverWorkload = "AcquireAll"
	useElection  failoverWorkload = "election"
	useJob       failoverWorkload = "job"
	useExports   failoverWorkload = "Export"
	useFixedTime failoverWorkload = "HoldFor"
)

// checkTrust is for how long a check vouches for its server, by the documentation of driver.Failover.
const checkTrust = 10 * time.Second

// A failoverPlan is what the seed decides beforehand.
type failoverPlan struct {
	workload  failoverWorkload
	sessions  bool // locks belong to connections and have no leases; otherwise the backend is core/record
	processes int
	events    int           // how many faults of servers and processes are injected
	limit     int           // of the semaphore
	lease     time.Duration // and the time of core.HoldFor
	spread    time.Duration // in which a change of the address reaches all clients: S in the proof
	pause     time.Duration // the shortest that the proof allows; some processes have up to twice as much
	skew      time.Duration // by how much the clocks of the servers may differ
	lead      time.Duration // of the first clock; until the later ones catch up, the versions of a record are not times but a count
	terse     bool          // a swap does not return the time

	faultRate      float64 // the share of requests for locks that get a fault
	checkFaultRate float64 // the same for reads of the marker; its writes get twice as many
	redialRate     float64 // the share of requests that open a connection although one is idle
}

func (s FailoverSchedule) plan() failoverPlan {
	r := s.rng(0, 0)
	workloads := []failoverWorkload{useLock, useRWLock, useSemaphore, useHandOvers, useTwoLocks, useElection, useJob, useExports, useFixedTime}
	p := failoverPlan{
		workload:       workloads[s.Seed%uint64(len(workloads))],
		processes:      2 + r.IntN(2),
		events:         1 + r.IntN(4),
		limit:          2 + r.IntN(2),
		lease:          drawOne(r, 4*time.Second, 15*time.Second, time.Minute),
		spread:         drawOne(r, 900*time.Millisecond, 5*time.Second, 10*time.Second),
		skew:           drawOne(r, 0, 0, time.Second, time.Minute),
		terse:          r.IntN(2) == 0,
		faultRate:      drawOne(r, 0, 0.02, 0.1),
		checkFaultRate: drawOne(r, 0, 0.1, 0.35),
		redialRate:     drawOne(r, 0, 0.02, 0.3),
	}
	p.pause = (checkTrust + p.spread) * 101 / 100
	p.sessions = p.workload != useExports && p.workload != useFixedTime && r.IntN(3) == 0
	p.lead = drawOne(r, 0, 0, 0, time.Hour)
	if s.Defect == AddressTooSlow {
		p.spread += 2 * time.Second
	}
	return p
}

// rng returns the source of one stream of decisions.
func (s FailoverSchedule) rng(stream, n uint64) *rand.Rand {
	return Schedule{Seed: s.Seed}.rng(stream, n)
}

func drawOne[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }
