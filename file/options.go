package file

import (
	"cmp"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/file/internal/host"
)

// Options change how a provider works. The zero value, and nil, mean the defaults. [New]
// validates them.
type Options struct {
	// Mode is the permissions of new files, whatever the umask. Users who may read a
	// new directory may also search it. Processes of several users can share a
	// directory only if each of them may read and write its files: 0o660 for the
	// users of a group, 0o666 for all users; the sticky bit then keeps them from
	// removing each other's files. Default: 0o600. Mode has no meaning on Windows.
	Mode fs.FileMode

	// Owner identifies this process to others; see [core.Owner]. Default: [core.ThisProcess].
	Owner core.Owner

	// Observer receives the events of the provider. Default: none.
	Observer core.Observer

	// SingleHost says that all processes that use the directory run on one machine.
	// Without it, [Provider.Check] warns on Linux of a network file system that is mounted
	// to keep locks on each machine (nolock, local_lock, nobrl, localflock), and of FUSE:
	// two machines could hold one lock there. With it, a hold on NFSv4 does not end only because the server is silent.
	SingleHost bool

	// Polling makes waiters poll even if the system could notify them. Set it for a
	// file system that several machines mount and that this package does not
	// recognize as such.
	Polling bool

	// PollInterval is the longest pause between two attempts of a waiter that
	// polls. Default: 250 ms on a network file system, 25 ms otherwise.
	PollInterval time.Duration

	// CheckInterval bounds how long a file still counts as the lock after its path
	// has stopped naming it, both for a process that holds it then and for one that
	// locks it afterwards. Where the system reports removals, it does so at once.
	// Then CheckInterval matters only if a directory above, or a symbolic link to
	// one, is renamed. Default: 2 s.
	CheckInterval time.Duration

	// IdleFiles is how many lock files stay open while nobody holds them or waits for
	// them. Locking an open file again takes a quarter of the time. Default: 256, or a
	// sixteenth of the process's limit of open files if that is less.
	IdleFiles int

	// HandoffCount lets a release pass a lock on to the next waiter of the same process,
	// which is faster, but not fair to the waiters of other processes. It does so at most
	// HandoffCount times in a row, and no longer than HandoffFor after the process got the
	// lock. Both must be set. Default: 0, off.
	HandoffCount int
	HandoffFor   time.Duration
}

// withDefaults returns a copy with the defaults filled in, or an error that matches
// core.ErrInvalid.
func (o *Options) withDefaults() (Options, error) {
	c := *cmp.Or(o, new(Options))
	c.Mode = cmp.Or(c.Mode, 0o600)
	c.Owner = cmp.Or(c.Owner, core.ThisProcess())
	c.CheckInterval = cmp.Or(c.CheckInterval, 2*time.Second)
	c.IdleFiles = cmp.Or(c.IdleFiles, defaultIdleFiles())
	switch {
	case c.Mode&^fs.ModePerm != 0:
		return c, errclass.Invalid("%v is %v; it may only have permission bits", core.Option("Mode"), c.Mode)
	case c.Mode&0o600 != 0o600:
		return c, errclass.Invalid("%v is %v; the owner must be able to read and write, as in 0600", core.Option("Mode"), c.Mode)
	case readWriteMismatch(c.Mode):
		return c, errclass.Invalid("%v is %v; whoever may read must be able to write too, and nobody needs to execute", core.Option("Mode"), c.Mode)
	case c.PollInterval < 0:
		return c, errclass.Invalid("%v is %v; it must not be negative", core.Option("PollInterval"), c.PollInterval)
	case c.CheckInterval < 0:
		return c, errclass.Invalid("%v is %v; it must not be negative", core.Option("CheckInterval"), c.CheckInterval)
	case c.HandoffCount > 0 && c.HandoffFor == 0:
		return c, errclass.Invalid("%v needs %v too", core.Option("HandoffCount"), core.Option("HandoffFor"))
	case c.IdleFiles < 0:
		return c, errclass.Invalid("%v is %d; it must not be negative", core.Option("IdleFiles"), c.IdleFiles)
	}
	err := option.Of(&c).Complete()
	return c, err
}

// readWriteMismatch reports whether some users may read but not write, or the reverse. A lock file
// is useless to them, because locking needs both.
func readWriteMismatch(mode fs.FileMode) bool {
	read := (mode & 0o444) >> 2
	write := (mode & 0o222) >> 1
	execute := mode & 0o111
	return read != write || execute != 0
}

// checkDir returns the directory as an absolute path, so that it stays the same
// when the process changes its working directory.
func checkDir(dir string) (string, error) {
	if dir == "" {
		return "", errclass.Invalid("the directory is empty; name one that all the processes use")
	}
	abs, err := filepath.Abs(dir)
	if err != nil {
		return "", errclass.Invalid("the directory %q: %w", dir, err)
	}
	return abs, nil
}

// defaultIdleFiles returns the default of Options.IdleFiles. The program's sockets and files count against the same limit.
func defaultIdleFiles() int { return int(max(1, min(256, host.MaxOpenFiles()/16))) }
