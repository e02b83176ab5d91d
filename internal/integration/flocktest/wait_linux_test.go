package flocktest

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file"
)

// kernelWaiters returns how many threads of this process wait for the file at path; see proc_locks(5).
func kernelWaiters(t *testing.T, path string) int {
	var st syscall.Stat_t
	assert.NoError(t, syscall.Stat(path, &st))
	locks, err := os.ReadFile("/proc/locks")
	assert.NoError(t, err)
	waiter := regexp.MustCompile(fmt.Sprintf(`-> FLOCK .* %d \w+:\w+:%d `, os.Getpid(), st.Ino))
	return len(waiter.FindAll(locks, -1))
}

func awaitKernelWaiter(t *testing.T, path string) {
	t.Helper()
	require.Eventually(t, func() bool { return kernelWaiters(t, path) > 0 }, time.Minute, time.Millisecond, "nobody waits in the kernel")
}

func TestOnlyAnEndlessWaitIsInTheKernel(t *testing.T) {
	for _, shared := range []bool{false, true} {
		path := filepath.Join(t.TempDir(), "a")
		lock := file.At(path)
		timesOut := func() {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
			defer cancel()
			_, err := side(lock, shared).Acquire(ctx)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.NotErrorIs(t, err, core.ErrUnavailable)
		}
		unlock := byCommand(t, path, false)
		timesOut()
		require.Zero(t, kernelWaiters(t, path))

		granted := make(chan func())
		go func() { granted <- inKernel(lock)(t, path, shared) }()
		awaitKernelWaiter(t, path)
		timesOut()
		unlock()
		release := <-granted
		require.Nil(t, byGofrs(t, path, false))
		reader := byGofrs(t, path, true)
		require.Equal(t, shared, reader != nil)
		if shared {
			reader()
		}
		release()
	}
}

// The holder removes the file before it unlocks, and a third process locks a new one.
func TestAWaitInTheKernelMovesToTheNewFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a")
	unlockOld := byGofrs(t, path, false)
	granted := make(chan func(), 1)
	go func() { granted <- inKernel(file.At(path))(t, path, false) }()
	awaitKernelWaiter(t, path)
	require.NoError(t, os.Remove(path))
	unlockNew := byGofrs(t, path, false)
	unlockOld()
	awaitKernelWaiter(t, path)
	require.Empty(t, granted)
	unlockNew()
	(<-granted)()
}

// Each goroutine calls At, so no local queue limits how many reach the kernel.
func TestACrowdDoesNotTakeAThreadEach(t *testing.T) {
	const crowd = 1000
	path := filepath.Join(t.TempDir(), "a")
	unlock := byGofrs(t, path, false)
	var waiting, finished sync.WaitGroup
	for range crowd {
		waiting.Add(1)
		waits := sync.OnceFunc(waiting.Done)
		ctx := context.WithValue(context.WithoutCancel(t.Context()), core.EventWaiting, func(error) { waits() })
		finished.Go(func() {
			defer waits()
			assert.NoError(t, core.Do(ctx, core.Writer(file.At(path)), func(context.Context) error { return nil }))
		})
	}
	waiting.Wait()
	awaitKernelWaiter(t, path)
	assert.Less(t, kernelWaiters(t, path), crowd/2)
	unlock()
	finished.Wait()
}

func TestTheModeOfANewFile(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o022))
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("old", nil, 0o640))
	for want, lock := range map[fs.FileMode]core.RWLock{
		0o600: file.At("private"),
		0o644: file.AtWithMode("public", 0o666),
		0o640: file.AtWithMode("old", 0o666),
	} {
		inKernel(lock)(t, "", false)()
		info, err := os.Stat(lock.Name())
		require.NoError(t, err)
		require.Equal(t, want, info.Mode())
	}
	for _, mode := range []fs.FileMode{0, 0o200, 666, fs.ModeSetuid | 0o666} {
		_, err := file.AtWithMode("bad", mode).AcquireWrite(t.Context())
		require.ErrorIs(t, err, core.ErrInvalid)
		require.NoFileExists(t, "bad")
	}
}
