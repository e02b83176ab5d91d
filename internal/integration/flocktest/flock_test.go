package flocktest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gofrs/flock"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/file"
	"github.com/distlock/distlock-go/internal/verify/history"
)

func TestMain(m *testing.M) { os.Exit(locktest.Tidy(m).Run()) }

// A locker makes one attempt, and returns nil if the path is locked.
type locker func(t *testing.T, path string, shared bool) (unlock func())

func side(rw core.RWLock, shared bool) core.Lock {
	if shared {
		return core.Reader(rw)
	}
	return core.Writer(rw)
}

func byDistlock(t *testing.T, path string, shared bool) func() {
	h, err := side(file.At(path), shared).TryAcquire(t.Context())
	if err != nil {
		assert.ErrorIs(t, err, core.ErrNotAcquired)
		return nil
	}
	return func() { assert.NoError(t, h.Release(t.Context())) }
}

func byGofrs(t *testing.T, path string, shared bool) func() {
	f := flock.New(path)
	try := f.TryLock
	if shared {
		try = f.TryRLock
	}
	locked, err := try()
	if !assert.NoError(t, err) || !locked {
		return nil
	}
	return func() { assert.NoError(t, f.Unlock()) }
}

// inKernel returns a locker that waits with a context that cannot end.
func inKernel(rw core.RWLock) locker {
	return func(t *testing.T, _ string, shared bool) func() {
		h, err := side(rw, shared).Acquire(context.WithoutCancel(t.Context()))
		if !assert.NoError(t, err) {
			return func() {}
		}
		return func() { assert.NoError(t, h.Release(t.Context())) }
	}
}

// checkModes tries both directions, in each pair of modes.
func checkModes(t *testing.T, path string, other locker) {
	for i, order := range [][2]locker{{byDistlock, other}, {other, byDistlock}} {
		for _, shared := range [][2]bool{{false, false}, {false, true}, {true, false}, {true, true}} {
			t.Run(fmt.Sprint("order ", i, " shared ", shared), func(t *testing.T) {
				first := order[0](t, path, shared[0])
				require.NotNil(t, first, "a free path is refused")
				defer first()
				second := order[1](t, path, shared[1])
				if second != nil {
					second()
				}
				require.Equal(t, shared[0] && shared[1], second != nil)
			})
		}
	}
}

func TestAtExcludesGofrs(t *testing.T) {
	checkModes(t, filepath.Join(t.TempDir(), "state.lock"), byGofrs)
}

// Old and new code compete, and waits are cancelled at any moment.
func TestHistoryOfAMixedCrowd(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.lock")
	common := file.At(path)
	byWaiting := func(t *testing.T, _ string, shared bool) func() {
		ctx, cancel := context.WithTimeout(t.Context(), rand.N(3*time.Millisecond))
		defer cancel()
		h, err := side(common, shared).Acquire(ctx)
		if err != nil {
			assert.ErrorIs(t, err, context.DeadlineExceeded)
			return nil
		}
		return func() { assert.NoError(t, h.Release(t.Context())) }
	}
	lockers := []locker{byGofrs, byGofrs, byDistlock, byDistlock, byWaiting, byWaiting, inKernel(common), inKernel(file.At(path))}
	logs := make([][]history.Op, len(lockers))
	var clock atomic.Int64
	var actors sync.WaitGroup
	for i, lock := range lockers {
		actors.Go(func() {
			r := rand.New(rand.NewPCG(1, uint64(i)))
			for len(logs[i]) < 100 && !t.Failed() {
				take := history.Op{Actor: uint64(i + 1), Shared: r.IntN(2) == 0, Outcome: history.OK, Call: clock.Add(1)}
				if unlock := lock(t, path, take.Shared); unlock != nil {
					take.Return = clock.Add(1)
					time.Sleep(200 * time.Microsecond)
					free := history.Op{Actor: take.Actor, Action: history.Release, Outcome: history.OK, Call: clock.Add(1)}
					unlock()
					free.Return = clock.Add(1)
					logs[i] = append(logs[i], take, free)
				}
				time.Sleep(200 * time.Microsecond)
			}
		})
	}
	actors.Wait()
	require.NoError(t, history.Check(history.Object{Name: path, Kind: history.RWLock}, slices.Concat(logs...), time.Minute))
}

func TestAtLeavesTheFileAsItIs(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "data")
	require.NoError(t, os.WriteFile(path, []byte("content"), 0o444))
	before, err := os.Stat(path)
	require.NoError(t, err)
	t.Chdir(dir)
	relative := file.At("data")
	t.Chdir(t.TempDir())
	h, err := relative.AcquireWrite(t.Context())
	require.NoError(t, err)
	require.Zero(t, h.Token())
	require.Nil(t, byGofrs(t, path, true))
	require.NoError(t, h.Release(t.Context()))
	after, err := os.Stat(path)
	require.NoError(t, err)
	require.Equal(t, before.ModTime(), after.ModTime())
	require.Equal(t, before.Size(), after.Size())
}

func TestAtReportsBadPaths(t *testing.T) {
	for _, path := range []string{"", "a\x00b"} {
		_, err := file.At(path).AcquireWrite(t.Context())
		require.ErrorIs(t, err, core.ErrInvalid)
	}
	_, err := file.At(filepath.Join(t.TempDir(), "missing", "a")).AcquireRead(t.Context())
	require.ErrorIs(t, err, os.ErrNotExist)
	require.ErrorContains(t, err, "create the directory")
}

func TestAHandleIsAllThatAHoldNeeds(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a")
	defer byDistlock(t, path, false)()
	runtime.GC()
	runtime.GC()
	require.Nil(t, byGofrs(t, path, false))
}

func TestAcquireAllFindsTheSamePathTwice(t *testing.T) {
	dir := t.TempDir()
	lock := func(name string) core.Lock { return core.Within(core.Writer(file.At(dir+name)), 10*time.Second) }
	_, err := core.AcquireAll(t.Context(), lock("/a"), lock("/./a"))
	require.ErrorIs(t, err, core.ErrInvalid)
	both, err := core.AcquireAll(t.Context(), lock("/a"), lock("/b"))
	require.NoError(t, err)
	require.NoError(t, both.Release(t.Context()))
}

// Each call of At has an engine of its own, and still names the same lock.
func TestContextKnowsItsHoldOfAPath(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lock")
	err := core.Do(t.Context(), core.Writer(file.At(path)), func(ctx context.Context) error {
		again := core.Writer(file.At(path))
		require.NotNil(t, core.HandleOf(ctx, again))
		require.Nil(t, core.HandleOf(ctx, core.Writer(file.At(path+"2"))))
		waiting, cancel := context.WithCancel(ctx)
		defer cancel()
		_, err := again.Acquire(context.WithValue(waiting, core.EventWaiting, func(error) { cancel() }))
		return err
	})
	require.ErrorContains(t, err, "held by the caller itself")
}
