//go:build darwin || dragonfly || freebsd || illumos || linux || netbsd || openbsd

package page

import (
	"errors"
	"io/fs"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/distlock/distlock-go/file/internal/flock"
)

// Maps says that pages are mapped here, by all processes, where the file system can
// do that.
const Maps = true

// Map returns the page of f, mapped if the file system can do that. A failure that affects
// only this process is an error.
func Map(f *flock.File) (*Page, error) {
	if err := Fit(f); err != nil {
		return nil, err
	}
	mem, err := unix.Mmap(f.FD(), 0, Size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	switch {
	case err == nil:
		return &Page{mem: mem}, nil
	case slices.ContainsFunc(unmappable, func(no unix.Errno) bool { return errors.Is(err, no) }):
		return Copy(f), nil
	}
	return nil, &fs.PathError{Op: "map", Path: f.Path(), Err: err}
}

// unmappable lists the errors of file systems that cannot map files for reading and
// writing; see mmap(2). Every process gets these. A process that only lacks memory,
// mappings or a permission (ENOMEM, EAGAIN, EACCES, EPERM) must not continue without a
// mapping: others have one, and do not know when the page is read and written back as a
// whole.
var unmappable = []unix.Errno{unix.ENODEV, unix.EINVAL, unix.ENOTSUP, unix.EOPNOTSUPP, unix.ENOSYS}

// Fit extends a file that is shorter than a page. Mapped memory beyond the end of a file
// may be discarded at any time, and access beyond the file's last page is a fault.
func Fit(f *flock.File) error {
	size, err := f.Size()
	if err != nil || size >= Size {
		return err
	}
	return Repair(f)
}

// Repair extends a file to a page, and allocates it on the disk. It overwrites nothing
// that another process may be writing: only the last byte, which has no meaning. It does
// not set the size, because another process may have made the file longer by now.
func Repair(f *flock.File) error {
	_, err := f.WriteAt([]byte{0}, flock.ScratchOffset)
	return err
}

// Close unmaps the page.
func (p *Page) Close() error {
	if p.file != nil {
		return nil
	}
	return os.NewSyscallError("unmap", unix.Munmap(p.mem))
}
