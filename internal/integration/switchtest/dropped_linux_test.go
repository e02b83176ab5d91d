package switchtest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"os"
	"os/exec"
	"runtime"
	"runtime/pprof"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/all"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/sqldb"
)

func TestDroppedProviders(t *testing.T) {
	for _, b := range backends.All() {
		if b.IsShared() && !b.Large && b.Name != "redlock" { // New servers of a RedLock grant nothing for a lease.
			t.Run(b.Name, func(t *testing.T) { checkDropped(t, b, b.Shared(t)) })
		}
	}
}

func TestNightlyDroppedProviders(t *testing.T) {
	locktest.Nightly(t)
	for _, b := range backends.All() {
		t.Run(b.Name, func(t *testing.T) { checkDropped(t, b, b.New(t, backends.Config{}).URL) })
	}
	t.Run("sentinel", func(t *testing.T) {
		master, sentinels, _ := strings.Cut(backends.Variable(t, "DISTLOCK_TEST_REDIS_SENTINEL"), "@")
		checkDropped(t, backends.Named("redis"), "redis://"+sentinels+"?master_name="+master)
	})
}

// With this setting the runtime ends a program in which a cleanup leads to its own object.
func TestAHoldPassesTheCheckOfFinalizers(t *testing.T) {
	const setting = "checkfinalizers=1"
	if os.Getenv("GODEBUG") != setting {
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "GODEBUG="+setting)
		out, err := child.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return
	}
	h := acquire(t, open(t, "file://"+t.TempDir()).NewLock("a"))
	runtime.GC()
	require.NoError(t, h.Release(t.Context()))
}

// A census counts the providers of which anything is still in memory.
type census struct{ alive atomic.Int32 }

// A marker is an observer, and so lives as long as the engine of its provider.
type marker struct{ _ *byte }

func (*marker) Observe(context.Context, core.Event) {}

func (c *census) observer() core.Observer {
	m := new(marker)
	c.alive.Add(1)
	runtime.AddCleanup(m, func(c *census) { c.alive.Add(-1) }, c)
	return m
}

func (c *census) open(t *testing.T, url string) core.Provider {
	p, err := all.OpenWith(t.Context(), url, &distlock.Options{Observer: c.observer()})
	require.NoError(t, err)
	return p
}

func collectUntil(t *testing.T, what string, done func() bool) {
	t.Helper()
	for start := time.Now(); !done(); time.Sleep(20 * time.Millisecond) {
		if time.Since(start) > 40*time.Second { // Idle connections would end after a minute anyway.
			require.NoError(t, pprof.Lookup("goroutine").WriteTo(t.Output(), 1))
			t.Fatalf("timed out waiting until %s", what)
		}
		runtime.GC()
	}
}

func descriptors(t *testing.T) int {
	entries, err := os.ReadDir("/proc/self/fd")
	require.NoError(t, err)
	return len(entries)
}

// checkDropped shows that dropped providers leave nothing, and that a lock, a handle or a kept hold keeps one open.
func checkDropped(t *testing.T, b backends.Backend, url string) {
	ctx := t.Context()
	name := rand.Text()
	var c census
	goroutines := runtime.NumGoroutine()
	files := descriptors(t)

	onlyLock := c.open(t, url).NewLock(name + "handle")
	onlyHandle := acquire(t, c.open(t, url).NewLock(name+"handle"))
	onlyDone := acquire(t, c.open(t, b.WithLease(url, 6*time.Second)).NewLock(name+"kept")).Done()
	acquire(t, c.open(t, url).NewLock(name+"forgotten"))
	if b.Exports {
		require.NoError(t, core.HoldFor(ctx, c.open(t, url).NewLock(name+"fixed"), 10*time.Minute))
	}
	useEverything(t, name, c.open(t, url), c.open(t, url))
	collectUntil(t, "three providers are left", func() bool { return c.alive.Load() <= 3 })

	_, err := onlyLock.TryAcquire(ctx)
	require.ErrorIs(t, err, core.ErrNotAcquired)
	require.NoError(t, core.WriteValue(ctx, onlyHandle, "written without a provider"))
	require.NoError(t, onlyHandle.Release(ctx))
	if b.Exports {
		require.ErrorIs(t, core.HoldFor(ctx, c.open(t, url).NewLock(name+"fixed"), time.Minute), core.ErrNotAcquired)
	}
	broken, err := core.Break(ctx, c.open(t, url), core.KindLock, name+"kept")
	require.NoError(t, err)
	require.Equal(t, 1, broken, "the kept hold")
	<-onlyDone
	collectUntil(t, "no provider is left", func() bool { return c.alive.Load() == 0 })
	collectUntil(t, "no goroutine is left", func() bool { return runtime.NumGoroutine() <= goroutines })
	collectUntil(t, "no descriptor is left", func() bool { return descriptors(t) <= files })
}

// useEverything lets the providers compete, so that they start all that they have.
func useEverything(t *testing.T, name string, providers ...core.Provider) {
	work := func(context.Context) error {
		time.Sleep(5 * time.Millisecond)
		return nil
	}
	var users sync.WaitGroup
	for _, p := range append(providers, providers...) {
		users.Go(func() {
			rw := p.NewRWLock(name)
			for _, l := range []core.Lock{p.NewLock(name), core.Reader(rw), core.Writer(rw), core.Permits(p.NewSemaphore(name, 3), 2)} {
				assert.NoError(t, core.Do(t.Context(), l, work))
			}
			assert.NoError(t, core.NewElection(p.NewLock(name+"leader"), "me").Run(t.Context(), work))
			assert.NoError(t, core.NewJob(p, name+"job", core.Every(time.Hour, time.UTC), nil).Force(t.Context(), work))
			_, err := core.Inspect(t.Context(), p, name)
			assert.NoError(t, err)
		})
	}
	users.Wait()
}

func TestTheCollectorClosesNoDatabaseOfTheProgram(t *testing.T) {
	db, err := sql.Open("pgx", backends.Named("postgres").Shared(t))
	require.NoError(t, err)
	defer db.Close()
	var c census
	p, err := sqldb.New(db, sqldb.PostgreSQL, &sqldb.Options{CloseDB: true, Observer: c.observer()})
	require.NoError(t, err)
	require.NoError(t, acquire(t, p.NewLock(rand.Text())).Release(t.Context()))
	collectUntil(t, "the provider is gone", func() bool { return c.alive.Load() == 0 })
	require.NoError(t, db.PingContext(t.Context()))
	require.Zero(t, db.Stats().InUse)
}
