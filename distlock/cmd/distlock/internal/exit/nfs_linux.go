package exit

import (
	"os"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// LeaveNFSFiles lets the process exit while an NFS server is away. The last close of a file waits for that server, even
// during an exit, where no signal interrupts it. So a child inherits the lock files that are still open, and exits just after this process.
// Usually there are none. After any error, this process does the waiting itself.
func LeaveNFSFiles() {
	files := openLockFiles()
	var pipe [2]int // Its writing end stays open until the exit.
	if len(files) == 0 || unix.Pipe2(pipe[:], unix.O_CLOEXEC) != nil {
		return
	}
	null, err := unix.Open(os.DevNull, unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	standard := []uintptr{uintptr(pipe[0]), uintptr(null), uintptr(null)}
	_, _ = syscall.ForkExec("/bin/cat", []string{"cat"}, &syscall.ProcAttr{Dir: "/", Files: append(standard, files...)})
}

// openLockFiles returns copies of the descriptors of lock files on NFS. Only those have O_DIRECT, and asking for the file system would block.
func openLockFiles() (copies []uintptr) {
	entries, _ := os.ReadDir("/proc/self/fd")
	for _, entry := range entries {
		fd, _ := strconv.Atoi(entry.Name())
		if flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0); err != nil || flags&unix.O_DIRECT == 0 {
			continue
		}
		if dup, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0); err == nil {
			copies = append(copies, uintptr(dup))
		}
	}
	return copies
}
