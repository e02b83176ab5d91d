//go:build unix

package progresstest

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock/all"
	"github.com/distlock/distlock-go/internal/backends"
)

const (
	shortHold = 10 * time.Millisecond
	longHold  = 600 * time.Millisecond
	hangLimit = 2 * time.Minute // only a test that fails waits this long
)

func TestEveryWaiterGetsItsTurn(t *testing.T) {
	for _, b := range backends.All() {
		if b.Quick {
			t.Run(b.Name, func(t *testing.T) { checkProgress(t, b, "", []int{30}, shortHold) })
		}
	}
}

func TestNightlyEveryWaiterGetsItsTurn(t *testing.T) {
	locktest.Nightly(t)
	for _, b := range backends.All() {
		kept := []int{0, 30, 300}
		if slices.Contains([]string{"kubernetes", "s3", "gcs", "azblob", "dynamodb"}, b.Name) {
			kept = kept[:2] // These renew each hold by a request of its own.
		}
		t.Run(b.Name, func(t *testing.T) { checkProgress(t, b, "", kept, shortHold, longHold) })
	}
	t.Run("fifo", func(t *testing.T) {
		checkProgress(t, backends.Named("table"), "fifo=true", []int{30}, shortHold, longHold)
	})
}

// checkProgress runs all programs side by side, on the same three providers, while the first provider keeps other locks.
func checkProgress(t *testing.T, b backends.Backend, option string, kept []int, holds ...time.Duration) {
	t.Parallel()
	url := b.New(t, backends.Config{}).URL
	row := b.Title
	if option != "" {
		url = backends.With(url, option)
		row = "`" + option + "`"
	}
	var providers []core.Provider
	for range 3 {
		p, err := all.Open(t.Context(), url)
		require.NoError(t, err)
		t.Cleanup(func() { _ = p.Close() })
		providers = append(providers, p)
	}
	others := len(providers) - 1
	bound := documentedTurns(t, row) * others
	var held []core.Handle
	for _, n := range kept {
		for len(held) < n {
			held = append(held, acquireAfterWait(t, providers, len(held)))
		}
		for _, hold := range holds {
			var running sync.WaitGroup
			for _, pr := range programs() {
				running.Go(func() {
					t.Run(fmt.Sprintf("%s,%v,beside-%d", pr.name, hold, n), func(t *testing.T) { pr.run(t, providers, hold, bound) })
				})
			}
			running.Wait()
		}
	}
	for _, h := range held {
		require.NoError(t, h.Release(t.Context()))
	}
}

// documentedTurns returns the most turns that another process may take ahead of a waiter.
func documentedTurns(t *testing.T, backend string) int {
	page, err := os.ReadFile("../../../docs/guarantees.md")
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(page), "## Order of waiters")
	row := regexp.MustCompile(`(?mi)^\|(?:[^|]*,)? ` + regexp.QuoteMeta(backend) + `(?:,[^|]*| )\| (\d+) \|`).FindStringSubmatch(section)
	require.NotNil(t, row, "the table has no row for %s", backend)
	turns, err := strconv.Atoi(row[1])
	require.NoError(t, err)
	return turns
}

// acquireAfterWait returns the first provider's hold of the nth further lock. Both other providers keep each of the first
// 30 locks busy. One provider hands the later locks over, as in a deployment.
func acquireAfterWait(t *testing.T, providers []core.Provider, n int) core.Handle {
	name := fmt.Sprint("kept ", n)
	var rivals sync.WaitGroup
	defer rivals.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	first, err := providers[1].NewLock(name).Acquire(ctx)
	require.NoError(t, err)
	compete := func(p core.Provider) {
		for n < 30 && ctx.Err() == nil {
			_ = core.Do(ctx, p.NewLock(name), func(context.Context) error { time.Sleep(2 * shortHold); return nil })
		}
	}
	h, err := providers[0].NewLock(name).Acquire(whenWaiting(ctx, sync.OnceFunc(func() {
		rivals.Go(func() { compete(providers[2]) })
		rivals.Go(func() {
			time.Sleep(2 * shortHold)
			_ = first.Release(t.Context()) // After a failure the wait fails too.
			compete(providers[1])
		})
	})))
	require.NoError(t, err)
	return h
}

// whenWaiting returns a context whose acquires call f when they have begun to wait, at least once each.
func whenWaiting(ctx context.Context, f func()) context.Context {
	return context.WithValue(ctx, core.EventWaiting, func(error) { f() })
}
