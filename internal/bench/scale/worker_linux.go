package scale

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/distlock"
)

// workerVar has the URL in the environment of a worker process.
const workerVar = "DISTLOCK_SCALE_WORKER"

// A task tells a worker what to do. The worker first releases the hold of an earlier task. The zero task
// does nothing else.
type task struct {
	Hold  bool // acquire one lock, and keep it
	Crowd bool // see joinCrowd; until End

	// Each of the goroutines acquires and releases random names, from Start to End.
	Goroutines, Names int
	Start, End        time.Time
}

// A reply is the outcome of a task.
type reply struct {
	Pairs int
	Lost  int // holds
	Done  time.Time
	Err   string
}

// RunIfWorker serves tasks and exits, if this process was started as a worker. Call it first in main.
func RunIfWorker() {
	url, ok := os.LookupEnv(workerVar)
	if !ok {
		return
	}
	if err := serve(context.Background(), url); err != nil {
		fmt.Fprintln(os.Stderr, "worker:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

func serve(ctx context.Context, url string) error {
	ctx, cancel := context.WithCancel(ctx) // like the contexts of real programs
	defer cancel()
	p, err := openAndConnect(ctx, url, nil)
	if err != nil {
		return err
	}
	defer p.Close()
	w := &tasks{provider: p}
	for in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout); ; {
		var t task
		if err := in.Decode(&t); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		var r reply
		if t.Crowd {
			r.Pairs, r.Lost, err = joinCrowd(ctx, p, t.End)
		} else {
			r.Pairs, err = w.do(ctx, t)
		}
		if err != nil {
			r.Err = err.Error()
		}
		r.Done = time.Now()
		if err := out.Encode(r); err != nil {
			return err
		}
	}
}

// tasks is the state that a worker keeps between tasks.
type tasks struct {
	provider distlock.Provider
	held     distlock.Handle
}

// do returns how often a lock was acquired and released.
func (ts *tasks) do(ctx context.Context, t task) (_ int, err error) {
	if held := ts.held; held != nil {
		ts.held = nil
		if err := held.Release(ctx); err != nil {
			return 0, err
		}
	}
	if t.Hold {
		ts.held, err = ts.provider.NewLock(fmt.Sprint("process-", os.Getpid())).Acquire(ctx)
		return 0, err
	}
	sleep(ctx, time.Until(t.Start))
	var pairs atomic.Int64
	var g errgroup.Group
	for range t.Goroutines {
		g.Go(func() error {
			for more := true; more; more = time.Now().Before(t.End) {
				h, err := ts.provider.NewLock(fmt.Sprint("name-", rand.IntN(t.Names))).Acquire(ctx)
				if err != nil {
					return err
				}
				if err := h.Release(ctx); err != nil {
					return err
				}
				pairs.Add(1)
			}
			return nil
		})
	}
	err = g.Wait()
	return int(pairs.Load()), err
}

// A worker is this program, started again.
type worker struct {
	cmd     *exec.Cmd
	tasks   *json.Encoder
	replies *json.Decoder
}

// A workerSet is a set of workers.
type workerSet []*worker

// grow starts workers until there are n, and returns when all have connected. They end with ctx.
func (ws *workerSet) grow(ctx context.Context, url string, n int) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	for len(*ws) < n {
		cmd := exec.CommandContext(ctx, program)
		cmd.Env = append(os.Environ(), workerVar+"="+url)
		cmd.Stderr = os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		in, err := cmd.StdinPipe()
		if err != nil {
			return err
		}
		out, err := cmd.StdoutPipe()
		if err != nil {
			return err
		}
		if err := cmd.Start(); err != nil {
			return err
		}
		*ws = append(*ws, &worker{cmd, json.NewEncoder(in), json.NewDecoder(out)})
	}
	_, err = ws.do(task{})
	return err
}

// stop kills the workers.
func (ws *workerSet) stop() {
	for _, w := range *ws {
		_ = w.cmd.Process.Kill()
	}
	for _, w := range *ws {
		_ = w.cmd.Wait()
	}
	*ws = nil
}

// do gives each worker the task, and returns the pairs of all, and the time at which the last one was done.
func (ws *workerSet) do(t task) (all reply, err error) {
	for _, w := range *ws {
		if err := w.tasks.Encode(t); err != nil {
			return all, fmt.Errorf("a worker has ended: %w", err)
		}
	}
	for _, w := range *ws {
		var r reply
		if err := w.replies.Decode(&r); err != nil {
			return all, fmt.Errorf("a worker has ended: %w", err)
		}
		if r.Err != "" && err == nil {
			err = fmt.Errorf("a worker failed: %s", r.Err)
		}
		all.Pairs += r.Pairs
		all.Lost += r.Lost
		if r.Done.After(all.Done) {
			all.Done = r.Done
		}
	}
	return all, err
}
