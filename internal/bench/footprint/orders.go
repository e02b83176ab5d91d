//go:build linux

package footprint

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/bench/compare"
)

// In the burst, each caller locks one of the open orders at random, again and again.
const (
	Callers       = 40 // on all replicas together
	HoldsPerOrder = 10 // After so many holds, a new order replaces the oldest.
	openOrders    = 30
	holdTime      = 20 * time.Millisecond
	retry         = 20 * time.Millisecond // of a peer that waits by polling

	burstTimeout = 2 * time.Minute // ends a burst that hangs
)

// Orders is the cost of a lock for each order.
type Orders struct {
	Holds       int
	Total       Counts  // of the burst and the rest after it
	Connections float64 // the mean during the burst
	After       int     // connections at the end of the rest
}

// measureOrders holds oneBurst during its burst. With less CPU time the waits would be longer, and would cost more.
func measureOrders(ctx context.Context, subject Subject, s server, at backends.Endpoint, size Size, oneBurst sync.Locker) (_ Orders, err error) {
	var replicas []compare.Acquire
	var closers []func() error
	defer func() {
		for _, closeReplica := range closers {
			err = errors.Join(err, closeReplica())
		}
	}()
	for range Replicas {
		acquire, closeReplica, err := subject.openLocks(ctx, at, retry)
		if err != nil {
			return Orders{}, err
		}
		replicas = append(replicas, acquire)
		closers = append(closers, closeReplica)
		// The first hold creates tables and loads scripts, which is no cost of an order.
		if err := hold(ctx, acquire, "first"); err != nil {
			return Orders{}, err
		}
	}

	oneBurst.Lock()
	before, during, err := watchBurst(ctx, s, replicas, size.Holds)
	oneBurst.Unlock()
	if err != nil {
		return Orders{}, err
	}

	if err := sleep(ctx, size.Rest); err != nil {
		return Orders{}, err
	}
	after, err := s.counts(ctx)
	if err != nil {
		return Orders{}, err
	}
	left, err := s.connections(ctx)
	return Orders{Holds: Callers * size.Holds, Total: after.minus(before), Connections: during.mean(), After: left}, err
}

// watchBurst lets each caller make its holds. It returns the counters before the burst, and the connections during it.
func watchBurst(ctx context.Context, s server, replicas []compare.Acquire, holds int) (before Counts, during samples, err error) {
	if before, err = s.counts(ctx); err != nil {
		return Counts{}, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, burstTimeout)
	defer cancel()
	all, ctx := errgroup.WithContext(ctx)
	var begun, finishedCallers atomic.Int64
	for caller := range Callers {
		all.Go(func() error {
			defer finishedCallers.Add(1)
			for range holds {
				order := begun.Add(1)/HoldsPerOrder + rand.Int64N(openOrders)
				if err := hold(ctx, replicas[caller%len(replicas)], fmt.Sprint("order:", order)); err != nil {
					return err
				}
			}
			return nil
		})
	}
	all.Go(func() error {
		for finishedCallers.Load() < Callers {
			n, err := s.connections(ctx)
			if err != nil {
				return err
			}
			during = append(during, n)
			if err := sleep(ctx, 100*time.Millisecond); err != nil {
				return err
			}
		}
		return nil
	})
	err = all.Wait()
	return before, during, err
}

func hold(ctx context.Context, acquire compare.Acquire, name string) error {
	release, err := acquire(ctx, name)
	if err != nil {
		return fmt.Errorf("acquire %s: %w", name, err)
	}
	return errors.Join(sleep(ctx, holdTime), release())
}
