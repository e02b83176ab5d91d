//go:build unix

package testenv

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"time"
)

// processLauncher launches a program as a process of this machine.
type processLauncher struct {
	program program
	path    string // of the executable
	workDir string
	user    *syscall.Credential
}

func newProcessLauncher(p program, loc location) (*processLauncher, error) {
	as, err := serverUser()
	if err != nil {
		return nil, err
	}
	work, err := makeWorkDir(p.workDirParent(), loc.server, as)
	if err != nil {
		return nil, err
	}
	l := &processLauncher{program: p, path: filepath.Join(loc.dir, loc.server), workDir: work, user: as}
	for name, content := range p.files {
		if err := l.write(name, content); err != nil {
			return nil, errors.Join(err, os.RemoveAll(work))
		}
	}
	return l, nil
}

func (l *processLauncher) remove(context.Context) error {
	return errors.Join(removeSharedMemory(l.workDir), os.RemoveAll(l.workDir))
}

// write puts a file into the server's directory that the server may change.
func (l *processLauncher) write(name, content string) error {
	path := filepath.Join(l.workDir, name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		return err
	}
	if l.user == nil {
		return nil
	}
	return os.Chown(path, int(l.user.Uid), int(l.user.Gid))
}

func (l *processLauncher) command(ctx context.Context, path string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Dir = l.workDir
	// The C locale: some tests look for words in messages.
	cmd.Env = append(os.Environ(), "LC_ALL=C", "HOME="+l.workDir)
	for name, value := range l.program.env {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Credential: l.user,
		Setsid:     l.program.ownSession,  // A session has a process group of its own too.
		Setpgid:    !l.program.ownSession, // Ctrl-C goes only to the test, which then stops its servers.
	}
	dieWithParent(cmd.SysProcAttr)
	return cmd
}

// run runs another program of the product to its end, such as initdb.
func (l *processLauncher) run(ctx context.Context, name string, args ...string) error {
	return runToCompletion(l.command(ctx, filepath.Join(filepath.Dir(l.path), name), args...))
}

// runToCompletion runs a command to its end. Its output is part of the error.
func runToCompletion(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("testenv: %s: %w\n%s", filepath.Base(cmd.Path), err, out)
	}
	return nil
}

func (l *processLauncher) launch(context.Context) (instance, error) {
	logFile, err := os.OpenFile(l.logPath(), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return nil, err
	}
	defer logFile.Close()
	// Not the caller's context: it limits the start, not the lifetime.
	cmd := l.command(context.Background(), l.path, l.program.args(l.workDir)...)
	cmd.Stdout, cmd.Stderr = logFile, logFile
	return startProcess(cmd)
}

func (l *processLauncher) logPath() string { return filepath.Join(l.workDir, "log") }

func (l *processLauncher) log(context.Context) string {
	content, err := os.ReadFile(l.logPath())
	if err != nil {
		return err.Error()
	}
	return string(tail(content))
}

// tail returns the end of a log that may be long.
func tail(content []byte) []byte {
	const most = 4000
	return content[max(0, len(content)-most):]
}

// process is a running process. One goroutine starts it, waits for it and keeps
// its operating-system thread to itself until then: Linux sends the parent-death
// signal when the thread that forked ends, not when the process does.
type process struct {
	pid    int
	exited chan struct{}
}

func startProcess(cmd *exec.Cmd) (*process, error) {
	p := &process{exited: make(chan struct{})}
	started := make(chan error)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			_ = cmd.Wait() // Only the exit matters; the log has the reason.
			close(p.exited)
		}
	}()
	if err := <-started; err != nil {
		return nil, err
	}
	p.pid = cmd.Process.Pid
	return p, nil
}

func (p *process) done() <-chan struct{} { return p.exited }

func (p *process) signal(s syscall.Signal) error {
	select {
	case <-p.exited:
		return errNotRunning // The process id may have been reused.
	default:
		return syscall.Kill(p.pid, s)
	}
}

var errNotRunning = errors.New("testenv: the server does not run")

// kill freezes the main process first, so that it neither starts children nor
// reacts to their exit, and returns when no process is left.
func (p *process) kill() error {
	if err := p.stopMain(); err != nil {
		return err
	}
	return p.signalAll(syscall.SIGKILL, 0)
}

// pause freezes the main process first, so that it starts no more children, and
// returns when all processes are stopped.
func (p *process) pause() error {
	if err := p.stopMain(); err != nil {
		return err
	}
	return p.signalAll(syscall.SIGSTOP, 'T')
}

// stopMain stops the main process, and returns when it is stopped: until the signal
// is delivered, the process may still fork.
func (p *process) stopMain() error {
	if err := p.signal(syscall.SIGSTOP); err != nil {
		return err
	}
	return waitForState('T', []int{p.pid})
}

func (p *process) resume() error {
	var errs []error
	for _, pid := range p.tree() {
		errs = append(errs, signalIfAlive(pid, syscall.SIGCONT))
	}
	return errors.Join(errs...)
}

// signalAll signals the process and its descendants and waits until they are in the state.
func (p *process) signalAll(s syscall.Signal, state byte) error {
	pids := p.tree()
	for _, pid := range pids {
		if err := signalIfAlive(pid, s); err != nil {
			return err
		}
	}
	return waitForState(state, pids)
}

// waitForState waits until all of the processes that still exist are in the state.
func waitForState(state byte, pids []int) error {
	return retry(context.Background(), 10*time.Second, func(context.Context) error {
		if !allInState(state, pids) {
			return fmt.Errorf("testenv: processes %v are not all in the state %q", pids, state)
		}
		return nil
	})
}

func (p *process) tree() []int { return append([]int{p.pid}, descendants(p.pid)...) }

// signalIfAlive signals a process that may have ended already.
func signalIfAlive(pid int, s syscall.Signal) error {
	if err := syscall.Kill(pid, s); !errors.Is(err, syscall.ESRCH) {
		return err
	}
	return nil
}
