//go:build unix

package child

import (
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"syscall"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
)

// RunAsInit runs this program again as a child, forwards signals to it, and returns its result. It is for
// process 1, which inherits all orphans. To collect them it must wait for any child, so it cannot also be
// the process that waits for particular ones.
func RunAsInit() error {
	exe, err := executable()
	if err != nil {
		return err
	}
	signals := CatchSignals()
	signal.Notify(signals, ReloadSignals()...)
	changes := make(chan os.Signal, 1)
	signal.Notify(changes, syscall.SIGCHLD)
	cmd := &exec.Cmd{Path: exe, Args: os.Args, Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, SysProcAttr: detached()}
	if err := cmd.Start(); err != nil {
		return err
	}
	for {
		var status syscall.WaitStatus
		switch pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG, nil); {
		case errors.Is(err, syscall.EINTR):
		case err != nil:
			return os.NewSyscallError("wait4", err)
		case pid == cmd.Process.Pid && status.Signaled():
			return exit.BySignal(status.Signal())
		case pid == cmd.Process.Pid:
			return &exit.Error{Code: status.ExitStatus()}
		case pid == 0:
			select {
			case sig := <-signals:
				_ = cmd.Process.Signal(sig)
			case <-changes:
			}
		}
	}
}
