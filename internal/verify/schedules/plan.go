package schedules

import (
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// A Backend is what is under test.
type Backend string

// The backends. The first three are the engine over a server with leases whose waiters are
// woken by events that may get lost, only poll, or wait in a queue on the server.
const (
	Events  Backend = "events"
	Polling Backend = "polling"
	Queue   Backend = "queue"
	Memory  Backend = "memory"
	Redis   Backend = "redis"   // the client and the scripts, with a server of package simredis
	Cluster Backend = "cluster" // the same, with three masters
	RedLock Backend = "redlock" // the same, with several independent servers
	Record  Backend = "record"  // core/record, over a store in memory
	Inexact Backend = "inexact" // the same, with rounded clocks that disagree, and version tags
	SQL     Backend = "sqldb"   // sqldb and database/sql, over a simulated PostgreSQL
)

// usesRecords reports whether the locks are records of core/record.
func (b Backend) usesRecords() bool { return b == Record || b == Inexact || b == SQL }

// usesScripts reports whether the servers run the scripts of the library.
func (b Backend) usesScripts() bool { return b == Redis || b == Cluster || b == RedLock }

// A Schedule says what to run.
type Schedule struct {
	Backend   Backend
	Kind      history.Kind // Lock, RWLock or Semaphore
	Seed      uint64
	Defect    Defect
	Crowd     bool // many nodes and no faults; see runCrowd
	Slow      bool // no faults, but every reply is late; see runSlow
	Group     bool // the nodes share partitions; see runGroup
	LongQueue bool // faults, and so many nodes that the waiters of core/record nap or stand by, and its writers back off
	Metered   bool // the store of Inexact is a record.Metered, and limits the writes of each record
}

// defaultLease is the lease duration. All other times are derived from it.
const defaultLease = 2 * time.Second

// longLease is a lease that a waiter of core/record gets only with its grant.
const longLease = driver.MaxWaitLease * 4 / 3

// hasLongLease reports whether some acquires use longLease.
func (s Schedule) hasLongLease() bool {
	return s.Backend.usesRecords() && s.Defect == None && s.rng(11, 0).IntN(8) == 0
}

// releaseTimeout is the longest release.
func (s Schedule) releaseTimeout() time.Duration {
	if s.Slow {
		return s.lease() / 2
	}
	if s.hasLongLease() {
		return longLease / 2 // The limit after slow replies; see driver.Latency.
	}
	if s.Backend == Memory || s.Backend.usesRecords() {
		return 5 * time.Second // these have no option for it
	}
	return defaultLease / 4
}

// A workload is what the value of a lock is used for. It can serve only one purpose.
type workload int

const (
	holding  workload = iota // actors acquire and release; the holder of a Lock also writes values and exports
	jobs                     // actors call core.Once, or use a core.Job
	election                 // actors campaign, and ask who leads; each node watches the leader
)

// A plan is what the seed decides beforehand.
type plan struct {
	nodes, actors, rounds int
	limit                 int
	former                int     // the limit of every second provider, while the limit is being raised
	rate                  float64 // of the server's clock
	tombstones            bool    // a claim that comes after its own release is refused
	faultRate             float64 // the share of messages that get a fault
	events                int     // how many faults of nodes and servers are injected
	eventGap              time.Duration
	workload              workload
	ownLease              time.Duration // of the acquires that use core.WithTerms; 0: none does
	distance              time.Duration // the round trip of a node in a crowd; otherwise 0
	loginPeriod           time.Duration // for how long a login is accepted or refused at a time; 0: none is refused

	// A rare order of events needs several rare things at once. So each schedule has many
	// faults of some kinds and few of others, instead of a few of all.
	usualFault  fault      // the kind of two in three message faults; or anyFault
	focus       float64    // the fault rate of the first calls of an acquire or a write
	resets      float64    // the share of faults in which the connection fails, instead of being silent
	healthyHalf bool       // every second node has a good network, and is quick to take a lock that expires
	steadyClock bool       // nobody sets the clock of a table
	wrongClocks bool       // the inexact clocks differ by far more than is allowed, and so every acquire is a part of a long wait
	usualClocks bool       // the inexact clocks agree, and have usualResolution
	tooLate     bool       // Redis may refuse an acquire as too late; see redisLink.refusesAsLate
	cutOffs     float64    // the share of acquires with a fault after which the node is cut off
	exports     float64    // the share of holds that are exported
	hot         bool       // the actors of a node take a lock in quick succession, on a fast network; see actor.contend
	fleet       fleetStyle // how the short-lived processes at the end acquire; see runFleet
	valueBurst  int        // how many values a holder writes in a row, at most
}

// longestLease returns the longest lease that a hold can have.
func (p plan) longestLease() time.Duration { return max(defaultLease, p.ownLease) }

func (s Schedule) plan() plan {
	r := s.rng(0, 0)
	p := plan{
		nodes:      2 + r.IntN(2),
		actors:     1 + r.IntN(2),
		rounds:     3 + r.IntN(3),
		limit:      1 + r.IntN(3),
		rate:       0.99 + 0.02*r.Float64(), // up to 1 % either way, which the margin covers
		tombstones: r.IntN(2) == 0,
		faultRate:  []float64{0.05, 0.2, 0.4}[r.IntN(3)],
		events:     r.IntN(5),
		eventGap:   between(r, defaultLease/4, 2*defaultLease),
	}
	p.former = 1 + s.rng(1, 0).IntN(p.limit)
	p.loginPeriod = s.drawLoginPeriod()
	features := s.rng(2, 0)
	p.usualFault = []fault{anyFault, anyFault, lostReply, lostReply, lateRequest, lateReply, duplicate}[features.IntN(7)]
	p.focus = []float64{0, 0.6, 0.6}[features.IntN(3)]
	p.resets = []float64{0.5, 0.95}[features.IntN(2)]
	p.healthyHalf, p.steadyClock = features.IntN(2) == 0, features.IntN(2) == 0
	p.tooLate = s.Backend == Redis && s.rng(3, 0).IntN(3) > 0
	p.cutOffs = []float64{0.1, 0.8}[features.IntN(2)]
	p.exports = []float64{0.1, 0.8}[features.IntN(2)]
	p.valueBurst = []int{1, 4}[features.IntN(2)]
	if s.Backend != RedLock { // All its holds have one lease.
		p.ownLease = []time.Duration{0, defaultLease / 2, 2 * defaultLease}[features.IntN(3)]
	}
	if s.hasLongLease() {
		p.ownLease = longLease
	}
	if s.Kind == history.Lock {
		p.workload = []workload{holding, holding, holding, jobs, election}[features.IntN(5)]
	}
	favorsJobs := s.Metered || s.Backend.usesRecords() && s.Defect == None
	if favorsJobs && s.Kind == history.Lock && s.rng(8, 0).IntN(3) == 0 {
		p.workload = jobs // They write their records in another way.
	}
	if s.Defect.biasesPlan() {
		if s.Defect != NeverRaised {
			p.former = p.limit
		}
		p.faultRate = 0.4 // The defect shows sooner.
	}
	if s.Backend.usesScripts() || s.Backend.usesRecords() {
		// Faults must hit a majority, or a holder alone, while others are waiting.
		p.actors, p.events, p.eventGap = 2, r.IntN(10), between(r, defaultLease/8, defaultLease)
	}
	if (s.Backend == Redis || s.Backend == Cluster) && s.Kind == history.Lock && p.workload == holding {
		p.hot = s.Defect == None && s.rng(4, 0).IntN(3) == 0
	}
	if p.hot { // A fault ends a series of hand-overs, so there are fewer.
		p.actors, p.rounds, p.faultRate, p.focus = 3, 2, p.faultRate/3, 0
	}
	if s.Defect == NoQuarantine && s.Backend == RedLock {
		p.events, p.eventGap = 16, defaultLease/4 // It takes two servers, one after the other.
	}
	if s.Defect == ClockUnseen {
		p.steadyClock, p.workload = false, holding
	}
	if s.Backend == Inexact {
		p.steadyClock = true // Its clocks differ all the time, but only within the allowance.
		byChance := s.Defect == None && s.rng(5, 0).IntN(3) == 0
		if p.wrongClocks = byChance || s.Defect == WaiterTrustsClock || s.Defect == RouterFarBehind; p.wrongClocks {
			p.workload, p.exports = holding, 0
		}
	}
	if s.Defect == FastServerClock {
		p.rate = 1.1
	}
	p.fleet = s.fleetStyle(p)
	if s.LongQueue {
		p.nodes = 12
		p.actors = 1
		p.rounds = 2
		p.faultRate /= 4 // The queue must move.
	}
	if s.Slow {
		return s.slowPlan(p)
	}
	if s.Crowd {
		return s.crowdPlan(p)
	}
	return p
}

// rng returns the source of one stream of decisions, so that these do not depend on how
// goroutines are scheduled.
func (s Schedule) rng(stream, n uint64) *rand.Rand {
	return rand.New(rand.NewPCG(s.Seed, stream<<32|n))
}

func between(r *rand.Rand, lo, hi time.Duration) time.Duration {
	return lo + time.Duration(r.Int64N(int64(hi-lo)))
}

// object is what the histories are checked against.
func (s Schedule) object() history.Object {
	o := history.Object{Name: string(s.Backend), Kind: s.Kind, Limit: s.plan().limit, Tokens: history.Increasing}
	if s.Backend == RedLock && o.Kind == history.Semaphore && o.Limit > 1 {
		o.Tokens = history.Following // See the documentation of redis.RedLock.
	}
	return o
}
