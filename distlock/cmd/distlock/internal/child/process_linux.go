//go:build !otherunix

package child

import (
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	hasSubreaper   = true        // becomeSubreaper is supported
	rescanInterval = time.Second // how often to scan for exits that raised no SIGCHLD
)

// becomeSubreaper makes this process inherit the orphans of its descendants, as process 1
// would. So nothing that the command starts can leave the process tree.
func becomeSubreaper() { _ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

// processes returns the living processes of the system.
func processes() []process {
	dir, err := os.Open("/proc")
	if err != nil {
		return nil
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(-1)
	var all []process
	for _, name := range names {
		if pid, err := strconv.Atoi(name); err == nil {
			if p, ok := readProcess(pid); ok {
				all = append(all, p)
			}
		}
	}
	return all
}

// readProcess returns a process, unless it has exited. A process whose first thread has
// exited is alive while it has other threads. See proc_pid_stat(5).
func readProcess(pid int) (process, bool) {
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	head, tail, _ := strings.CutLast(string(stat), ")")
	before, after, ok := strings.Cut(head, " (")
	if err != nil || !ok || before == "" {
		return process{}, false
	}
	fields := strings.Fields(tail)
	if len(fields) < 20 {
		return process{}, false
	}
	const state, parent, group, threads, start = 0, 1, 2, 17, 19
	p := process{pid: pid, name: after, startTime: fields[start]}
	p.parent, _ = strconv.Atoi(fields[parent])
	p.group, _ = strconv.Atoi(fields[group])
	exited := slices.Contains([]string{"Z", "X", "x"}, fields[state]) && fields[threads] <= "1"
	return p, !exited
}

// children returns the living children of a process. The list is complete only while the process is
// stopped; see proc_tid_children(5).
func (p process) children() []process {
	var all []process
	dir := "/proc/" + strconv.Itoa(p.pid) + "/task/"
	threads, _ := os.ReadDir(dir)
	for _, thread := range threads {
		list, _ := os.ReadFile(dir + thread.Name() + "/children")
		for field := range strings.FieldsSeq(string(list)) {
			pid, _ := strconv.Atoi(field)
			if child, ok := readProcess(pid); ok && child.parent == p.pid {
				all = append(all, child)
			}
		}
	}
	return all
}

// withDescendants returns the roots and their descendants, parents first. It calls visit for each process
// before it reads that process's children.
func withDescendants(roots []process, visit func(process)) []process {
	var found []process
	seen := map[string]bool{}
	for queue := slices.Clone(roots); len(queue) > 0; queue = queue[1:] {
		if p := queue[0]; !seen[p.id()] {
			seen[p.id()] = true
			visit(p)
			found = append(found, p)
			queue = append(queue, p.children()...)
		}
	}
	return found
}

// killDescendants kills a process and its descendants, in a time that does not depend on the number of
// other processes. It stops all before it kills one, for the reasons that killTree gives. If a process may
// not be stopped, the rest stay stopped, so that a scan can follow their links to it.
func killDescendants(root process) {
	if _, err := os.Stat("/proc/thread-self/children"); err != nil {
		return // The kernel was built without these lists.
	}
	if now, alive := readProcess(root.pid); !alive || now.id() != root.id() {
		return
	}
	// The first stop may cause a SIGHUP that orphans children (see awaitNewParent), so they are read before it too.
	known := withDescendants([]process{root}, func(process) {})
	denied := false
	stopped := withDescendants(known, func(p process) {
		if errors.Is(p.signal(syscall.SIGSTOP), syscall.EPERM) {
			denied = true
		}
	})
	if !denied {
		killAll(stopped)
	}
}

// runID returns the distlock run that the process belongs to, from its initial environment,
// or "".
func (p process) runID() string {
	environ, _ := os.ReadFile("/proc/" + strconv.Itoa(p.pid) + "/environ")
	for variable := range strings.SplitSeq(string(environ), "\x00") {
		if id, ok := strings.CutPrefix(variable, runIDVariable+"="); ok {
			return id
		}
	}
	return ""
}

// signal sends a signal to the process, and never to a later one with the same pid.
func (p process) signal(sig os.Signal) error {
	handle, err := os.FindProcess(p.pid) // A pidfd pins the process, if the kernel has those.
	if err != nil {
		return err
	}
	defer func() { _ = handle.Release() }()
	if now, ok := readProcess(p.pid); !ok || now.startTime != p.startTime {
		return os.ErrProcessDone
	}
	return handle.Signal(sig)
}

// guardStartsStopped is true because the kernel continues a stopped guard when distlock dies.
const guardStartsStopped = true

// guardAttr makes the guard lead a process group, and continue when distlock dies. The guard
// also continues when the thread that started it exits, which does no harm.
func guardAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGCONT}
}

// executable returns the path of this program, which is right also after its file was
// replaced or removed.
func executable() (string, error) { return "/proc/self/exe", nil }
