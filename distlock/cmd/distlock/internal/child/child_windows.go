package child

import (
	"errors"
	"os"
	"os/exec"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
)

// RunAsGuard returns false: on Windows the job object does
// that work.
func RunAsGuard([]string) bool { return false }

// RunAsInit is never called on Windows, which has no process 1.
func RunAsInit() error { return errors.ErrUnsupported }

func executable() (string, error) { return os.Executable() }

// nameOfSignal returns the name of a signal that Go emulates, or "".
func nameOfSignal(sig syscall.Signal) string {
	return map[syscall.Signal]string{syscall.SIGINT: "SIGINT", syscall.SIGTERM: "SIGTERM"}[sig]
}

// detached keeps Ctrl-C from a process.
func detached() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{CreationFlags: windows.CREATE_NEW_PROCESS_GROUP}
}

// Run starts the command in a job object and waits for it. If distlock dies the
// system closes the job, and ends all of its processes. Windows has no SIGTERM,
// so --on-lost=signal and --max-time end the command at once.
func (c *Process) Run() error {
	j, err := newJobObject(c.OnLost != WarnOnLoss)
	if err != nil {
		return err
	}
	defer j.close()
	if err := c.Cmd.Start(); err != nil {
		return CannotRun(c.Cmd.Args[0], err)
	}
	assignErr := j.assign(c.Cmd.Process)
	if assignErr != nil {
		_ = c.Cmd.Process.Kill() // unless it has ended, which is why it could not be assigned
	}
	ended := make(chan error, 1)
	go func() { ended <- c.Cmd.Wait() }()
	lost, limit := c.Hold.Done(), c.timeLimit()
	for {
		select {
		case err := <-ended:
			mayLeaveProcesses := c.Final && c.StoppedBy == nil
			mayBeRepeated := c.IsJob && err != nil && !mayLeaveProcesses
			if c.TimedOut || mayBeRepeated {
				j.terminate(exit.TimedOut)
			}
			if c.TimedOut {
				return c.TimeoutError()
			}
			if e, ok := errors.AsType[*exec.ExitError](err); ok {
				return &exit.Error{Code: e.ExitCode(), Err: assignErr}
			}
			return err
		case c.StoppedBy = <-c.Signals:
		case <-limit:
			c.TimedOut = true
			j.terminate(exit.TimedOut)
		case <-lost:
			lost = nil
			cause := c.Hold.Err()
			if c.OnLost != WarnOnLoss {
				_ = windows.TerminateJobObject(j.handle, exit.Lost)
			}
			c.ReportLoss(cause, false) // Last, because it may block.
		}
	}
}

// A jobObject is a group of processes, which their children join automatically.
type jobObject struct{ handle windows.Handle }

// newJobObject makes a job object. With killOnClose its processes end when it is closed.
func newJobObject(killOnClose bool) (*jobObject, error) {
	h, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return nil, os.NewSyscallError("CreateJobObject", err)
	}
	j := &jobObject{h}
	if !killOnClose {
		return j, nil
	}
	if err := j.limit(windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE); err != nil {
		_ = windows.CloseHandle(h)
		return nil, os.NewSyscallError("SetInformationJobObject", err)
	}
	return j, nil
}

func (j *jobObject) limit(flags uint32) error {
	var info windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION
	info.BasicLimitInformation.LimitFlags = flags
	_, err := windows.SetInformationJobObject(j.handle, windows.JobObjectExtendedLimitInformation,
		uintptr(unsafe.Pointer(&info)), uint32(unsafe.Sizeof(info)))
	return err
}

// assign puts a process into the job. Children that the process has started
// before that stay outside.
func (j *jobObject) assign(p *os.Process) error {
	var err error
	if err2 := p.WithHandle(func(h uintptr) { err = windows.AssignProcessToJobObject(j.handle, windows.Handle(h)) }); err2 != nil {
		return err2
	}
	return os.NewSyscallError("AssignProcessToJobObject", err)
}

// terminate ends the processes of the job, and waits until they have exited.
func (j *jobObject) terminate(code uint32) {
	var info struct { // JOBOBJECT_BASIC_ACCOUNTING_INFORMATION
		_      [4]int64
		_      [2]uint32
		active uint32
		_      uint32
	}
	for windows.TerminateJobObject(j.handle, code) == nil {
		err := windows.QueryInformationJobObject(j.handle, windows.JobObjectBasicAccountingInformation,
			uintptr(unsafe.Pointer(&info)), uint32(unsafe.Sizeof(info)), nil)
		if err != nil || info.active == 0 {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// close closes the job, but does not end what the command has left running.
func (j *jobObject) close() {
	_ = j.limit(0)
	_ = windows.CloseHandle(j.handle)
}

// ReloadSignals returns a signal that Windows never sends.
func ReloadSignals() []os.Signal { return []os.Signal{syscall.SIGHUP} }

// A process on Windows gets no further descriptors, and LookupAccount refuses every user.
func (Task) passedStreams() []*os.File { return nil }
func (Task) prepare(*exec.Cmd)         {}
