package file

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file/internal/flock"
	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/lockfile"
	"github.com/distlock/distlock-go/file/internal/page"
)

// nextToken acquires and releases, and checks that the token is greater than the last.
func nextToken(t *testing.T, l core.Lock, last uint64) uint64 {
	t.Helper()
	h := try(t, l)
	defer release(t, h)
	if h.Token() <= last {
		t.Fatalf("token %d comes after token %d", h.Token(), last)
	}
	return h.Token()
}

func TestTokensFollowEachOther(t *testing.T) {
	dir := t.TempDir()
	p, q := provider(t, dir, nil), provider(t, dir, nil)
	last := nextToken(t, p.NewLock("a"), 0)
	if clock := lockdir.Clock(); last > clock+1 || last < clock-10_000_000*2 {
		t.Errorf("the first token is %d; the clock is at %d", last, clock)
	}
	for i := range 3 * lockfile.Batch {
		l := p.NewLock("a")
		if i%2 == 1 {
			l = q.NewLock("a")
		}
		mark := markOf(t, dir, "a")
		token := nextToken(t, l, last)
		if last < mark && p.store.Boot != 0 && token != last+1 { // Else each process has its own.
			t.Fatalf("token %d follows token %d, in one batch", token, last)
		}
		last = token
	}
}

// markOf returns the end of a lock's current batch of tokens.
func markOf(t *testing.T, dir, name string) uint64 {
	t.Helper()
	b, err := os.ReadFile(mainPath(dir, core.KindLock, name))
	if err != nil {
		t.Fatal(err)
	}
	return page.Words(b)(lockfile.AtMark) & lockdir.MaxToken
}

// setHighWaterMark writes the high-water file of a directory.
func setHighWaterMark(t *testing.T, dir string, mark uint64) {
	t.Helper()
	b := binary.NativeEndian.AppendUint64(nil, mark)
	b = binary.NativeEndian.AppendUint64(b, ^mark)
	if err := os.WriteFile(filepath.Join(dir, lockdir.HighWaterFile), b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// providerInVirtualTime returns a provider whose tokens follow the time of package synctest, also on Windows.
func providerInVirtualTime(t *testing.T, dir string) *Provider {
	t.Helper()
	p := provider(t, dir, &Options{Polling: true})
	p.store.HighWaterMark.Clock = func() uint64 { return uint64(time.Now().UnixMicro()) * 2 }
	return p
}

// Neither a busy lock nor many new names take tokens ahead of the clock, which is all that is left after
// the removal of all files. Each acquire takes 10 µs of virtual time.
func TestTokensGrowAfterTheRemovalOfAllFiles(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("a file that is open cannot be removed on Windows")
	}
	loads := map[string]func(i int) string{
		"a busy lock": func(int) string { return "busy" },
		"new names":   strconv.Itoa,
	}
	for load, nameOf := range loads {
		for _, kind := range kinds {
			t.Run(fmt.Sprintf("%s/%s", load, kind), func(t *testing.T) {
				dir := t.TempDir()
				synctest.Test(t, func(t *testing.T) {
					p := providerInVirtualTime(t, dir)
					var last uint64
					for range 3 {
						for i := range lockfile.FirstBatch + 10 {
							time.Sleep(10 * time.Microsecond)
							release(t, try(t, p.NewLock(nameOf(i))))
						}
						time.Sleep(10 * time.Microsecond)
						last = nextToken(t, of(p, kind), last)
						if err := os.RemoveAll(dir); err != nil {
							t.Fatal(err)
						}
						time.Sleep(10 * time.Microsecond)
						last = nextToken(t, of(p, kind), last)
						if err := os.RemoveAll(dir); err != nil {
							t.Fatal(err)
						}
					}
				})
			})
		}
	}
}

// Each batch of a busy lock costs a flush, so new names in its directory must not make those batches short.
func TestNewNamesLeaveABusyLockItsLargeBatch(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		p := providerInVirtualTime(t, dir)
		last := nextToken(t, p.NewLock("busy"), 0) // The first batch of a new directory has only this token.
		time.Sleep(time.Second)
		other := nextToken(t, p.NewLock("new"), 0)
		if left := markOf(t, dir, "new") - other; left != lockfile.FirstBatch-1 {
			t.Errorf("a new name has %d tokens left", left)
		}
		time.Sleep(10 * time.Microsecond)
		last = nextToken(t, p.NewLock("busy"), last)
		if left := markOf(t, dir, "busy") - last; left != lockfile.Batch-1 {
			t.Errorf("the busy lock has %d tokens left", left)
		}
	})
}

// A counter that was wiped looks used up, but does not know the last token.
func TestAWipedCounterIsNotContinued(t *testing.T) {
	dir := t.TempDir()
	ahead := lockdir.Clock() + 3600*lockdir.TokensPerSecond
	setHighWaterMark(t, dir, ahead) // The clock was set back.
	last := nextToken(t, provider(t, dir, nil).NewLock("a"), ahead)
	wipeCounter(t, mainPath(dir, core.KindLock, "a"))
	nextToken(t, provider(t, dir, nil).NewLock("a"), last)
}

// A used-up counter that is behind what this process has seen does not know the last token.
func TestAnOutdatedCounterIsNotContinued(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		p := providerInVirtualTime(t, dir)
		first := nextToken(t, p.NewLock("a"), 0) // A new directory has only one token behind the clock.
		time.Sleep(time.Millisecond)
		last := nextToken(t, p.NewLock("a"), first)
		last = nextToken(t, providerInVirtualTime(t, dir).NewLock("a"), last)
		word := binary.NativeEndian.AppendUint64(nil, lockfile.EncodeWord(first))
		if err := overwrite(mainPath(dir, core.KindLock, "a"), lockfile.AtCounter, bytes.Repeat(word, 3)); err != nil {
			t.Fatal(err)
		}
		nextToken(t, p.NewLock("a"), last)
	})
}

// A reader is paused while it allocates tokens, and the high-water file is replaced. When the reader resumes, it
// must not set the counter back below the token that another reader has got meanwhile.
func TestAPausedRefillDoesNotSetTheCounterBack(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("a file that is open cannot be removed on Windows")
	}
	for _, wiped := range []bool{false, true} {
		t.Run(fmt.Sprint("counter wiped ", wiped), func(t *testing.T) {
			dir := t.TempDir()
			ahead := lockdir.Clock() + 3600*lockdir.TokensPerSecond
			setHighWaterMark(t, dir, ahead) // Each allocation is flushed now, which is where the reader pauses.
			paused := provider(t, dir, nil)
			var last uint64
			paused.store.HighWaterMark.Sync = func(*flock.File) error {
				if last != 0 {
					return nil
				}
				if err := os.Remove(filepath.Join(dir, lockdir.HighWaterFile)); err != nil {
					return err
				}
				setHighWaterMark(t, dir, ahead+2*lockfile.FirstBatch)
				last = nextToken(t, core.Reader(provider(t, dir, nil).NewRWLock("a")), 0)
				if wiped {
					wipeCounter(t, mainPath(dir, core.KindRWLock, "a"))
				}
				return nil
			}
			release(t, try(t, core.Reader(paused.NewRWLock("a"))))
			if last == 0 {
				t.Fatal("the reader was not paused")
			}
			nextToken(t, of(provider(t, dir, nil), core.KindRWLock), last)
		})
	}
}

// wipeCounter overwrites the words of a lock file's counter with zeros.
func wipeCounter(t *testing.T, path string) {
	t.Helper()
	if err := overwrite(path, lockfile.AtCounter, make([]byte, lockfile.AtBoot-lockfile.AtCounter)); err != nil {
		t.Fatal(err)
	}
}

// Whatever happens to the file, to the high-water file, or to both one
// after the other, tokens do not go back.
func TestTokensNeverGoBack(t *testing.T) {
	harms := map[string]func(path string) error{
		"truncated":      func(path string) error { return os.Truncate(path, 0) },
		"half truncated": func(path string) error { return os.Truncate(path, 70) },
		"zeros":          func(path string) error { return overwrite(path, 0, make([]byte, page.Size)) },
		"garbage":        func(path string) error { return overwrite(path, 0, garbage(lockfile.EntryAt(1))) },
		"garbage in the counter": func(path string) error {
			return overwrite(path, lockfile.AtCounter, garbage(lockfile.AtBoot-lockfile.AtCounter))
		},
		"a flipped bit in the counter": func(path string) error { return flip(path, lockfile.AtCounter) },
		"a flipped bit in the mark":    func(path string) error { return flip(path, lockfile.AtMark) },
		"another boot":                 func(path string) error { return overwrite(path, lockfile.AtBoot, garbage(8)) },
		"removed":                      os.Remove,
		"nothing":                      func(string) error { return nil },
	}
	highWaterHarms := []string{"removed", "garbage", "nothing"}
	if runtime.GOOS == "windows" { // A file that is open cannot be removed there.
		delete(harms, "removed")
		highWaterHarms = highWaterHarms[1:]
	}
	if os.Getenv("DISTLOCK_TEST_QEMU") != "" && runtime.GOARCH != "386" { // qemu does not report the address of a fault.
		delete(harms, "truncated")
	}
	for _, kind := range kinds {
		for name, harm := range harms {
			for _, highWater := range highWaterHarms {
				t.Run(fmt.Sprintf("%s/%s/high-water file %s", kind, name, highWater), func(t *testing.T) {
					dir := t.TempDir()
					p, q := provider(t, dir, nil), provider(t, dir, nil)
					last := uint64(0)
					for range 3 {
						last = nextToken(t, of(p, kind), last)
						if err := harm(mainPath(dir, kind, "a")); err != nil {
							t.Fatal(err)
						}
						if err := harms[highWater](filepath.Join(dir, lockdir.HighWaterFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
							t.Fatal(err)
						}
						last = nextToken(t, of(q, kind), last)
						last = nextToken(t, of(provider(t, dir, nil), kind), last)
					}
					if most := lockdir.Clock() + 400*lockfile.FirstBatch; last > most {
						t.Errorf("the token ran far ahead, to %d; the clock is at %d", last, most)
					}
				})
			}
		}
	}
}

// of returns the object "a" of a kind, as an exclusive lock.
func of(p *Provider, kind core.Kind) core.Lock {
	switch kind {
	case core.KindRWLock:
		return core.Writer(p.NewRWLock("a"))
	case core.KindSemaphore:
		return p.NewSemaphore("a", 1)
	}
	return p.NewLock("a")
}

func overwrite(path string, at int64, b []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, at)
	return errors.Join(err, f.Close())
}

func garbage(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rand.Uint32())
	}
	return b
}

// One random 64-bit word in 2048 looks like a valid counter. Such garbage must neither take tokens
// back nor, which cannot be undone, make them run ahead. The torture has produced this
// case.
func TestGarbageThatPassesForACounter(t *testing.T) {
	const behind, ahead = 1_000_000, lockdir.MaxToken - 10*lockfile.Batch
	for _, garbage := range []uint64{behind, ahead} {
		for _, words := range [][]int{{lockfile.AtCounter}, {lockfile.AtMark}, {lockfile.AtReserved}, {}} {
			dir := t.TempDir()
			p := provider(t, dir, nil)
			last := nextToken(t, p.NewLock("a"), 0)
			b := binary.NativeEndian.AppendUint64(nil, lockfile.EncodeWord(garbage))
			for _, at := range words {
				if err := overwrite(mainPath(dir, core.KindLock, "a"), int64(at), b); err != nil {
					t.Fatal(err)
				}
			}
			if len(words) == 0 {
				if err := overwrite(filepath.Join(dir, lockdir.HighWaterFile), 0, b); err != nil {
					t.Fatal(err)
				}
			}
			q := provider(t, dir, nil)
			for range 3 * lockfile.FirstBatch { // Past the next batch.
				last = nextToken(t, q.NewLock("a"), last)
			}
			if most := lockdir.Clock() + 100*lockfile.Batch; last > most {
				t.Errorf("garbage at %v: the token ran far ahead, to %d; the clock is at %d", words, last, most)
			}
		}
	}
}

// flip changes one bit of a token.
func flip(path string, at int64) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	b := make([]byte, 8)
	_, err = f.ReadAt(b, at)
	b[rand.IntN(6)] ^= 1 << rand.IntN(8)
	return errors.Join(err, f.Close(), overwrite(path, at, b))
}

// A machine that loses power loses what was not made durable. The mark is durable, so
// tokens continue from there.
func TestTokensAfterAPowerFailure(t *testing.T) {
	dir := t.TempDir()
	p := provider(t, dir, nil)
	path := mainPath(dir, core.KindLock, "a")
	last := lockdir.Clock() + 3600*lockdir.TokensPerSecond
	setHighWaterMark(t, dir, last)      // The clock was set back, so it covers none of these tokens.
	for range lockfile.FirstBatch + 1 { // So that the mark was set once more, and made durable.
		last = nextToken(t, p.NewLock("a"), last)
	}
	durable, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for range lockfile.Batch / 2 {
		last = nextToken(t, p.NewLock("a"), last)
	}
	// The power failure leaves an old counter and an old high-water file.
	setHighWaterMark(t, dir, 1)
	if err := os.WriteFile(path, durable, 0o600); err != nil {
		t.Fatal(err)
	}
	later := provider(t, dir, nil)
	later.store.Boot++
	nextToken(t, later.NewLock("a"), last)
}

// A new file is not flushed, so a power failure may lose it. Its tokens are covered by the clock
// or, if the high-water mark is ahead of the clock, by a flush of that mark.
func TestTokensOfANewNameAfterAPowerFailure(t *testing.T) {
	dir := t.TempDir()
	highWater := filepath.Join(dir, lockdir.HighWaterFile)
	p := provider(t, dir, nil)
	var durable []byte
	p.store.HighWaterMark.Sync = func(f *flock.File) (err error) {
		durable, _, err = f.ReadStart(16)
		return err
	}
	last := nextToken(t, p.NewLock("first"), 0)
	if durable != nil {
		t.Error("a new name has cost a flush although the clock covers its tokens")
	}
	ahead := last + 3600*lockdir.TokensPerSecond
	setHighWaterMark(t, dir, ahead)
	last = nextToken(t, p.NewLock("a"), ahead)
	if err := errors.Join(p.Close(), os.Remove(mainPath(dir, core.KindLock, "a")), os.WriteFile(highWater, durable, 0o600)); err != nil {
		t.Fatal(err)
	}
	nextToken(t, provider(t, dir, nil).NewLock("a"), last)
}

// Where there is no boot id, every process that opens the file assumes that the machine
// was booted.
func TestTokensWithoutABootID(t *testing.T) {
	dir := t.TempDir()
	mark := lockdir.Clock() + 3600*lockdir.TokensPerSecond
	setHighWaterMark(t, dir, mark) // Ahead of the clock, all batches have their full size.
	for range 3 {
		p := provider(t, dir, nil)
		p.store.Boot = 0
		first := nextToken(t, p.NewLock("a"), mark) // The machine may have been booted, so the rest of the batch is skipped.
		if token := nextToken(t, p.NewLock("a"), first); token != first+1 {
			t.Errorf("token %d follows token %d of one process", token, first)
		}
		mark = markOf(t, dir, "a")
	}
}

// The high-water file allocates no token twice. A batch ends at the clock, unless the clock is behind.
func TestHighWaterMark(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		p := providerInVirtualTime(t, dir)
		allocate := func(floor uint64) (base, end uint64, err error) {
			err = p.store.HighWaterMark.Do(t.Context(), func() (err error) {
				base, end, err = p.store.HighWaterMark.Allocate(floor, 10)
				return err
			})
			return base, end, err
		}
		start := p.store.HighWaterMark.Clock()
		for _, step := range []struct {
			what             string
			after            time.Duration
			floor, base, end uint64 // counted from start
		}{
			{"a new file", 0, 0, 0, 1},
			{"a short batch", 2 * time.Microsecond, 0, 1, 5},
			{"a full batch", 48 * time.Microsecond, 0, 91, 101},
			{"a floor near the clock", 50 * time.Microsecond, 198, 198, 201},
			{"a clock that stands still", 0, 0, 201, 211},
			{"a floor above the clock", 0, 1000, 1000, 1010},
			{"a mark above the clock", time.Microsecond, 0, 1010, 1020},
		} {
			time.Sleep(step.after)
			base, end, err := allocate(start + step.floor)
			if err != nil || base != start+step.base || end != start+step.end {
				t.Errorf("%s: allocated from %d to %d, want %d to %d; %v", step.what, base-start, end-start, step.base, step.end, err)
			}
		}
		if _, _, err := allocate(lockdir.MaxToken - 5); !errors.Is(err, core.ErrUnavailable) {
			t.Errorf("tokens beyond the last one: %v", err)
		}
	})
}
