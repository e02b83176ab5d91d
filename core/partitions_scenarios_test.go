package core_test

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"
)

// Four members share 16 partitions, while their work fails or hangs in various ways. The partitions that could work
// somewhere must keep working for most of the time. The limits are not derived: they are measured figures (-v prints
// them) with room for the members' random choices. A change of the policy on failures easily gains in one row and loses
// in another, so judge it on all of them.
func TestSimulatedWorkDoneWhilePartitionsFail(t *testing.T) {
	const s = time.Second
	const all = scenarioMembers
	// A phase without a length lasts for 15 minutes. Each call on a broken member fails, after it has hung for hang.
	healthy := phase{length: 150 * s}
	outage := phase{length: 5 * time.Minute, brokenMembers: all}
	slowOutage := phase{length: 5 * time.Minute, brokenMembers: all, hang: 60 * s}
	for _, c := range []struct {
		name     string
		minWork  float64       // the least percentage of the time in which the partitions work, apart from bad ones
		maxStall time.Duration // the longest time for which one of them may do no work
		phases   []phase       // the last is measured
	}{
		{
			name:    "one member fails at once",
			phases:  []phase{{brokenMembers: 1}},
			minWork: 99, maxStall: 20 * s,
		},
		{
			name:    "one member hangs for 30 s",
			phases:  []phase{{brokenMembers: 1, hang: 30 * s}},
			minWork: 91, maxStall: 110 * s,
		},
		{
			name:    "one member hangs for 60 s",
			phases:  []phase{{brokenMembers: 1, hang: 60 * s}},
			minWork: 85, maxStall: 200 * s,
		},
		{
			name:    "one member hangs for 127 s",
			phases:  []phase{{brokenMembers: 1, hang: 127 * s}},
			minWork: 77, maxStall: 410 * s,
		},
		{
			name:    "one member hangs in every other call", // otherHang replaces hang in every second call.
			phases:  []phase{{brokenMembers: 1, hang: 60 * s, otherHang: time.Millisecond}},
			minWork: 80, maxStall: 260 * s,
		},
		{
			name:    "one member hangs for 60 and 10 s in turn",
			phases:  []phase{{brokenMembers: 1, hang: 60 * s, otherHang: 10 * s}},
			minWork: 79, maxStall: 260 * s,
		},
		{
			name:    "two members fail at once",
			phases:  []phase{{brokenMembers: 2}},
			minWork: 97, maxStall: 45 * s,
		},
		{
			name:    "two members hang for 60 s",
			phases:  []phase{{brokenMembers: 2, hang: 60 * s}},
			minWork: 65, maxStall: 550 * s,
		},
		{
			name:    "one still fails after an outage",
			phases:  []phase{healthy, outage, {brokenMembers: 1}},
			minWork: 88, maxStall: 200 * s,
		},
		{
			name:    "two still hang after an outage",
			phases:  []phase{slowOutage, {length: 1800 * s, brokenMembers: 2, hang: 60 * s}},
			minWork: 70, maxStall: 900 * s,
		},
		{
			name:    "all recover from a slow outage",
			phases:  []phase{slowOutage, {length: 300 * s}},
			minWork: 90, maxStall: 70 * s,
		},
		{
			name:    "a blip soon after an outage",
			phases:  []phase{outage, healthy, {length: 2 * s, brokenMembers: all}, {length: 180 * s}},
			minWork: 99, maxStall: 5 * s,
		},
		{
			name:    "four partitions fail everywhere",
			phases:  []phase{{badPartitions: partitionNames(4)}},
			minWork: 99.9, maxStall: 5 * s,
		},
		{
			name:    "each call works for a minute, and then fails",
			phases:  []phase{{worksFor: aboutAMinute}},
			minWork: 95, maxStall: 20 * s,
		},
		{
			name:    "random errors, one a minute",
			phases:  []phase{{worksFor: aMinuteOnAverage}},
			minWork: 80, maxStall: 75 * s,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulateService(t, withLeases, func(t *testing.T, s *service) {
				work, stall := playScenario(s, c.phases)
				t.Logf("work %.1f %%, stall %.0f s", work, stall.Seconds())
				if work < c.minWork || stall > c.maxStall {
					t.Errorf("got %.1f %% of the work and a stall of %v, want at least %v %% and at most %v", work, stall, c.minWork, c.maxStall)
				}
			})
		})
	}
}

const (
	scenarioMembers    = 4
	scenarioPartitions = 16
)

// A phase says which calls fail during a part of a scenario.
type phase struct {
	length        time.Duration        // 0 is a quarter of an hour
	brokenMembers int                  // so many members cannot work
	badPartitions []string             // the partitions that work on no member; the others are sound
	hang          time.Duration        // after which a call that cannot work fails
	otherHang     time.Duration        // if not 0, it replaces hang in every other such call of a partition
	worksFor      func() time.Duration // after which any other call fails; nil for never
}

func aboutAMinute() time.Duration { return time.Minute + rand.N(time.Second) }

func aMinuteOnAverage() time.Duration {
	return 1 + time.Duration(rand.ExpFloat64()*float64(time.Minute))
}

// A scenario is the work of a group, and measures the stalls of the present phase.
type scenario struct {
	mu        sync.Mutex
	phase     phase
	began     time.Time            // the phase
	ended     chan struct{}        // closed when the next phase begins
	idleSince map[string]time.Time // of each partition that does no work
	hungLast  map[string]bool      // the partitions whose last failed call took phase.hang
	total     time.Duration        // of the stalls
	longest   time.Duration
}

// playScenario takes a healthy group through the phases, and returns the figures of the last.
func playScenario(s *service, phases []phase) (work float64, stall time.Duration) {
	sc := &scenario{ended: make(chan struct{}), idleSince: make(map[string]time.Time), hungLast: make(map[string]bool)}
	names := partitionNames(scenarioPartitions)
	for member := range scenarioMembers {
		s.join(names, func(ctx context.Context, partition string) error { return sc.call(ctx, member, partition) })
		time.Sleep(1 + rand.N(time.Second/scenarioMembers))
	}
	s.expectEvenSharesAfter(time.Minute, len(names))
	for _, p := range phases {
		sc.begin(p)
		time.Sleep(cmp.Or(p.length, 15*time.Minute))
	}
	for _, partition := range names {
		sc.endStall(partition)
	}
	sc.mu.Lock()
	defer sc.mu.Unlock()
	possible := time.Since(sc.began) * time.Duration(len(names)-len(sc.phase.badPartitions))
	return 100 - 100*sc.total.Seconds()/possible.Seconds(), sc.longest
}

func (sc *scenario) begin(p phase) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	close(sc.ended)
	sc.ended = make(chan struct{})
	sc.phase = p
	sc.began = time.Now()
	sc.total = 0
	sc.longest = 0
}

// call is the function of a member. A call that hangs does not notice a repair.
func (sc *scenario) call(ctx context.Context, member int, partition string) (err error) {
	for err == nil {
		sc.mu.Lock()
		p := sc.phase
		ended := sc.ended
		sc.mu.Unlock()
		if member < p.brokenMembers || slices.Contains(p.badPartitions, partition) {
			hang := sc.nextHang(p, partition)
			return failOrGoOn(ctx, time.After(hang+1+rand.N(20*time.Millisecond+hang/60)), nil)
		}
		var fails <-chan time.Time
		if p.worksFor != nil {
			fails = time.After(p.worksFor())
		}
		sc.endStall(partition)
		err = failOrGoOn(ctx, fails, ended)
		sc.beginStall(partition)
	}
	return err
}

// nextHang returns after how long the next call of a partition fails, which cannot work.
func (sc *scenario) nextHang(p phase, partition string) time.Duration {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	isOther := p.otherHang > 0 && sc.hungLast[partition]
	sc.hungLast[partition] = !isOther
	if isOther {
		return p.otherHang
	}
	return p.hang
}

// failOrGoOn waits for the first of three events, and returns nil only for goOn.
func failOrGoOn(ctx context.Context, fails <-chan time.Time, goOn <-chan struct{}) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-fails:
		return errMail
	case <-goOn:
		return nil
	}
}

func (sc *scenario) beginStall(partition string) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	sc.idleSince[partition] = time.Now()
}

func (sc *scenario) endStall(partition string) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if since, idle := sc.idleSince[partition]; idle && !slices.Contains(sc.phase.badPartitions, partition) {
		stall := min(time.Since(since), time.Since(sc.began))
		sc.total += stall
		sc.longest = max(sc.longest, stall)
	}
	delete(sc.idleSince, partition)
}
