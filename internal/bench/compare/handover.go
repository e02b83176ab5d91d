//go:build linux

package compare

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/distlock/distlock-go/internal/backends"
)

// handOver lets one client hold a lock while another waits, and returns the time from the call of the release until the grant.
func handOver(ctx context.Context, from, to client, name string, hold time.Duration) (time.Duration, error) {
	release, err := from.acquire(ctx, name)
	if err != nil {
		return 0, err
	}
	var granted time.Time
	result := make(chan error)
	go func() {
		release, err := to.acquire(ctx, name)
		if granted = time.Now(); err == nil {
			err = release()
		}
		result <- err
	}()
	time.Sleep(hold)
	released := time.Now()
	err = release()
	if err = errors.Join(err, <-result); err == nil && granted.Before(released) {
		err = errTwoHolders
	}
	return granted.Sub(released), err
}

// longHandOver measures the hand-over after a hold of w.Hold, give or take a tenth, with the defaults of each library.
// The clients are idle nearly all the time, so all rounds of all libraries run together, each with clients of its own.
func (m Method) longHandOver(ctx context.Context, at backends.Endpoint, w Work, libraries []Library) (Row, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer time.AfterFunc(2*w.Hold+stuckAfter, func() { cancel(errors.New("the round is stuck")) }).Stop()
	var rounds sync.WaitGroup
	defer rounds.Wait()
	times := make([][]time.Duration, len(libraries))
	for i, library := range libraries {
		times[i] = make([]time.Duration, m.Rounds)
		for round := range m.Rounds {
			from, err := library.open(ctx, at, 0)
			if err != nil {
				return Row{}, err
			}
			to, err := library.open(ctx, at, 0)
			if err != nil {
				return Row{}, errors.Join(err, from.close())
			}
			rounds.Go(func() {
				times[i][round], err = handOver(ctx, from, to, fmt.Sprint(library.Name, w.Name, round), w.Hold*9/10+rand.N(w.Hold/5))
				if err = errors.Join(err, from.close(), to.close()); err != nil {
					cancel(fmt.Errorf("%s: %w", library.Name, err))
				}
			})
		}
	}
	rounds.Wait()
	row := Row{Work: w.Name}
	for i, library := range libraries {
		row.Figures = append(row.Figures, Figure{Library: library.Name, Time: median(times[i])})
	}
	return row, context.Cause(ctx)
}
