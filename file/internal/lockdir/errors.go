package lockdir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"syscall"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/file/internal/flock"
	"github.com/distlock/distlock-go/file/internal/host"
)

var (
	// ErrNotLockFile is the error for a file that this package has not created.
	ErrNotLockFile = errors.New("it is not a lock file, and was left unchanged; remove it, or use another directory")

	// ErrChurn ends an operation that has started over MaxRetries times.
	ErrChurn = fmt.Errorf("%w: the lock files are removed as fast as they are created; find out by whom", core.ErrUnavailable)

	errUnsafe   = errors.New("it is not safe")
	errNotDir   = errors.New("it is not a directory")
	errBadValue = errors.New("it is damaged, or was not created by this package; remove it if the value of the lock may be lost")
)

// Remedies that several errors share.
const (
	SingleHostRemedy = "if only one machine uses it, set Options.SingleHost, which is single_host=true in a URL"
	SMBWarning       = "SMB is unsafe for locks: a restart of its server can give a lock two holders, unnoticed; use a server such as PostgreSQL or Redis, or Azure Blob (azblob://)"
	stoppedRemedy    = "a process was stopped while it had the file locked; resume it, or end it"
	noSpaceRemedy    = "there is no space left; free some, or use another directory"
	readOnlyRemedy   = "the file system is mounted read-only; use another directory"

	// Options.Mode alone would not do: it applies only to new files, and does not choose their group.
	ownDirRemedy = "use a directory of your own; or, to share a directory DIR that has only locks, " +
		`run as root "chgrp -R GROUP DIR && chmod -R g+rwX DIR && chmod g+s DIR", let the group enter its parents, ` +
		"and set Options.Mode to 0660 (mode=0660 in a URL) in all the processes"
)

func unsafeError(path, format string, args ...any) error {
	return &fs.PathError{Op: "open", Path: path, Err: fmt.Errorf("%w: %s", errUnsafe, fmt.Sprintf(format, args...))}
}

// A knownError says how an error of the file system is reported and handled.
type knownError struct {
	err       error
	remedy    string
	class     core.ErrorClass // default: core.Refused
	exhausted bool            // closing files may help
}

// classify returns the first knownError that err matches, or the zero value.
func classify(err error) knownError {
	portable := []knownError{
		{err: errors.ErrUnsupported, class: core.Unsupported, remedy: "this file system has no locks; use a directory on a local disk"},
		{err: flock.ErrSymlink, class: core.Denied, remedy: "it was not followed; remove it, and ask who planted it"},
		{err: flock.ErrLinked, class: core.Denied, remedy: "it was not written to; remove it, and ask who linked it"},
		{err: errUnsafe, class: core.Denied},
		{err: ErrNotLockFile, class: core.Denied},
		{err: errNotDir, class: core.Misconfigured, remedy: "remove it, or use another directory"},
		{err: flock.ErrNotFile, class: core.Misconfigured, remedy: "remove it, or use another directory"},
		{err: syscall.ENOTDIR, class: core.Misconfigured, remedy: "a file is where the directory should be; remove it, or use another directory"},
	}
	for _, known := range append(portable, systemErrors()...) {
		if errors.Is(err, known.err) {
			return known
		}
	}
	return knownError{}
}

// Exhausted reports whether err is a lack of resources that closing files would relieve.
func Exhausted(err error) bool { return err != nil && classify(err).exhausted }

// Unavailable wraps an error of the file system, and adds a remedy. The result matches
// core.ErrUnavailable and err: errors.ErrUnsupported if there are no locks, fs.ErrPermission
// and so on. The errors of a closed provider and of an ended context are returned unchanged.
func Unavailable(err error) error {
	for _, unchanged := range []error{nil, core.ErrUnavailable, core.ErrClosed, context.Canceled, context.DeadlineExceeded} {
		if errors.Is(err, unchanged) {
			return err
		}
	}
	known := classify(err)
	if known.err == nil && errors.Is(err, fs.ErrPermission) {
		known.class = core.Denied
		known.remedy = permissionRemedy(err)
	}
	return driver.MarkTransient(errclass.New(cmp.Or(known.class, core.Refused), err, "%s", known.remedy))
}

// permissionRemedy says what keeps this process from using a file. The obstacle may be any parent, such as
// /var/lib, so no remedy removes it or changes its owner.
func permissionRemedy(err error) string {
	const general = "it belongs to another user; let this user change the directory and its files, or use another directory"
	p, ok := errors.AsType[*fs.PathError](err)
	if !ok || runtime.GOOS == "windows" {
		return general
	}
	if p.Op == "map" {
		return "a security policy forbids mapping it into memory; have that allowed (SELinux calls it map)"
	}
	path, info, ok := nearestVisible(p.Path)
	if !ok {
		return general
	}
	user, group := host.Owners(info)
	obstacle := fmt.Sprintf("%s belongs to %s and the group %s, and has mode %v; ", path, user, group, info.Mode())
	_, statErr := os.Lstat(p.Path)
	switch {
	case host.Own(info):
		return obstacle + "let its owner use it by chmod u+rwX, or use another directory"
	case p.Op == "mkdir" && errors.Is(statErr, fs.ErrNotExist):
		return obstacle + "create the lock directory as root, and give it to this user by chown; or use another directory"
	case info.Mode()&groupWritable != 0:
		return obstacle + "add this user to that group, and log in again; or " + ownDirRemedy
	}
	return obstacle + "run as that user; or, if that user has created the lock directory by mistake, " +
		"give it and the parents that were created with it to this user by chown -R; or " + ownDirRemedy
}

// nearestVisible returns path or, if that is missing or in a directory that cannot be entered, the nearest parent
// that this process can see.
func nearestVisible(path string) (_ string, _ fs.FileInfo, ok bool) {
	for {
		if info, err := os.Lstat(path); err == nil {
			return path, info, true
		}
		parent := filepath.Dir(path)
		if parent == path {
			return "", nil, false
		}
		path = parent
	}
}
