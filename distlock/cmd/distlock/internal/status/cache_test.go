package status

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
	"github.com/distlock/distlock-go/distlock"
)

const interval, timeout = 3 * time.Second, 5 * time.Second

// A fixture is a backend in memory whose reads are counted and can be held up, and a cache of it.
type fixture struct {
	distlock.Provider
	t     *testing.T
	cache *Cache

	mu                     sync.Mutex
	listings, historyReads int
	before                 func(context.Context) error // each read of a value
	listErr                error
}

func newFixture(t *testing.T, jobs int) *fixture {
	t.Helper()
	p, err := distlock.Open(t.Context(), "mem:")
	if err != nil {
		t.Fatal(err)
	}
	f := &fixture{Provider: p, t: t}
	for i := range jobs {
		f.run(fmt.Sprint("job-", i))
	}
	source := &Source{target: "mem:", timeout: timeout}
	source.open = func(context.Context, string) (distlock.Provider, error) { return f, nil }
	f.cache = NewCache(source, interval)
	t.Cleanup(func() {
		f.cache.Close()
		p.Close()
	})
	return f
}

func (f *fixture) run(name string) {
	f.t.Helper()
	if err := distlock.NewJob(f.Provider, name, distlock.Daily(nil), nil).Force(f.t.Context(), func(context.Context) error { return nil }); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) beforeReads(before func(context.Context) error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.before = before
}

func (f *fixture) counts() (listings, histories int) {
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.listings, f.historyReads / 20
}

func (f *fixture) NewLock(name string) distlock.Lock { return fixtureLock{f.Provider.NewLock(name), f} }

func (f *fixture) Inspect(ctx context.Context, name string) ([]distlock.Status, error) {
	return distlock.Inspect(ctx, f.Provider, name)
}

func (f *fixture) List(context.Context, string) ([]distlock.Status, error) { return nil, f.listErr }

type fixtureLock struct {
	distlock.Lock
	f *fixture
}

func (l fixtureLock) ReadWord(ctx context.Context) (distlock.Value, error) {
	l.f.mu.Lock()
	if strings.HasSuffix(l.Name(), "\x00jobs") {
		l.f.listings++
	} else if strings.Contains(l.Name(), "\x00past:") {
		l.f.historyReads++
	}
	before := l.f.before
	l.f.mu.Unlock()
	if before != nil {
		if err := before(ctx); err != nil {
			return distlock.Value{}, err
		}
	}
	return distlock.ReadValue(ctx, l.Lock)
}

func TestViewersShareReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 3)
		var viewers sync.WaitGroup
		for range 50 {
			viewers.Go(func() {
				for range 10 * interval / (500 * time.Millisecond) {
					v := f.cache.View(t.Context())
					if runs := f.cache.Histories(t.Context(), v.Jobs); len(v.Jobs) != 3 || len(runs[2]) != 1 {
						t.Errorf("the view has %d jobs, %v, and the attempts %v", len(v.Jobs), v.Err, runs)
					}
					time.Sleep(500 * time.Millisecond)
				}
			})
		}
		viewers.Wait()
		time.Sleep(time.Minute) // Nobody looks.
		if listings, histories := f.counts(); listings != 10 || histories != 3 {
			t.Errorf("ten intervals took %d reads and %d histories; want 10 and 3", listings, histories)
		}

		f.run("job-1")
		runs := f.cache.Histories(t.Context(), f.cache.View(t.Context()).Jobs)
		if _, histories := f.counts(); len(runs[1]) != 2 || histories != 4 {
			t.Errorf("after one more run, the job has %d attempts, and %d histories were read; want 2 and 4", len(runs[1]), histories)
		}
	})
}

func TestHistoriesHaveABudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, historyBudget+10)
		for _, want := range []int{historyBudget, historyBudget + 10} {
			jobs := f.cache.View(t.Context()).Jobs
			f.cache.Histories(t.Context(), jobs)
			known := 0
			for _, runs := range f.cache.Histories(t.Context(), jobs) {
				known += len(runs)
			}
			if _, read := f.counts(); read != want || known != want {
				t.Errorf("%d histories were read, and %d are known; want %d", read, known, want)
			}
			time.Sleep(interval)
		}
	})
}

func TestSilentBackendIsDown(t *testing.T) {
	for name, obeysContext := range map[string]bool{"a server": true, "a file system": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t, 1)
				good := f.cache.View(t.Context())
				back := make(chan struct{})
				f.beforeReads(func(ctx context.Context) error {
					if obeysContext {
						<-ctx.Done()
					} else {
						<-back
					}
					return ctx.Err()
				})
				for range 3 {
					time.Sleep(time.Minute)
					v := f.cache.View(t.Context())
					if !errors.Is(v.Err, distlock.ErrUnavailable) || len(v.Jobs) > 0 || v.Pending || !v.LastReply.Equal(good.Time) {
						t.Fatalf("the view is %+v, %+v", v, v.Snapshot)
					}
				}
				if listings, _ := f.counts(); !obeysContext && listings != 2 {
					t.Errorf("%d reads have begun; none may begin while one hangs", listings)
				}
				f.beforeReads(nil)
				close(back)
				time.Sleep(interval)
				if v := f.cache.View(t.Context()); v.Err != nil || len(v.Jobs) != 1 {
					t.Errorf("after the outage the view is %+v", v.Snapshot)
				}
			})
		})
	}
}

func TestSlowBackendIsNotDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 1)
		f.beforeReads(func(context.Context) error {
			time.Sleep(2 * time.Second) // A read has four of these.
			return nil
		})
		if v := f.cache.View(t.Context()); !v.Pending || v.Err != nil {
			t.Fatalf("during the first read the view is %+v, %+v", v, v.Snapshot)
		}
		time.Sleep(timeout)
		if v := f.cache.View(t.Context()); v.Pending || v.Slow || len(v.Jobs) != 1 {
			t.Fatalf("after the first read the view is %+v, %+v", v, v.Snapshot)
		}
		if listings, _ := f.counts(); listings != 1 {
			t.Errorf("%d reads have begun; the backend must rest for as long as the first took", listings)
		}
		time.Sleep(time.Minute)
		if v := f.cache.View(t.Context()); v.Pending || !v.Slow || len(v.Jobs) != 1 {
			t.Errorf("a minute later the view is %+v, %+v", v, v.Snapshot)
		}
		time.Sleep(time.Hour)
		if v := f.cache.View(t.Context()); !v.Pending || len(v.Jobs) != 0 {
			t.Errorf("an hour later the view is %+v, %+v", v, v.Snapshot)
		}
	})
}

// PostgreSQL answers the reads of values one at a time.
func TestEachReplyIsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 64)
		turn := make(chan struct{}, 1)
		f.beforeReads(func(context.Context) error {
			turn <- struct{}{}
			time.Sleep(timeout / 20)
			<-turn
			return nil
		})
		if snap := f.cache.source.Read(t.Context()); snap.Err != nil || len(snap.Jobs) != 64 {
			t.Errorf("the read has %d jobs, and the error %v", len(snap.Jobs), snap.Err)
		}
	})
}

func TestAReadThatWasPausedIsNotShownAsNew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 1)
		f.cache.last = &Snapshot{Time: time.Now(), Took: time.Hour}
		time.Sleep(time.Hour + interval)
		if v := f.cache.View(t.Context()); len(v.Jobs) != 1 {
			t.Errorf("after the pause the view is %+v, %+v", v, v.Snapshot)
		}
	})
}

func TestLocksThatCannotBeListedHaveNoTotals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 1)
		f.listErr = errors.ErrUnsupported
		v := f.cache.View(t.Context())
		var text strings.Builder
		err := v.WriteMetrics(&text)
		if got := text.String(); err != nil || v.LocksErr == nil || strings.Contains(got, "distlock_holders") ||
			!strings.Contains(got, `distlock_backend_up{distlock_backend="mem"} 1`) || !strings.Contains(got, "distlock_job_ok") {
			t.Errorf("the metrics are %v:\n%s", err, got)
		}
	})
}

type billedStore struct{ recordtest.Memory }

func (*billedStore) WriteInterval() time.Duration { return 0 }

func TestABilledBackendIsReadLessOften(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for want, store := range map[int]record.Store{12: new(recordtest.Memory), 2: new(billedStore)} {
			source := &Source{target: "mem:", timeout: timeout}
			source.open = func(context.Context, string) (distlock.Provider, error) { return record.New(store, nil) }
			cache := NewCache(source, interval)
			cache.BilledInterval = time.Minute
			reads := make(map[*Snapshot]bool)
			for range 12 {
				reads[cache.View(t.Context()).Snapshot] = true
				time.Sleep(10 * time.Second)
			}
			cache.Close()
			if err := source.Close(); err != nil || len(reads) != want {
				t.Errorf("a %T was read %d times, want %d; Close: %v", store, len(reads), want, err)
			}
		}
	})
}
