//go:build unix

package child

import (
	"errors"
	"os"
	"os/exec"
	"strconv"
	"syscall"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// ReloadSignals returns the signals that make distlock cron read its file again.
func ReloadSignals() []os.Signal { return []os.Signal{syscall.SIGHUP, syscall.SIGUSR2} }

// passedStreams returns the descriptors 3 and 4 of the supervisor.
func (t Task) passedStreams() []*os.File {
	if !t.PassStdout && !t.PassStderr {
		return nil
	}
	return []*os.File{os.Stdout, os.Stderr}
}

// prepare gives the command its streams, its user and its directory. It runs in the supervisor.
func (t Task) prepare(cmd *exec.Cmd) {
	for i := range t.passedStreams() {
		syscall.CloseOnExec(3 + i)
	}
	if t.PassStdout {
		cmd.Stdout = os.NewFile(3, "stdout")
	}
	if t.PassStderr {
		cmd.Stderr = os.NewFile(4, "stderr")
	}
	a := t.Account
	if a == nil {
		return
	}
	if a.IsOther {
		inherited, _ := os.ReadDir("/dev/fd") // The runner's own parent may have left files of root open.
		for _, entry := range inherited {
			if fd, _ := strconv.Atoi(entry.Name()); fd > 2 {
				syscall.CloseOnExec(fd)
			}
		}
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: a.UID, Gid: a.GID, Groups: a.Groups}}
		for _, pipe := range []*os.File{os.Stdout, os.Stderr} { // Otherwise Linux refuses ">/dev/stderr".
			_ = pipe.Chown(int(a.UID), -1)
		}
	}
	cmd.Dir = "/"
	if info, err := os.Stat(a.Home); err != nil || !info.IsDir() {
		return
	}
	if !mayEnter(a.Home, cmd.SysProcAttr) {
		output.Warnf("%s may not enter the home directory %s, so the command runs in /", output.QuoteName(a.Name), output.Printable(a.Home))
		return
	}
	cmd.Dir = a.Home
}

// mayEnter reports whether a process with these attributes may change to dir. Only the kernel knows all ACLs, so a
// child tries that. The child then finds no program with the empty name, and so runs nothing.
func mayEnter(dir string, attributes *syscall.SysProcAttr) bool {
	_, err := syscall.ForkExec("", []string{""}, &syscall.ProcAttr{Dir: dir, Sys: attributes})
	return !errors.Is(err, syscall.EACCES)
}
