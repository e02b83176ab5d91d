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

// A policy on failures easily gains in one of these rows and loses in another, so judge a change on all of them.
// Members choose at random, and the limits leave room for that. With -v the test prints its figures.
func TestSimulatedWorkDoneWhilePartitionsFail(t *testing.T) {
	const s = time.Second
	const all = scenarioMembers
	outage := phase{length: 5 * time.Minute, broken: all}
	slowOutage := phase{length: 5 * time.Minute, broken: all, hang: 60 * s}
	for _, c := range []struct {
		name   string
		work   float64       // the least percentage of the time in which the sound partitions work
		stall  time.Duration // the longest time for which one of them may do no work
		phases []phase       // the last is measured
	}{
		{"one member fails at once", 99, 20 * s, []phase{{broken: 1}}},
		{"one member hangs for 30 s", 91, 110 * s, []phase{{broken: 1, hang: 30 * s}}},
		{"one member hangs for 60 s", 85, 200 * s, []phase{{broken: 1, hang: 60 * s}}},
		{"one member hangs for 127 s", 77, 410 * s, []phase{{broken: 1, hang: 127 * s}}},
		{"one member hangs in every other call", 80, 260 * s, []phase{{broken: 1, hang: 60 * s, otherHang: time.Millisecond}}},
		{"one member hangs for 60 and 10 s in turn", 79, 260 * s, []phase{{broken: 1, hang: 60 * s, otherHang: 10 * s}}},
		{"two members fail at once", 97, 45 * s, []phase{{broken: 2}}},
		{"two members hang for 60 s", 65, 550 * s, []phase{{broken: 2, hang: 60 * s}}},
		{"one still fails after an outage", 88, 200 * s, []phase{{length: 150 * s}, outage, {broken: 1}}},
		{"two still hang after an outage", 70, 900 * s, []phase{slowOutage, {length: 1800 * s, broken: 2, hang: 60 * s}}},
		{"all recover from a slow outage", 90, 70 * s, []phase{slowOutage, {length: 300 * s}}},
		{"a blip soon after an outage", 99, 5 * s, []phase{outage, {length: 150 * s}, {length: 2 * s, broken: all}, {length: 180 * s}}},
		{"four partitions fail everywhere", 99.9, 5 * s, []phase{{bad: partitionNames(4)}}},
		{"each call works for a minute", 95, 20 * s, []phase{{worksFor: aboutAMinute}}},
		{"random errors, one a minute", 80, 75 * s, []phase{{worksFor: aMinuteOnAverage}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			inService(t, withLeases, func(t *testing.T, s *service) {
				work, stall := playScenario(s, c.phases)
				t.Logf("work %.1f %%, stall %.0f s", work, stall.Seconds())
				if work < c.work || stall > c.stall {
					t.Errorf("want at least %v %% of the work, and no stall above %.0f s", c.work, c.stall.Seconds())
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
	length    time.Duration        // 0 is a quarter of an hour
	broken    int                  // so many members cannot work
	bad       []string             // the partitions that work on no member; the others are sound
	hang      time.Duration        // after which a call that cannot work fails
	otherHang time.Duration        // if not 0, it replaces hang in every other such call of a partition
	worksFor  func() time.Duration // after which any other call fails; nil for never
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
	s.expectBalanced(time.Minute, len(names))
	for _, p := range phases {
		sc.begin(p)
		time.Sleep(cmp.Or(p.length, 15*time.Minute))
	}
	for _, partition := range names {
		sc.endStall(partition)
	}
	sc.mu.Lock()
	defer sc.mu.Unlock()
	possible := time.Since(sc.began) * time.Duration(len(names)-len(sc.phase.bad))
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
		if member < p.broken || slices.Contains(p.bad, partition) {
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
	if since, idle := sc.idleSince[partition]; idle && !slices.Contains(sc.phase.bad, partition) {
		stall := min(time.Since(since), time.Since(sc.began))
		sc.total += stall
		sc.longest = max(sc.longest, stall)
	}
	delete(sc.idleSince, partition)
}
