//go:build unix

package testenv

import (
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
)

// serverUser returns the user to run servers as: nil for the current user, or an
// unprivileged user if that is root. PostgreSQL and PgBouncer refuse to run as root.
func serverUser() (*syscall.Credential, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}
	for _, name := range []string{"postgres", "nobody"} {
		u, err := user.Lookup(name)
		if err != nil {
			continue
		}
		uid, uerr := strconv.ParseUint(u.Uid, 10, 32)
		gid, gerr := strconv.ParseUint(u.Gid, 10, 32)
		if uerr == nil && gerr == nil && uid != 0 {
			return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, nil
		}
	}
	return nil, fmt.Errorf("testenv: running as root, and there is neither a user postgres nor nobody to run servers as")
}

// makeWorkDir makes a directory in parent that belongs to the servers' user. Its name contains
// our process id, so that [removeStaleDirs] can tell when it is unused.
func makeWorkDir(parent, kind string, as *syscall.Credential) (string, error) {
	dir, err := os.MkdirTemp(parent, fmt.Sprintf("%s%d-%s-", dirPrefix, os.Getpid(), kind))
	if err != nil {
		return "", err
	}
	if as != nil {
		if err := os.Chown(dir, int(as.Uid), int(as.Gid)); err != nil {
			return "", err
		}
	}
	return dir, nil
}

// memoryDir is a file system in memory, on Linux.
const memoryDir = "/dev/shm"

// workDirParent returns where a program keeps its files: in memory if it asks for that, and if there
// is room for several servers.
func (p program) workDirParent() string {
	var fs syscall.Statfs_t
	if p.inMemory && syscall.Statfs(memoryDir, &fs) == nil && int64(fs.Bavail)*int64(fs.Bsize) > 4<<30 { //nolint:unconvert // The types differ between systems.
		return memoryDir
	}
	return os.TempDir()
}

const dirPrefix = "distlock-env-"

var dirPattern = regexp.MustCompile(`^` + dirPrefix + `(\d+)-`)

// removeStaleDirs removes the directories of processes that were killed before they could
// do it themselves.
func removeStaleDirs() {
	onDisk, _ := filepath.Glob(filepath.Join(os.TempDir(), dirPrefix+"*"))
	inMemory, _ := filepath.Glob(filepath.Join(memoryDir, dirPrefix+"*"))
	for _, dir := range append(onDisk, inMemory...) {
		match := dirPattern.FindStringSubmatch(filepath.Base(dir))
		if match == nil {
			continue
		}
		pid, err := strconv.Atoi(match[1])
		if err == nil && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			_ = removeSharedMemory(dir)
			_ = os.RemoveAll(dir) // This fails for another user's directory, which stays.
		}
	}
}
