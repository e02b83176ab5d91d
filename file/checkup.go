package file

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file/internal/flock"
	"github.com/distlock/distlock-go/file/internal/fswatch"
	"github.com/distlock/distlock-go/file/internal/host"
	"github.com/distlock/distlock-go/file/internal/page"
)

// A checkup finds out whether the provider's directory can be used, and how well.
type checkup struct {
	inspector
	report *core.Report
}

func (c checkup) run(ctx context.Context) error {
	if err := c.p.usable(ctx); err != nil {
		return err
	}
	mapped, err := c.checkLock()
	if err == nil { // A ledger at its end would stop every new lock.
		err = c.p.ledger.locked(ctx, func(l *ledgerLock) error {
			_, err := l.allot(0, 1)
			return err
		})
	}
	if err == nil {
		err = c.checkFiles(ctx)
	}
	if err == nil {
		c.checkPlace()
		err = c.checkEvents(mapped)
	}
	return err
}

// checkPlace tells what is known of the place of the directory.
func (c checkup) checkPlace() {
	dir := c.p.folder.path
	if kind, _ := c.p.folder.mount(dir); host.IsFUSE(kind) && !c.p.opts.SingleHost {
		c.report.Warnings = append(c.report.Warnings, fmt.Sprintf(
			"locks in %s may exclude nobody on other machines: whether a file system of type %s passes locks on is up to its program, "+
				"and most do not (%s)", dir, kind, singleHost))
	}
	if followed, err := filepath.EvalSymlinks(dir); err == nil {
		dir = followed
	}
	for _, tmp := range []string{"/tmp", "/var/tmp"} {
		if strings.HasPrefix(dir, tmp+"/") || dir == tmp {
			c.report.Facts["cleaner"] = "old files in " + tmp + " may be removed by the system; a lock that is held is kept young, a word may be lost"
		}
	}
}

// checkLock tries a lock on a file of its own, and reports whether its page was mapped.
func (c checkup) checkLock() (mapped bool, err error) {
	c.p.folder.missing()
	name := "check-" + rand.Text()[:8]
	first, err := c.p.openFile(name)
	if err != nil {
		return false, err
	}
	defer os.Remove(first.Path())
	defer first.Close()
	second, err := flock.OpenExisting(first.Path())
	if err != nil {
		return false, err
	}
	defer second.Close()
	for _, step := range []struct {
		file   *flock.File
		shared bool
		want   bool
	}{{first, false, true}, {second, false, false}, {second, true, false}} {
		got, err := c.p.folder.tryLock(step.file, step.shared)
		if err != nil {
			return false, err
		}
		if got != step.want {
			return false, &fs.PathError{Op: "lock", Path: first.Path(), Err: fmt.Errorf(
				"%w: two opens of one file do not exclude each other", errors.ErrUnsupported)}
		}
	}
	mem, err := page.Map(first)
	if err != nil {
		return false, err
	}
	if err := errors.Join(mem.Do(func() { mem.Store(atNext, 1) }), mem.Close(), first.Unlock()); err != nil {
		return false, err
	}
	return mem.Mapped(), nil
}

// checkFiles looks for files of others that this process cannot use. The first thousand
// will do, because those who share a directory use it in the same way.
func (c checkup) checkFiles(ctx context.Context) error {
	dir, err := os.Open(c.p.folder.path)
	if err != nil {
		return err
	}
	defer dir.Close()
	files, err := dir.ReadDir(1000)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	valid := ours()
	for _, file := range files {
		if !valid.MatchString(file.Name()) && file.Name() != ledgerName {
			continue
		}
		f, err := c.p.openExisting(file.Name())
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		if kindOf(file.Name()) != "" {
			err = recognize(f)
		}
		if err := errors.Join(err, f.Close(), c.p.usable(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// checkEvents tells whether waiters poll, and why.
func (c checkup) checkEvents(mapped bool) error {
	r := c.report
	r.Facts["waiters"] = "poll"
	poll := func(format string, args ...any) error {
		r.Warnings = append(r.Warnings, "waiters poll: "+fmt.Sprintf(format, args...))
		return nil
	}
	if c.p.opts.Polling {
		return poll("Options.Polling is set")
	}
	if remote, err := c.p.folder.use(); err == nil && remote != "" {
		return poll("the directory is on a file system of type %s, which does not tell of what other machines do (use a local disk if all processes run on one)", remote)
	}
	w, err := fswatch.New()
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		r.Facts["waiters"] = "poll, as always on this system"
		return nil
	case err != nil:
		return poll("%v (raise fs.inotify.max_user_instances by sysctl)", err)
	}
	defer w.Close()
	if !mapped {
		return poll("the file system of the directory does not map files into memory (use another directory)")
	}
	first, err := c.p.openFile(ledgerName)
	if err != nil {
		return err
	}
	defer first.Close()
	watch, err := w.Add(first.FD(), first.Path(), func(fswatch.Event) {})
	if err != nil {
		return poll("%v (raise fs.inotify.max_user_watches by sysctl)", err)
	}
	watch.Remove()
	r.Facts["waiters"] = "are woken by the system"
	return nil
}
