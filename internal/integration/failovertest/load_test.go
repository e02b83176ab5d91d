//go:build unix

package failovertest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
)

// A use is one way to hold an object while a function runs.
type use struct {
	share share
	run   func(ctx context.Context, p core.Provider, name string, fn func(context.Context) error) error
}

func useOf(s share, lock func(p core.Provider, name string) core.Lock) use {
	return use{s, func(ctx context.Context, p core.Provider, name string, fn func(context.Context) error) error {
		return core.Do(ctx, lock(p, name), fn)
	}}
}

// A conflict is an object whose holders leave no room for the rival.
type conflict struct {
	name    string
	holders []use
	rival   use
}

// conflicts returns one for each primitive, and one with that lease unless it is 0.
func conflicts(longLease time.Duration) []conflict {
	lock := useOf(exclusive, core.Provider.NewLock)
	reader := useOf(reading, func(p core.Provider, name string) core.Lock { return core.Reader(p.NewRWLock(name)) })
	writer := useOf(exclusive, func(p core.Provider, name string) core.Lock { return core.Writer(p.NewRWLock(name)) })
	onePermit := useOf(permit, func(p core.Provider, name string) core.Lock { return p.NewSemaphore(name, permits) })
	leader := use{exclusive, func(ctx context.Context, p core.Provider, name string, fn func(context.Context) error) error {
		return core.Elect(ctx, p.NewLock(name), fn)
	}}
	job := use{exclusive, func(ctx context.Context, p core.Provider, name string, fn func(context.Context) error) error {
		return core.NewJob(p, name, core.Daily(nil), nil).Force(ctx, fn)
	}}
	all := []conflict{
		{"lock", []use{lock}, lock},
		{"read", []use{reader, reader}, writer},
		{"written", []use{writer}, reader},
		{"semaphore", []use{onePermit, onePermit}, onePermit},
		{"election", []use{leader}, leader},
		{"job", []use{job}, job},
	}
	if longLease != 0 {
		long := useOf(exclusive, func(p core.Provider, name string) core.Lock { return leased(p, name, longLease) })
		all = append(all, conflict{"long-lease", []use{long}, lock})
	}
	return all
}

func leased(p core.Provider, name string, lease time.Duration) core.Lock {
	return core.WithTerms(p.NewLock(name), core.Terms{Lease: lease})
}

// hold calls fn during a hold that the judge has seen.
func (s *scene) hold(ctx context.Context, p core.Provider, u use, name string, fn func(context.Context)) error {
	return u.run(ctx, p, name, func(ctx context.Context) error {
		s.judge.granted(core.HandleFromContext(ctx), u.share)
		fn(ctx)
		return ctx.Err()
	})
}

// awaitGrant returns an error unless the rival gets the object. The release may meet a silent connection.
func (s *scene) awaitGrant(ctx context.Context, p core.Provider, c conflict) error {
	granted := false
	if err := s.hold(ctx, p, c.rival, c.name, func(context.Context) { granted = true }); !granted {
		return fmt.Errorf("%s is not granted again: %w", c.name, err)
	}
	return nil
}

// startLoad lets the providers compete lightly until the test ends, so that a failover meets waits, grants and releases.
func (s *scene) startLoad() {
	var actors sync.WaitGroup
	s.t.Cleanup(actors.Wait)
	repeat := func(p core.Provider, step func(core.Provider, *rand.Rand) error) {
		random := rand.New(rand.NewPCG(s.random.Uint64(), 0))
		actors.Go(func() {
			for sleep(s.t.Context(), upTo(random, time.Second)) {
				if err := step(p, random); !isExpected(err) {
					s.t.Errorf("a failover is reported as another kind of error: %v", err)
				}
			}
		})
	}
	for _, p := range s.providers {
		repeat(p, s.holdBriefly)
		repeat(p, s.holdBriefly)
		if s.hasLeases {
			repeat(p, s.holdForFixedTime)
		}
	}
}

func isExpected(err error) bool {
	expected := []error{nil, core.ErrNotAcquired, core.ErrUnavailable, core.ErrLost, core.ErrOvertaken, context.DeadlineExceeded, context.Canceled}
	return slices.ContainsFunc(expected, func(target error) bool { return errors.Is(err, target) })
}

func (s *scene) holdBriefly(p core.Provider, random *rand.Rand) error {
	all := conflicts(0)
	c := all[random.IntN(len(all))]
	u := []use{c.holders[0], c.rival}[random.IntN(2)]
	length := upTo(random, time.Second)
	ctx, cancel := context.WithTimeout(s.t.Context(), upTo(random, 2*s.pause))
	defer cancel()
	return s.hold(ctx, p, u, c.name, func(ctx context.Context) { sleep(ctx, length) })
}

func (s *scene) holdForFixedTime(p core.Provider, _ *rand.Rand) error {
	began := time.Now()
	err := core.HoldFor(s.t.Context(), p.NewLock("fixed"), fixedTime)
	if err == nil {
		s.judge.heldFor(began)
	}
	return err
}

// requireRecovery waits until each of the providers gets the busy lock again, and one gets a hold for a fixed time.
func (s *scene) requireRecovery(providers []core.Provider) {
	_, before := s.judge.counts()
	busy := conflicts(0)[0]
	for _, p := range providers {
		require.NoError(s.t, s.awaitGrant(testContext(s.t), p, busy))
	}
	await(s.t, "HoldFor succeeds again", func() bool {
		_, now := s.judge.counts()
		return now > before || !s.hasLeases
	})
}
