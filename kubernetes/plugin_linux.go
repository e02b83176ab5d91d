package kubernetes

import (
	"os"
	"os/exec"
	"runtime"
	"syscall"
)

// runPlugin runs a command that also dies with this process. Without a terminal the command gets a process group,
// so that the end of its context kills its children too. With one it must stay in the foreground, where it may prompt.
func runPlugin(cmd *exec.Cmd) error {
	runtime.LockOSThread() // The kernel sends Pdeathsig when the thread ends.
	defer runtime.UnlockOSThread()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if terminal, err := os.Open("/dev/tty"); err == nil {
		terminal.Close()
	} else {
		cmd.SysProcAttr.Setpgid = true
		cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	}
	return cmd.Run()
}
