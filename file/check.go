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
	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/lockfile"
	"github.com/distlock/distlock-go/file/internal/page"
)

// A healthCheck finds out whether the provider's directory can be used, and how well.
type healthCheck struct {
	*lockfile.Store
	polling bool // Options.Polling
	report  *core.Report
}

func (c healthCheck) run(ctx context.Context) error {
	if err := c.Engine.Usable(ctx); err != nil {
		return err
	}
	c.Dir.Invalidate()
	f, err := c.Dir.Open("check-" + rand.Text()[:8])
	if err != nil {
		return err
	}
	defer os.Remove(f.Path())
	defer f.Close()
	mapped, err := c.checkLock(f)
	if err == nil { // An exhausted high-water file would stop every new lock.
		err = c.HighWaterMark.Do(ctx, func() error {
			_, err := c.HighWaterMark.Allocate(0, 1)
			return err
		})
	}
	if err == nil {
		err = c.checkFiles(ctx)
	}
	if err != nil {
		return err
	}
	c.checkLocation()
	if lease := f.Lease(); lease > 0 {
		c.report.Facts["lease"] = lease.String()
	} else if f.OnNFS() && !c.Dir.SingleHost && c.Dir.LocalLocks() == nil {
		c.report.Advice = append(c.report.Advice, "NFSv3 can forget a lock when its server restarts, which gives two holders; prefer NFSv4")
	}
	if why := c.checkEvents(f, mapped); why != "" {
		c.report.Facts["waiters"] = "poll"
		c.report.Warnf("waiters poll: %s", why)
	}
	return nil
}

// checkLock checks that two opens of f exclude each other, and reports whether f can be mapped.
func (c healthCheck) checkLock(f *flock.File) (mapped bool, err error) {
	other, err := flock.OpenExisting(f.Path())
	if err != nil {
		return false, err
	}
	defer other.Close()
	for _, step := range []struct {
		file         *flock.File
		shared, want bool
	}{{f, false, true}, {other, false, false}, {other, true, false}} {
		got, err := c.Dir.TryLock(step.file, step.shared)
		if err != nil {
			return false, err
		}
		if got != step.want {
			return false, &fs.PathError{Op: "lock", Path: f.Path(), Err: fmt.Errorf(
				"%w: two opens of one file do not exclude each other", errors.ErrUnsupported)}
		}
	}
	p, err := page.Map(f)
	if err != nil {
		return false, err
	}
	return p.Mapped(), errors.Join(p.Do(func() { p.Store(lockfile.AtCounter, 1) }), p.Close(), f.Unlock())
}

// checkFiles searches for files of other users that this process cannot use. The first thousand
// are enough, because processes that share a directory use it in the same way.
func (c healthCheck) checkFiles(ctx context.Context) error {
	dir, err := os.Open(c.Dir.Path)
	if err != nil {
		return err
	}
	defer dir.Close()
	files, err := dir.Readdirnames(1000)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	own := lockdir.OwnFiles()
	for _, file := range files {
		if !own.MatchString(file) && file != lockdir.HighWaterFile {
			continue
		}
		f, err := c.Dir.OpenExisting(file)
		if err == nil {
			if lockdir.KindOf(file) != "" {
				err = lockfile.CheckFormat(c.Dir, f)
			}
			err = errors.Join(err, f.Close(), c.Engine.Usable(ctx))
		}
		if ignoreMissing(err) != nil {
			return err
		}
	}
	return nil
}

// checkLocation reports the risks of the place where the directory is.
func (c healthCheck) checkLocation() {
	dir := c.Dir.Path
	if risk := c.Dir.ParentRisk(); risk != "" {
		c.report.Warnf("others could end the holds in %s: %s", dir, risk)
	}
	if c.Dir.MandatoryLocks() {
		c.report.Warnf(lockdir.SMBWarning)
	}
	kind, _ := c.Dir.Mount(dir)
	switch local := c.Dir.LocalLocks(); {
	case c.Dir.SingleHost:
	case local != nil:
		c.report.Warnf("%v", local)
	case host.IsFUSE(kind):
		c.report.Warnf(
			"locks in %s may exclude nobody on other machines: whether a file system of type %s passes locks on is up to its program, "+
				"and most do not (%s)", dir, kind, lockdir.SingleHostRemedy)
	}
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		dir = resolved
	}
	for _, tmp := range []string{"/tmp", "/var/tmp"} {
		if strings.HasPrefix(dir+"/", tmp+"/") {
			c.report.Facts["cleaner"] = "old files in " + tmp + " may be removed by the system; the file of a held lock is touched daily, but a value may be lost"
		}
	}
}

// checkEvents tries to watch f. It returns why waiters poll if that is worth a warning, and
// otherwise reports how they are woken.
func (c healthCheck) checkEvents(f *flock.File, mapped bool) (why string) {
	if remote := c.Dir.Remote(); remote != "" {
		c.report.Facts["file system"] = remote
		c.report.Facts["waiters"] = "poll"
		return ""
	}
	if c.polling {
		return core.Option("Polling").String() + " is set"
	}
	w, err := fswatch.New()
	if errors.Is(err, errors.ErrUnsupported) {
		c.report.Facts["waiters"] = "poll, as always on this system"
		return ""
	}
	if err != nil {
		return fmt.Sprintf("%v (raise fs.inotify.max_user_instances by sysctl)", err)
	}
	defer w.Close()
	if !mapped {
		return "the file system of the directory does not map files into memory (use another directory)"
	}
	watch, err := w.Add(f.FD(), f.Path(), func(fswatch.Event) {})
	if err != nil {
		return fmt.Sprintf("%v (raise fs.inotify.max_user_watches by sysctl)", err)
	}
	watch.Remove()
	c.report.Facts["waiters"] = "are woken by the system"
	return ""
}
