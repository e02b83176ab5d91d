package file

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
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

// An inspector reads holders and waiters from the files of the provider's directory.
type inspector struct{ *lockfile.Store }

// inspect returns the objects of that name that are in use. It does not list the directory.
func (i inspector) inspect(ctx context.Context, name string) (all []core.Status, err error) {
	i.Dir.Refresh()
	for _, kind := range []core.Kind{core.KindLock, core.KindRWLock, core.KindSemaphore} {
		if err := i.Engine.Usable(ctx); err != nil {
			return nil, err
		}
		o := lockdir.NewObject(kind, name)
		main, err := i.read(o.Main)
		if err != nil {
			return nil, err
		}
		all, err = i.appendStatus(all, o, main, i.permitFiles(o, main))
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// list returns the objects that are in use, and whose names begin with prefix.
func (i inspector) list(ctx context.Context, prefix string) (all []core.Status, err error) {
	files, permits, err := i.readDir(ctx)
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		if err := i.Engine.Usable(ctx); err != nil {
			return nil, err
		}
		if lockdir.KindOf(file) == "" {
			continue // Not the main file of an object.
		}
		main, err := i.read(file)
		if err != nil {
			continue // An unreadable file, such as another user's, must not fail the whole list.
		}
		o, listed := listedObject(file, main, prefix)
		if !listed {
			continue
		}
		if _, found := slices.BinarySearch(files, o.Gate); !found {
			// Without a gate file nobody waits. Equal names tell appendStatus not to look for that file.
			o.Gate = o.Main
		}
		all, err = i.appendStatus(all, o, main, permits[file])
		if err != nil {
			return nil, err
		}
	}
	slices.SortFunc(all, driver.CompareStatus)
	return all, nil
}

// listedObject returns the object of a main file, and whether a list for prefix has it. A file without tokens
// has no name yet.
func listedObject(file string, main fileState, prefix string) (_ lockdir.Object, listed bool) {
	if main.anonymous && main.name == "" {
		o, ok := lockdir.Guess(file)
		return o, ok && lockdir.MayHavePrefix(file, prefix)
	}
	o := lockdir.NewObject(lockdir.KindOf(file), main.name)
	return o, o.Main == file && strings.HasPrefix(o.Name, prefix) && !driver.IsInternalName(o.Name)
}

// readDir returns the sorted names of all files, and those of the permits by their main file.
// A missing directory is empty.
func (i inspector) readDir(ctx context.Context) (files []string, permits map[string][]string, err error) {
	i.Dir.Refresh()
	dir, err := os.Open(i.Dir.Path)
	if err == nil {
		files, err = dir.Readdirnames(0) // The directory may be large, and os.ReadDir takes twice the memory.
		dir.Close()
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, err
	}
	slices.Sort(files)
	permits = make(map[string][]string)
	for _, file := range files {
		if main, ok := lockdir.SemaphoreOf(file); ok {
			permits[main] = append(permits[main], file)
		}
	}
	return files, permits, i.Engine.Usable(ctx)
}

// appendStatus appends the status of an object if it is in use, from its main file, its permits
// and its gate.
func (i inspector) appendStatus(all []core.Status, o lockdir.Object, main fileState, permits []string) (_ []core.Status, err error) {
	st := core.Status{Name: o.Name, Kind: o.Kind, Holders: main.holders}
	st.Waiters, err = i.waiters(o, main)
	if err != nil {
		return nil, err
	}
	awaited := len(st.Waiters) > 0
	if o.Kind == core.KindSemaphore {
		st.Limit = main.limit
		st.Holders, err = i.permitHolders(permits, awaited)
	} else if awaited && len(st.Holders) == 0 {
		st.Holders, err = i.holdersWithoutEntry(o.Main)
	}
	if err != nil {
		return nil, err
	}
	if len(st.Holders)+len(st.Waiters) > 0 {
		all = append(all, st)
	}
	return all, nil
}

// entryDelay is for how long a file must stay locked without an entry to have an unknown holder. Every holder is
// in that state for some microseconds, just after it has locked the file and just before it unlocks it.
const entryDelay = 20 * time.Millisecond

// holdersWithoutEntry returns one unknown holder if a file stays locked although it names no holder. The cause is
// flock(1), or a process that is paused between its lock and its entry. If a holder writes its entry meanwhile, that
// holder is returned.
//
// The test locks the file for a moment, which can make a try fail. So call it only for an object that has a
// waiter. Tries yield to that waiter anyway, unless it has stalled or has a smaller limit.
func (i inspector) holdersWithoutEntry(file string) ([]core.Holder, error) {
	before, locked, err := i.probe(file)
	if !locked || len(before.holders) > 0 {
		return before.holders, err
	}
	time.Sleep(entryDelay)
	after, locked, err := i.probe(file)
	sameHolder := locked && after.lastEntry == before.lastEntry
	if !sameHolder || len(after.holders) > 0 {
		return after.holders, err
	}
	return make([]core.Holder, 1), nil
}

// probe reports whether a file is locked, and then also returns its contents. locked is false after an error.
func (i inspector) probe(file string) (s fileState, locked bool, err error) {
	f, err := flock.OpenExisting(i.Dir.Join(file))
	if err != nil {
		return s, false, ignoreMissing(err)
	}
	defer f.Close()
	locked, err = i.Dir.IsLocked(f)
	if !locked {
		return s, false, err
	}
	s, err = i.read(file)
	return s, err == nil, err
}

// permitHolders returns the holders of a semaphore's permit files, ordered by token. awaited says that the
// semaphore has a waiter.
func (i inspector) permitHolders(files []string, awaited bool) (holders []core.Holder, err error) {
	for _, file := range files {
		permit, err := i.read(file)
		if err == nil && awaited && len(permit.holders) == 0 {
			permit.holders, err = i.holdersWithoutEntry(file)
		}
		if err != nil {
			return nil, err
		}
		holders = append(holders, permit.holders...)
	}
	slices.SortFunc(holders, func(a, b core.Holder) int { return cmp.Compare(a.Token, b.Token) })
	return holders, nil
}

// waiters returns the next waiter of an object, if it has one. That waiter holds the lock of the object's gate
// file, without a token.
func (i inspector) waiters(o lockdir.Object, main fileState) (waiters []core.Waiter, err error) {
	var gate fileState
	if o.Kind == core.KindSemaphore { // Its main file is also its gate.
		gate = main
	} else if o.Gate != o.Main { // Equal names mean that there is no gate file to read.
		gate, err = i.read(o.Gate)
		if err != nil {
			return nil, err
		}
	}
	for _, w := range gate.holders {
		if w.Token == 0 { // An entry with a token belongs to a holder, not a waiter.
			waiters = append(waiters, core.Waiter{Owner: w.Owner, Shared: w.Shared, Since: w.Since})
		}
	}
	return waiters, nil
}

// permitFiles returns the existing files of a semaphore's permits, without listing the directory. They are
// numbered from 0 and created in that order, on first use, but GC may have left gaps. Their count in the main
// file is too low if that file was replaced, or if the first release of this library uses it. So the search
// continues past that count, until maxGap files in a row are missing.
func (i inspector) permitFiles(o lockdir.Object, main fileState) (files []string) {
	if o.Kind != core.KindSemaphore {
		return nil
	}
	const maxGap = 256
	gap := 0
	for n := 0; n < main.permits || gap < maxGap; n++ {
		if i.Dir.Missing(o.Permit(n)) {
			gap++
			continue
		}
		files = append(files, o.Permit(n))
		gap = 0
	}
	return files
}

// A fileState is the contents of one lock file.
type fileState struct {
	name    string // of the object, if this is its main file
	holders []core.Holder
	limit   int // of the semaphore's last user
	permits int // how many were ever held at a time

	lastEntry uint64 // when the latest entry was written, in Unix ns, even if its hold has ended

	anonymous bool // the file is held on SMB, where nobody can read a writer's entry, and a reader cannot write one
}

// maxPermits bounds how many permits a damaged file can make an inspector search for.
const maxPermits = 1 << 20

// read returns the name and the current holders of a lock file. A missing file has none. The file is opened
// anew, because only a lock through another open shows whether this process has the file locked.
func (i inspector) read(file string) (fileState, error) {
	f, err := flock.OpenExisting(i.Dir.Join(file))
	if err != nil {
		return fileState{}, ignoreMissing(err)
	}
	defer f.Close()
	s, err := i.readContents(f)
	if i.Dir.IsConflict(err) { // On SMB, an exclusive holder keeps others from reading who it is.
		return fileState{holders: make([]core.Holder, 1), anonymous: true}, nil
	}
	if err != nil {
		return fileState{}, err
	}
	// On SMB, a reader cannot record itself in the file. Assume one, and let the test of the lock decide.
	if len(s.holders) == 0 && f.Remote() == "SMB" && lockdir.KindOf(file) == core.KindRWLock {
		s.holders = []core.Holder{{Shared: true}}
		s.anonymous = true
	}
	if len(s.holders) == 0 {
		return s, nil
	}
	locked, err := i.Dir.IsLocked(f)
	if !locked { // A holder that crashes leaves its entry behind.
		s.holders = nil
	}
	return s, err
}

// readContents decodes a lock file: its first page, and the object's name that follows. It omits holders that
// are known to be dead.
func (i inspector) readContents(f *flock.File) (s fileState, err error) {
	const shortName = 128 // Most names are no longer, and need no second read.
	b, n, err := f.ReadStart(page.Size + shortName)
	if err != nil {
		return s, err
	}
	word := page.Words(b)
	nameLen := word(lockfile.AtNameLen)
	nameContinues := n == len(b) && nameLen > shortName
	if nameContinues && nameLen <= driver.MaxName { // A greater length is damage.
		b, n, err = f.ReadStart(page.Size + int(nameLen))
		if err != nil {
			return s, err
		}
	}
	hasWholeName := n >= page.Size && nameLen <= uint64(n-page.Size)
	if hasWholeName {
		s.name = string(b[page.Size:][:nameLen])
	}
	s.limit = int(word(lockfile.AtLimit))
	s.permits = int(min(word(lockfile.AtPermits), maxPermits))
	for entry := range lockfile.MaxEntries {
		s.lastEntry = max(s.lastEntry, word(lockfile.EntryAt(entry)+lockfile.EntrySince))
		if h, ok := lockfile.ReadEntry(b, entry); ok && !i.Machine.Dead(b, entry) {
			s.holders = append(s.holders, h)
		}
	}
	return s, nil
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
