//go:build !(darwin || dragonfly || freebsd || illumos || linux || netbsd || openbsd || windows)

package flock

import (
	"errors"
	"io/fs"
)

// No File can be opened on this platform.
type sysFile struct{}

func openAsIs(string) (*File, error)                     { return nil, errors.ErrUnsupported }
func openExact(string, fs.FileMode, bool) (*File, error) { return nil, errors.ErrUnsupported }
func create(string, fs.FileMode) (*File, error)          { return nil, errors.ErrUnsupported }
func transient(error) bool                               { return false }
func noLocks(error) bool                                 { return false }
func (f *File) tryLock(bool) (bool, error)               { return false, errors.ErrUnsupported }
func (f *File) awaitLock(bool) error                     { return errors.ErrUnsupported }
func (f *File) unlock() error                            { return errors.ErrUnsupported }
func (f *File) remove() error                            { return errors.ErrUnsupported }
func (f *File) sync() error                              { return errors.ErrUnsupported }
func (f *File) close() error                             { return errors.ErrUnsupported }
func (f *File) pread([]byte, int64) (int, error)         { return 0, errors.ErrUnsupported }
func (f *File) pwrite([]byte, int64) (int, error)        { return 0, errors.ErrUnsupported }
