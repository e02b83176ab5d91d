package file

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/file/internal/flock"
	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/lockfile"
	"github.com/distlock/distlock-go/file/internal/page"
)

// A remover removes lock files, for breaks and for GC.
type remover struct{ inspector }

// removeEach calls remove for each file, and returns the sum of the results. It locks the
// high-water file for each call, so that no other file can replace one between its check and its removal.
func (r remover) removeEach(ctx context.Context, files []string, remove func(file string) (int, error)) (sum int, err error) {
	for _, file := range files {
		if err := r.Engine.Usable(ctx); err != nil {
			return sum, err
		}
		err := r.HighWaterMark.Do(ctx, func() error {
			n, err := remove(file)
			sum += n
			return err
		})
		if err != nil {
			return sum, err
		}
	}
	return sum, nil
}

// breakAll removes the held files of an object, and returns the number of their holders. The
// gate of a semaphore goes first, and is not counted: a process that is collecting permits must
// not get those that are freed here.
func (r remover) breakAll(ctx context.Context, o lockdir.Object) (int, error) {
	if o.Kind == core.KindSemaphore {
		if _, err := r.breakAll(ctx, lockdir.NewObject(lockdir.KindGate, o.Name)); err != nil {
			return 0, err
		}
	}
	return r.breakEach(ctx, o, r.breakFile)
}

// breakEach is removeEach for the files that the holders of an object lock.
func (r remover) breakEach(ctx context.Context, o lockdir.Object, remove func(file string) (int, error)) (int, error) {
	if o.Kind != core.KindSemaphore {
		return r.removeEach(ctx, []string{o.Main}, remove)
	}
	r.Dir.Refresh()
	main, err := r.read(o.Main)
	if err != nil {
		return 0, err
	}
	return r.removeEach(ctx, r.permitFiles(o, main), remove)
}

// breakShown removes a locked file if all its holders are in shown, the holders that the caller has seen and
// wants to end. It returns their number.
//
// The break flag is set from before the holders are read until the file is removed or spared. A
// new holder writes its entry first, and then reads the flag. So either it is seen here, and
// keeps its hold; or it sees the flag, and waits until the break is over.
func (r remover) breakShown(file string, shown []core.Holder) (int, error) {
	f, err := r.Dir.OpenExisting(file)
	if err != nil {
		return 0, ignoreMissing(err)
	}
	defer f.Close()
	p, err := lockfile.MapPage(r.Dir, f)
	if err != nil {
		return 0, err
	}
	defer p.Close()
	if p.Mapped() { // Otherwise nobody reads the flag.
		if p.Do(func() { p.Store(lockfile.AtBreak, 1) }) != nil {
			return 0, nil // The page is gone, and with it the holders that were shown.
		}
		defer func() { _ = p.Do(func() { p.Store(lockfile.AtBreak, 0) }) }()
	}
	state, err := r.read(file)
	if err != nil {
		return 0, err
	}
	if !allShown(state.holders, shown) {
		return 0, nil
	}
	return r.breakFile(file)
}

// allShown reports whether a file has holders, and it is certain that all of them are among those shown.
func allShown(holders, shown []core.Holder) bool {
	mayHaveMore := len(holders) == lockfile.MaxEntries-1 // Further readers would have found no free entry.
	if len(holders) == 0 || mayHaveMore {
		return false
	}
	return !slices.ContainsFunc(holders, func(h core.Holder) bool { return !driver.Shown(shown, h.ID) })
}

// breakFile removes a file if it is locked, and returns the number of its holders.
func (r remover) breakFile(file string) (int, error) {
	state, err := r.read(file)
	if err != nil {
		return 0, err
	}
	f, err := flock.OpenExisting(r.Dir.Join(file))
	if err != nil {
		return 0, ignoreMissing(err)
	}
	defer f.Close()
	if locked, err := r.Dir.IsLocked(f); !locked {
		return 0, err
	}
	if r.Dir.MandatoryLocks() {
		err = flock.ErrInUse // An SMB server would confirm the removal, and keep the file until its holder closes it.
	} else {
		err = f.Remove()
	}
	switch {
	case errors.Is(err, flock.ErrInUse):
		return 0, fmt.Errorf("%w: %w: %w (an open file cannot be removed on this system; end the process that holds the lock)",
			core.ErrUnavailable, errors.ErrUnsupported, err)
	case err != nil:
		return 0, err
	}
	return max(len(state.holders), 1), nil // A holder such as flock(1) writes no entry.
}

// collect removes the files that nobody uses or has used since, and returns how many.
//
// The main file of a semaphore has its name and limit, and is not locked by the holders of
// permits. So it is removed in a second pass, and only if no permits are left.
func (r remover) collect(ctx context.Context, since time.Time) (removed int, err error) {
	r.Files.CloseIdle() // On Windows, open files cannot be removed.
	libraryNames := lockdir.OwnFiles()
	for _, semaphorePass := range []bool{false, true} {
		files, permits, err := r.readDir(ctx)
		if err != nil {
			return removed, err
		}
		files = slices.DeleteFunc(files, func(file string) bool {
			inThisPass := strings.HasSuffix(file, lockdir.SemSuffix) == semaphorePass
			hasPermits := permits[file] != nil
			return !inThisPass || hasPermits || !libraryNames.MatchString(file)
		})
		n, err := r.removeEach(ctx, files, func(file string) (int, error) { return r.collectFile(file, since), nil })
		removed += n
		if err != nil {
			return removed, err
		}
	}
	return removed, nil
}

// collectFile removes a file that is unlocked and was last used before since. It returns 1 if it did, and
// otherwise 0, also after an error.
func (r remover) collectFile(file string, since time.Time) int {
	f, err := flock.OpenExisting(r.Dir.Join(file))
	if err != nil {
		return 0
	}
	defer f.Close()
	// Check the age before locking: even a brief lock on a file in use could make an acquire fail.
	if !lastUse(f).Before(since) {
		return 0
	}
	const shared = false
	if free, _ := r.Dir.TryLock(f, shared); !free {
		return 0
	}
	defer f.Notify() // A waiter may have found the file locked by GC.
	if r.isGarbage(f, file, since) && f.Remove() == nil {
		return 1
	}
	_ = f.Unlock()
	return 0
}

// isGarbage reports whether GC may remove a file that it has locked.
func (r remover) isGarbage(f *flock.File, file string, since time.Time) bool {
	if !lastUse(f).Before(since) { // The file was used just before GC locked it.
		return false
	}
	// A value is removed only after its lock's file. A new holder of that lock can read the
	// value only once this file is unlocked.
	main, isValue := strings.CutSuffix(file, lockdir.ValueSuffix)
	if isValue && !r.Dir.Missing(main) {
		return false
	}
	return f.VerifyPath() == nil
}

// valueRetention is how long GC keeps a value after it was written. A value may say that a
// yearly job is done.
const valueRetention = 400 * 24 * time.Hour

// lastUse returns when the file was last locked by a holder, or written to. A value counts as
// in use during its retention, and so does a file that cannot be read.
func lastUse(f *flock.File) time.Time {
	now := time.Now()
	info, err := os.Lstat(f.Path())
	if err != nil {
		return now
	}
	last := info.ModTime()
	if strings.HasSuffix(f.Path(), lockdir.ValueSuffix) {
		// An empty file has no value to retain: a mere reader may have created it.
		if info.Size() > 0 && now.Sub(last) < valueRetention {
			return now
		}
		return last
	}
	b, _, err := f.ReadStart(page.Size)
	if err != nil {
		return now
	}
	// A write through a mapping need not update the modification time, so the times in the entries count too.
	word := page.Words(b)
	for i := range lockfile.MaxEntries {
		since := time.Unix(0, int64(word(lockfile.EntryAt(i)+lockfile.EntrySince)))
		if since.After(last) && since.Before(now) {
			last = since
		}
	}
	return last
}
