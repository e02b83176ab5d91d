package file

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"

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
		if err == nil {
			all, err = i.appendStatus(all, o, main, i.permitFiles(o, main))
		}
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
			continue
		}
		main, err := i.read(file)
		if err != nil {
			continue // It belongs to another user.
		}
		o, listed := listedObject(file, main, prefix)
		if !listed {
			continue
		}
		if _, found := slices.BinarySearch(files, o.Gate); !found {
			o.Gate = o.Main // Nobody has ever waited.
		}
		if all, err = i.appendStatus(all, o, main, permits[file]); err != nil {
			return nil, err
		}
	}
	slices.SortFunc(all, driver.CompareStatus)
	return all, nil
}

// listedObject returns the object of a main file, and whether a list for prefix has it. A file without tokens has no name yet.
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
		files, err = dir.Readdirnames(0) // os.ReadDir takes twice the memory, and each job has over 40 files.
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
	if o.Kind == core.KindSemaphore {
		st.Holders, st.Limit = nil, main.limit
		for _, file := range permits {
			permit, err := i.read(file)
			if err != nil {
				return nil, err
			}
			st.Holders = append(st.Holders, permit.holders...)
		}
		slices.SortFunc(st.Holders, func(a, b core.Holder) int { return cmp.Compare(a.Token, b.Token) })
	}
	var gate fileState
	if o.Kind == core.KindSemaphore {
		gate = main
	} else if o.Gate != o.Main {
		if gate, err = i.read(o.Gate); err != nil {
			return nil, err
		}
	}
	for _, w := range gate.holders {
		if w.Token == 0 {
			st.Waiters = append(st.Waiters, core.Waiter{Owner: w.Owner, Shared: w.Shared, Since: w.Since})
		}
	}
	if len(st.Holders)+len(st.Waiters) > 0 {
		all = append(all, st)
	}
	return all, nil
}

// permitFiles returns the files of a semaphore's permits. They are numbered from 0 and created
// in that order, on first use; GC may have removed some since. Their number is unknown if the
// main file was replaced, or for processes of the first release. So the search continues until
// maxGap files in a row are missing.
func (i inspector) permitFiles(o lockdir.Object, main fileState) (files []string) {
	const maxGap = 256
	for n, gap := 0, 0; o.Kind == core.KindSemaphore && (n < main.permits || gap < maxGap); n++ {
		if gap++; !i.Dir.Missing(o.Permit(n)) {
			files, gap = append(files, o.Permit(n)), 0
		}
	}
	return files
}

// A fileState is the contents of one lock file.
type fileState struct {
	name    string // of the object, if this is its main file
	holders []core.Holder
	limit   int
	permits int // how many were ever held at a time

	anonymous bool // the file is held on SMB, where nobody can read a writer's entry, and a reader cannot write one
}

// maxPermits bounds how many permits a damaged file can make an inspector search for.
const maxPermits = 1 << 20

// read reads one file. It opens the file again, because only a lock through another open shows
// whether this process has the file locked.
func (i inspector) read(file string) (s fileState, err error) {
	f, err := flock.OpenExisting(i.Dir.Join(file))
	if err != nil {
		return s, ignoreMissing(err)
	}
	defer f.Close()
	b, n, err := f.ReadStart(page.Size + 128) // Most names are short.
	word := page.Words(b)
	nameLen := word(lockfile.AtNameLen)
	if err == nil && n == len(b) && nameLen > 128 && nameLen <= driver.MaxName {
		b, n, err = f.ReadStart(page.Size + int(nameLen))
	}
	if i.Dir.IsConflict(err) {
		return fileState{holders: make([]core.Holder, 1), anonymous: true}, nil
	}
	if err != nil {
		return s, err
	}
	if n >= page.Size && nameLen <= uint64(n-page.Size) {
		s.name = string(b[page.Size:][:nameLen])
	}
	s.limit, s.permits = int(word(lockfile.AtLimit)), int(min(word(lockfile.AtPermits), maxPermits))
	for e := range lockfile.MaxEntries {
		if h, ok := lockfile.ReadEntry(b, e); ok && !i.Machine.Dead(b, e) {
			s.holders = append(s.holders, h)
		}
	}
	if len(s.holders) == 0 && f.Remote() == "SMB" && lockdir.KindOf(file) == core.KindRWLock {
		s.holders = []core.Holder{{Shared: true}}
		s.anonymous = true
	}
	if len(s.holders) == 0 {
		return s, nil
	}
	locked, err := i.Dir.IsLocked(f)
	if !locked {
		s.holders = nil
	}
	return s, err
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
