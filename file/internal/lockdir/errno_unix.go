//go:build unix

package lockdir

import (
	"syscall"

	"github.com/distlock/distlock-go/core"
)

// systemErrors returns the error numbers of this system that have a known class or remedy.
func systemErrors() []knownError {
	return []knownError{
		{err: syscall.EROFS, class: core.Misconfigured, remedy: readOnlyRemedy},
		{err: syscall.ENOSPC, remedy: noSpaceRemedy},
		{err: syscall.EDQUOT, remedy: noSpaceRemedy},
		{err: syscall.EMFILE, class: core.NotReady, exhausted: true, remedy: "too many files are open; raise the limit (ulimit -n), or hold fewer locks at a time"},
		{err: syscall.ENFILE, class: core.NotReady, exhausted: true, remedy: "too many files are open on this machine; raise its limit (sysctl fs.file-max, or kern.maxfiles)"},
		{err: syscall.ENOMEM, exhausted: true, remedy: "this process may not have more memory or mappings; raise the limit (ulimit -v, or sysctl vm.max_map_count), or hold fewer locks at a time"},
		{err: syscall.EAGAIN, remedy: "this process may not lock more of its memory; raise the limit (ulimit -l)"},
		{err: syscall.ESTALE, class: core.NotReady},
		{err: syscall.ETIMEDOUT, class: core.NotReady},
		{err: syscall.EHOSTDOWN, class: core.NotReady},
		{err: syscall.EHOSTUNREACH, class: core.NotReady},
		{err: syscall.ENETDOWN, class: core.NotReady},
		{err: syscall.ENETUNREACH, class: core.NotReady},
		{err: syscall.ECONNRESET, class: core.NotReady},
	}
}
