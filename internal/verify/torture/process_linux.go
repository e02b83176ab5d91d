package torture

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

// An actorRange is a range of actors and the process that currently has them. A killed process is
// replaced, and its actors stay. Whoever injects a fault into the process holds mu.
type actorRange struct {
	first, actors int

	mu sync.Mutex
	*process
}

// mask returns the range's actors as a bit set.
func (s *actorRange) mask() uint64 { return (1<<s.actors - 1) << s.first }

// A process is a started worker. It stands by until it reads its first actor from standard input, so
// that the start of a replacement costs the other processes nothing.
type process struct {
	cmd    *exec.Cmd
	record string // the file of its history
	stdin  io.WriteCloser
	route  route
}

// startSpares keeps some processes standing by, until ctx ends or dismiss is called. dismiss makes
// the remaining spares exit.
func (c *controller) startSpares(ctx context.Context) (dismiss func() error) {
	ctx, cancel := context.WithCancel(ctx)
	waiting, starters := 4, 3
	if c.Rest > 0 { // Kills are rare, and each spare keeps connections to the servers.
		waiting, starters = 2, 1
	}
	c.spares = make(chan *process, waiting)
	var starting errgroup.Group
	for range starters {
		starting.Go(func() error { return c.spawnMany(ctx) })
	}
	failed := make(chan error, 1)
	go func() {
		failed <- starting.Wait()
		close(c.spares)
	}()
	return sync.OnceValue(func() error {
		cancel()
		var errs []error
		for p := range c.spares {
			errs = append(errs, p.dismiss())
		}
		return errors.Join(append(errs, <-failed)...)
	})
}

func (c *controller) spawnMany(ctx context.Context) error {
	for {
		p, err := c.spawn()
		if err != nil {
			return err
		}
		select {
		case c.spares <- p:
		case <-ctx.Done():
			return p.dismiss()
		}
	}
}

func (c *controller) spawn() (*process, error) {
	line, err := c.backend.newRoute()
	if err != nil {
		return nil, err
	}
	settings := picker{pool: c.backend.roundSettings.pool, picked: slices.Clone(c.backend.roundSettings.picked)}
	client := c.backend.client(&settings, line)
	var fence *FenceClient
	if c.backend.fenced != nil {
		fence = c.backend.fenced.client(&settings)
		fence.ClockJumps = c.FenceClockJumps
	}
	c.mu.Lock()
	record := filepath.Join(c.Dir, fmt.Sprintf("history-%d", len(c.records)))
	c.records = append(c.records, processRecord{record, settings.picked})
	c.mu.Unlock()
	job := WorkerConfig{
		Settings: settings.picked, Client: client, Dir: c.Dir, History: record, Objects: c.Objects, Actors: c.Actors,
		Lease: c.backend.lease, OwnLeases: c.backend.ownLeases, Exports: c.backend.exports,
		RecoveryLease: c.backend.recoveryLease, RecoveryRest: c.backend.recoveryRest, Slow: c.Slow,
		Bound: c.backend.bound, MaxSilence: c.backend.maxSilence, Patience: c.Patience, Rest: c.Rest, Fence: fence,
	}
	if c.Rest > 0 && rand.IntN(3) > 0 {
		job.OwnLeases = nil // On etcd each duration is a lease that the process keeps renewing.
	}
	p := &process{record: record, cmd: exec.Command(c.Worker), route: line}
	p.cmd.Env = append(os.Environ(), job.environ())
	procs := runtime.NumCPU()
	if rand.IntN(4) > 0 {
		// With many processors, this many processes spend most of their time waking each other's
		// threads. A quarter uses all, as users' processes do.
		procs = 1
	}
	p.cmd.Env = append(p.cmd.Env, fmt.Sprint("GOMAXPROCS=", procs))
	p.cmd.Stderr = os.Stderr
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if p.stdin, err = p.cmd.StdinPipe(); err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		line.close()
		return nil, err
	}
	return p, nil
}

// reap waits for a process to exit, and closes its proxies.
func (p *process) reap() error {
	defer p.route.close()
	return p.cmd.Wait()
}

// dismiss ends a spare process that was never given actors.
func (p *process) dismiss() error {
	_ = p.stdin.Close()
	return p.wait("a spare process")
}

// wait waits for a process that should exit by itself. If it does not, SIGQUIT makes it print its
// goroutines.
func (p *process) wait(name string) error {
	timer := time.AfterFunc(2*time.Minute, func() { _ = p.cmd.Process.Signal(syscall.SIGQUIT) })
	defer timer.Stop()
	if err := p.reap(); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// startWorkers gives all actors to processes, and returns when they are acquiring. Each process
// joins once an acquire has succeeded since the last one joined, or after a second. If all joined
// at once on a busy machine, no reply would arrive within its part of the lease, no acquire would
// succeed, and all would retry.
func (c *controller) startWorkers(ctx context.Context) error {
	for i := range c.Processes {
		a, before := &actorRange{first: i * c.Actors, actors: c.Actors}, c.holds()
		if err := c.replace(a); err != nil {
			return err
		}
		c.ranges = append(c.ranges, a)
		patience := time.Second
		if before == 0 {
			patience = 2 * time.Minute
		}
		for deadline := time.Now().Add(patience); c.holds() == before && time.Now().Before(deadline); {
			if !sleep(ctx, time.Millisecond) {
				return ctx.Err()
			}
		}
		if c.holds() == 0 {
			var so Report
			c.sum(&so)
			return fmt.Errorf("the run has not begun: for %v the first process acquired nothing, and the backend was unavailable %d times", patience, so.Unavailable)
		}
	}
	return nil
}

// replace gives the actors of an actorRange to a spare process.
func (c *controller) replace(a *actorRange) error {
	p, ok := <-c.spares
	if !ok {
		return errors.New("no more processes could be started")
	}
	a.process = p
	_, err := fmt.Fprintln(p.stdin, a.first)
	return err
}

// stopWorkers makes the processes exit, and waits for them.
func (c *controller) stopWorkers() error {
	c.arenas[0].Stop.Store(1)
	var errs []error
	for i, a := range c.ranges {
		errs = append(errs, a.wait(fmt.Sprint("process ", i)))
	}
	return errors.Join(errs...)
}
