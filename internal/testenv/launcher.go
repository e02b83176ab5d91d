//go:build unix

package testenv

import (
	"context"
	"syscall"
)

// program is what a server runs: one command that stays in the foreground.
type program struct {
	args  func(dir string) []string
	env   map[string]string
	files map[string]string // written to the server's directory before its first start

	// inMemory is for a server that has no setting to turn fsync off. On a disk that compilers are
	// using, one write can take longer than a lease.
	inMemory bool

	// ownSession is for a server whose threads wait by calling sched_yield in a loop. Each call gives every busy process
	// of the session a turn, whatever its nice value, so one request can take seconds. Linux schedules sessions as
	// groups (autogroup), unless a cgroup controls the CPU.
	ownSession bool
}

// launcher starts a program, as often as needed, in the same directory: as a process
// of this machine or in a container.
type launcher interface {
	launch(ctx context.Context) (instance, error)
	log(ctx context.Context) string   // the end of the program's output
	remove(ctx context.Context) error // delete the directory, after the program has ended
}

// instance is one run of a program.
type instance interface {
	done() <-chan struct{} // closed when the program has ended
	signal(syscall.Signal) error
	kill() error   // end all its processes without warning
	pause() error  // freeze all its processes
	resume() error // end a pause
}

// newLauncher returns the launcher for a program at loc.
func newLauncher(loc location, p program) (launcher, error) {
	if loc.dir == "" {
		return &containerLauncher{location: loc, program: p}, nil
	}
	l, err := newProcessLauncher(p, loc)
	if err != nil {
		return nil, err
	}
	return l, nil
}
