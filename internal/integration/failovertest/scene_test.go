//go:build unix

package failovertest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
)

// A scene has providers with the option failover, which live through several failovers.
type scene struct {
	t           *testing.T
	random      *rand.Rand // only for the goroutine of the test
	judge       *judge
	pause       time.Duration
	hasLeases   bool
	providers   []core.Provider
	newcomerURL func() string // leads to the present primary
	failovers   int
}

const (
	providerCount = 3
	minPause      = 11 * time.Second
)

func newScene(t *testing.T, random *rand.Rand, pause time.Duration, hasLeases bool) *scene {
	return &scene{t: t, random: random, pause: pause, hasLeases: hasLeases, judge: &judge{t: t, holds: make(map[string][]grantedHold)}}
}

func (s *scene) open(url string) core.Provider { return open(s.t, url+"&failover="+s.pause.String()) }

// A failover is what happens to the servers and the network in one round.
type failover struct {
	name     string
	holders  []core.Provider // hold one object of each kind throughout
	waiter   core.Provider   // waits for some of these from before the failover
	beginLag func()          // nil if the new primary misses nothing
	happen   func()          // returns when a newcomer would reach the new primary
}

// A round is one failover, with its holders and their rivals.
type round struct {
	*scene
	ctx    context.Context
	prefix string // of the names of its objects
	rivals sync.WaitGroup
}

// play returns when each object of the holders has been granted to a rival. A provider that opens right after the
// failover begins the pause as early as possible.
func (s *scene) play(f failover) {
	s.failovers++
	s.t.Logf("%s failover %d: %s", time.Now().Format(time.TimeOnly), s.failovers, f.name)
	ctx, cancel := context.WithCancel(testContext(s.t))
	r := &round{scene: s, ctx: ctx, prefix: fmt.Sprint(s.failovers, "-")}
	var holders sync.WaitGroup
	defer holders.Wait()
	defer r.rivals.Wait()
	defer cancel()

	exported := r.export(f.waiter)
	longLease := 20 * time.Second // The new primary may keep the hold for that long.
	if f.beginLag != nil {
		f.beginLag()
		longLease = time.Hour
	}
	if s.hasLeases {
		h, err := core.Import(ctx, r.exportedLock(f.holders[0]), exported)
		require.NoError(s.t, err)
		s.judge.granted(h, exclusive)
	} else {
		longLease = 0
	}
	var held []conflict
	for i, p := range f.holders {
		for _, c := range conflicts(longLease) {
			c.name = fmt.Sprint(r.prefix, c.name, "-", i)
			for _, u := range c.holders {
				r.holdUntilLost(&holders, p, u, c.name)
			}
			held = append(held, c)
		}
	}
	for range 3 {
		r.compete(f.waiter, held[s.random.IntN(len(held))])
	}
	sleep(ctx, upTo(s.random, time.Second))

	began := time.Now()
	pausedUntil := began.Add(s.pause * 99 / 100) // at least
	f.happen()
	newcomer := s.open(s.newcomerURL())
	for _, c := range held {
		r.compete(newcomer, c)
	}
	r.checkPause(newcomer, held[0].name, pausedUntil)
	if s.hasLeases {
		_, err := core.Import(ctx, r.exportedLock(newcomer), exported)
		assert.ErrorIs(s.t, err, core.ErrLost, "a second import")
	}
	r.rivals.Wait()
	s.t.Logf("the last grant came %v after the failover began", time.Since(began).Round(time.Second))
	require.NoError(s.t, newcomer.Close())
	require.NoError(s.t, ctx.Err())
}

func (r *round) exportedLock(p core.Provider) core.Lock {
	return leased(p, r.prefix+"exported", time.Hour)
}

// export returns the text of a hold, or "" without leases.
func (r *round) export(p core.Provider) string {
	if !r.hasLeases {
		return ""
	}
	text, err := core.Export(r.ctx, acquire(r.t, r.exportedLock(p)))
	require.NoError(r.t, err)
	return text
}

// holdUntilLost returns when the hold has begun.
func (r *round) holdUntilLost(holders *sync.WaitGroup, p core.Provider, u use, name string) {
	began := make(chan error, 2)
	holders.Go(func() {
		ctx, cancel := context.WithCancel(r.ctx)
		defer cancel()
		began <- r.hold(ctx, p, u, name, func(ctx context.Context) {
			began <- nil
			<-ctx.Done()
			cancel() // A leader would campaign again.
		})
	})
	require.NoError(r.t, <-began)
}

// compete waits for the object in the background. The wait must outlast the failover.
func (r *round) compete(p core.Provider, c conflict) {
	r.rivals.Go(func() { assert.NoError(r.t, r.awaitGrant(r.ctx, p, c)) })
}

// checkPause makes calls that do not wait for a holder, or not for long. None may take the pause for one.
func (r *round) checkPause(p core.Provider, heldBefore string, pausedUntil time.Time) {
	afterPause := func(context.Context) error {
		if left := time.Until(pausedUntil); left > 0 {
			return fmt.Errorf("granted %v before the end of the pause", left)
		}
		return nil
	}
	r.rivals.Go(func() {
		ran, err := core.TryDo(r.ctx, p.NewLock(r.prefix+"free"), afterPause)
		assert.NoError(r.t, err)
		assert.True(r.t, ran, "a try in the pause")
	})
	r.rivals.Go(func() {
		err := core.Do(r.ctx, core.Within(p.NewLock(heldBefore), 2*time.Second), afterPause)
		if time.Now().Before(pausedUntil) {
			assert.ErrorIs(r.t, err, core.ErrUnavailable)
			assert.NotErrorIs(r.t, err, core.ErrNotAcquired)
		}
	})
	atNoon := time.FixedZone("", (12-time.Now().UTC().Hour())*3600) // No other day begins during the test.
	for _, wait := range []time.Duration{-1, 0, r.pause / 2} {
		r.rivals.Go(func() {
			job := core.NewJob(p, fmt.Sprint(r.prefix, "due-", wait), core.Daily(atNoon), &core.JobOptions{Wait: wait})
			assert.NoError(r.t, job.Run(r.ctx, afterPause), "a job that is due in the pause")
		})
	}
}

// A tally adds up parallel scenes, and is logged when their test ends.
type tally struct{ failovers, grants, fixedHolds atomic.Int64 }

func newTally(t *testing.T) *tally {
	sum := new(tally)
	t.Cleanup(func() {
		t.Logf("%s: %d failovers, %d grants, %d holds for a fixed time", t.Name(), sum.failovers.Load(), sum.grants.Load(), sum.fixedHolds.Load())
	})
	return sum
}

func (sum *tally) add(s *scene) {
	grants, fixedHolds := s.judge.counts()
	sum.failovers.Add(int64(s.failovers))
	sum.grants.Add(int64(grants))
	sum.fixedHolds.Add(int64(fixedHolds))
}
