package host

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// Mount returns the type and the options of the mount that a path is on, or "" if they are
// unknown.
func Mount(path string) (kind, options string) {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0) // An ordinary open would ask a file server.
	if err != nil {
		return "", ""
	}
	defer func() { _ = unix.Close(fd) }()
	m := mountOf(fd)
	return m.kind, m.options
}

// A mount is a line of /proc/self/mountinfo; see proc_pid_mountinfo(5). The zero value is an unknown mount.
type mount struct {
	point   string // the directory, with the kernel's escapes
	kind    string // of the file system
	options string // of the file system, separated by commas
}

func mountOf(fd int) mount {
	info, _ := os.ReadFile(fmt.Sprintf("/proc/self/fdinfo/%d", fd)) // On error, nothing is found.
	mounts, _ := os.ReadFile("/proc/self/mountinfo")
	for line := range strings.Lines(string(info)) {
		if id, ok := strings.CutPrefix(line, "mnt_id:"); ok {
			return parseMount(string(mounts), strings.TrimSpace(id))
		}
	}
	return mount{}
}

// parseMount finds a mount by its id.
func parseMount(mounts, id string) mount {
	for line := range strings.Lines(mounts) {
		before, after, _ := strings.Cut(line, " - ")
		place := strings.Fields(before)
		system := strings.Fields(after)
		if len(place) > 4 && place[0] == id && len(system) == 3 {
			return mount{point: place[4], kind: system[0], options: system[2]}
		}
	}
	return mount{}
}
