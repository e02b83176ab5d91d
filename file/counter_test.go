package file

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"testing"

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
	if clock := lockdir.Clock(); last > clock || last < clock-10_000_000*2 {
		t.Errorf("the first token is %d; the clock is at %d", last, clock)
	}
	for i := range 3 * lockfile.Batch {
		l := p.NewLock("a")
		if i%2 == 1 {
			l = q.NewLock("a")
		}
		token := nextToken(t, l, last)
		if i < lockfile.FirstBatch-1 && p.store.Boot != 0 && token != last+1 { // Else each process has its own.
			t.Fatalf("token %d follows token %d, in one batch", token, last)
		}
		last = token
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
	last := nextToken(t, p.NewLock("a"), 0)
	for range lockfile.FirstBatch { // So that the mark was set once more, and made durable.
		last = nextToken(t, p.NewLock("a"), last)
	}
	durable, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for range lockfile.Batch / 2 {
		last = nextToken(t, p.NewLock("a"), last)
	}
	// The counter is an old one now. The high-water file is lost, and the clock was set back.
	if err := os.WriteFile(path, durable, 0o600); err != nil {
		t.Fatal(err)
	}
	later := provider(t, dir, nil)
	later.store.Boot++
	nextToken(t, later.NewLock("a"), last)
}

// A new file is not flushed, so a power failure may lose it. Its tokens are covered by the clock
// or, if many new names have taken the high-water mark ahead of the clock, by a flush of that mark.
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
	if err := overwrite(highWater, 0, binary.NativeEndian.AppendUint64(binary.NativeEndian.AppendUint64(nil, ahead), ^ahead)); err != nil {
		t.Fatal(err)
	}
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
	last := uint64(0)
	for range 3 {
		p := provider(t, dir, nil)
		p.store.Boot = 0
		mark := last
		last = nextToken(t, p.NewLock("a"), last)
		if last <= mark+lockfile.FirstBatch/2 && mark != 0 {
			t.Errorf("token %d follows token %d although the machine may have been booted", last, mark)
		}
		if token := nextToken(t, p.NewLock("a"), last); token != last+1 {
			t.Errorf("token %d follows token %d of one process", token, last)
		} else {
			last = token
		}
	}
}

// The high-water file allocates no token twice, and none below the clock.
func TestHighWaterMark(t *testing.T) {
	p := provider(t, t.TempDir(), nil)
	var last uint64
	for _, floor := range []uint64{0, 0, lockdir.Clock() + 1_000_000, 0} {
		before := lockdir.Clock()
		err := p.store.HighWaterMark.Do(t.Context(), func() error {
			base, err := p.store.HighWaterMark.Allocate(floor, 10)
			if base < last || base < floor || base < before {
				t.Errorf("allocated from %d, after %d, for a floor of %d", base, last, floor)
			}
			last = base + 10
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	err := p.store.HighWaterMark.Do(t.Context(), func() error {
		_, err := p.store.HighWaterMark.Allocate(lockdir.MaxToken-5, 10)
		return err
	})
	if !errors.Is(err, core.ErrUnavailable) {
		t.Errorf("tokens beyond the last one: %v", err)
	}
}
