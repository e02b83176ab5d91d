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

// run tries out the directory with a temporary lock file, and fills in the report.
func (c healthCheck) run(ctx context.Context) error {
	if err := c.Engine.Usable(ctx); err != nil {
		return err
	}
	c.Dir.Invalidate() // Open must check the directory again, even if it has passed before.
	f, err := c.Dir.Open("check-" + rand.Text()[:8])
	if err != nil {
		return err
	}
	defer os.Remove(f.Path())
	defer f.Close()
	mapped, err := c.checkLock(f)
	if err != nil {
		return err
	}
	if err := c.checkTokens(ctx); err != nil {
		return err
	}
	if err := c.checkFiles(ctx); err != nil {
		return err
	}
	c.checkLocation()
	c.checkLease(f)
	if why := c.checkEvents(f, mapped); why != "" {
		c.report.Facts["waiters"] = "poll"
		c.report.Warnf("waiters poll: %s", why)
	}
	return nil
}

// checkTokens allocates a token, because an exhausted high-water file would stop every new lock.
func (c healthCheck) checkTokens(ctx context.Context) error {
	return c.HighWaterMark.Do(ctx, func() error {
		_, _, err := c.HighWaterMark.Allocate(0, 1)
		return err
	})
}

// checkLease reports the lease of an NFSv4 server, and advises against NFSv3 for locks between machines.
func (c healthCheck) checkLease(f *flock.File) {
	if lease := f.Lease(); lease > 0 {
		c.report.Facts["lease"] = lease.String()
	} else if f.OnNFS() && !c.Dir.SingleHost && c.Dir.LocalLocks() == nil {
		c.report.Advice = append(c.report.Advice, "NFSv3 can forget a lock when its server restarts, which gives two holders; prefer NFSv4")
	}
}

// checkLock checks that two opens of f exclude each other, and reports whether f can be mapped.
func (c healthCheck) checkLock(f *flock.File) (mapped bool, err error) {
	other, err := flock.OpenExisting(f.Path())
	if err != nil {
		return false, err
	}
	defer other.Close()
	steps := []struct {
		file   *flock.File
		shared bool
		want   bool
	}{
		{file: f, shared: false, want: true},
		{file: other, shared: false, want: false},
		{file: other, shared: true, want: false},
	}
	for _, step := range steps {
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
	writeErr := p.Do(func() { p.Store(lockfile.AtCounter, 1) }) // Any write shows that the page is usable.
	return p.Mapped(), errors.Join(writeErr, p.Close(), f.Unlock())
}

// checkFiles returns an error if the directory has a file of this library that this process cannot use, such as
// one that another user has created. A sample of the directory is enough, because processes that share it use it
// in the same way.
func (c healthCheck) checkFiles(ctx context.Context) error {
	dir, err := os.Open(c.Dir.Path)
	if err != nil {
		return err
	}
	defer dir.Close()
	const sampleSize = 1000
	files, err := dir.Readdirnames(sampleSize)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	libraryNames := lockdir.OwnFiles()
	for _, file := range files {
		if !libraryNames.MatchString(file) && file != lockdir.HighWaterFile {
			continue
		}
		if err := c.checkFile(ctx, file); ignoreMissing(err) != nil {
			return err
		}
	}
	return nil
}

// checkFile checks that a file can be opened and, if it is an object's main file, that it is a lock file.
func (c healthCheck) checkFile(ctx context.Context, file string) error {
	f, err := c.Dir.OpenExisting(file)
	if err != nil {
		return err
	}
	if lockdir.KindOf(file) != "" {
		err = lockfile.CheckFormat(c.Dir, f)
	}
	return errors.Join(err, f.Close(), c.Engine.Usable(ctx))
}

// checkLocation reports the risks of the place where the directory is.
func (c healthCheck) checkLocation() {
	dir := c.Dir.Path
	switch risk, onVolume := c.Dir.ParentRisk(); {
	case onVolume:
		c.report.Advice = append(c.report.Advice, fmt.Sprintf("on a volume with fsGroup all is well, and mode=0660 says so; "+
			"if the group has other users, they could end the holds in %s: %s", dir, risk))
	case risk != "":
		c.report.Warnf("others could end the holds in %s: %s", dir, risk)
	}
	if c.Dir.MandatoryLocks() {
		c.report.Warnf(lockdir.SMBWarning)
	}
	c.checkMount()
	c.checkCleaner()
}

// checkMount warns of a file system whose locks may not reach other machines.
func (c healthCheck) checkMount() {
	if c.Dir.SingleHost {
		return
	}
	dir := c.Dir.Path
	kind, _ := c.Dir.Mount(dir)
	local := c.Dir.LocalLocks()
	switch {
	case local != nil:
		c.report.Warnf("%v", local)
	case host.IsFUSE(kind):
		c.report.Warnf(
			"locks in %s may exclude nobody on other machines: whether a file system of type %s passes locks on is up to its program, "+
				"and most do not (%s)", dir, kind, lockdir.SingleHostRemedy)
	}
}

// checkCleaner reports if the directory is in a place from which the system removes old files.
func (c healthCheck) checkCleaner() {
	dir := c.Dir.Path
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		dir = resolved
	}
	for _, tmp := range []string{"/tmp", "/var/tmp"} {
		if strings.HasPrefix(dir+"/", tmp+"/") {
			c.report.Facts["cleaner"] = "old files in " + tmp + " may be removed by the system; the file of a held lock is touched daily, but a value may be lost"
		}
	}
}

// checkEvents finds out whether the system can wake waiters, by trying to watch f. If it can, or if polling is
// normal here, checkEvents puts that in the report and returns "". Otherwise it returns why waiters must poll,
// for a warning.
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
