//go:build unix

package alerttest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
)

// startMember starts a process that only shares the six partitions of "outbox".
func (f *fleet) startMember(name string, work func(ctx context.Context, partition string) error) {
	observer, registry := newObserver(f.t)
	p := f.connect(observer)
	ctx, cancel := context.WithCancel(f.t.Context())
	result := make(chan error)
	go func() {
		result <- core.NewPartitionGroup(p, "outbox", []string{"0", "1", "2", "3", "4", "5"}).Run(ctx, work)
	}()
	p.registry = registry
	p.stop = func() {
		cancel()
		require.ErrorIs(f.t, <-result, context.Canceled)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.processes[name] = p
}

// drainSlowly is a healthy function. The fleet does not scrape a process that is stopping.
func drainSlowly(ctx context.Context, _ string) error {
	<-ctx.Done()
	time.Sleep(25 * time.Second)
	return nil
}

// stopPartitions has the incidents of a partition group. Each lasts from minute 2 to minute 15.
func stopPartitions(t *testing.T) {
	const begin = 2 * time.Minute
	const repair = 15*time.Minute + 30*time.Second // after the scrape of that minute
	failAfter := func(d time.Duration, failing ...string) func(*fleet) {
		return func(f *fleet) {
			var repaired atomic.Bool
			f.sleepUntil(begin)
			for _, name := range []string{"a", "b"} {
				f.startMember(name, func(ctx context.Context, partition string) error {
					if slices.Contains(failing, partition) && !repaired.Load() {
						return errors.Join(pause(ctx, d), errors.New("bad row"))
					}
					return drainSlowly(ctx, partition)
				})
			}
			f.sleepUntil(repair)
			repaired.Store(true)
		}
	}
	for name, script := range map[string]func(*fleet){
		"one fails at once":         failAfter(time.Millisecond, "3"),
		"one fails after a timeout": failAfter(30*time.Second, "3"),
		"one hangs for a minute":    failAfter(time.Minute, "3"),
		"all hang for a minute":     failAfter(time.Minute, "0", "1", "2", "3", "4", "5"),
		"a stranger holds one": func(f *fleet) {
			h, err := f.connect(nil).NewLock("outbox/3").Acquire(f.t.Context())
			require.NoError(f.t, err)
			f.sleepUntil(begin)
			f.startMember("a", drainSlowly)
			f.sleepUntil(repair)
			require.NoError(f.t, h.Release(f.t.Context()))
		},
		"functions do not stop": func(f *fleet) {
			f.startMember("a", func(ctx context.Context, partition string) error {
				f.sleepUntil(repair)
				return drainSlowly(ctx, partition)
			})
			f.sleepUntil(begin)
			f.startMember("b", drainSlowly)
		},
		"all members are gone": func(f *fleet) {
			f.startMember("a", drainSlowly)
			f.sleepUntil(begin)
			f.stop("a")
			f.sleepUntil(repair)
			f.startMember("b", drainSlowly)
		},
	} {
		t.Run(name, func(t *testing.T) {
			expected := []expectation{{0, 6, nil}, {25, 30, nil}}
			for minute := 11; minute <= 15; minute++ {
				expected = append(expected, expectation{minute, minute, []string{"PartitionsNotRunning outbox"}})
			}
			judge(t, runFleet(t, 30, script), expected...)
		})
	}
}

// The deployment lasts for twenty minutes, and at almost every moment some partitions are on their way.
func TestNightlyNoAlertInARolloutOfAGroup(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	judge(t, runFleet(t, 30, func(f *fleet) {
		for i := range 3 {
			f.startMember(fmt.Sprint(i), drainSlowly)
		}
		f.sleepUntil(2 * time.Minute)
		for i := range 40 {
			f.startMember(fmt.Sprint(i+3), drainSlowly)
			time.Sleep(4 * time.Second)
			f.stop(fmt.Sprint(i))
			time.Sleep(time.Second)
		}
	}), expectation{0, 30, nil})
}

func TestNightlyNoAlertAfterAGroupHasRecovered(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	judge(t, runFleet(t, 15, func(f *fleet) {
		f.sleepUntil(20 * time.Second)
		repaired := time.Now().Add(150 * time.Second)
		f.startMember("a", func(ctx context.Context, partition string) error {
			if time.Now().Before(repaired) {
				return errors.New("the broker is down")
			}
			return drainSlowly(ctx, partition)
		})
	}), expectation{0, 15, nil})
}
