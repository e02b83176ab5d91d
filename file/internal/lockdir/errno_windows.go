package lockdir

import (
	"golang.org/x/sys/windows"

	"github.com/distlock/distlock-go/core"
)

func systemErrors() []knownError {
	return []knownError{
		{err: windows.ERROR_WRITE_PROTECT, class: core.Misconfigured, remedy: readOnlyRemedy},
		{err: windows.ERROR_DISK_FULL, remedy: noSpaceRemedy},
		{err: windows.ERROR_HANDLE_DISK_FULL, remedy: noSpaceRemedy},
		{err: windows.ERROR_SHARING_VIOLATION, remedy: "a program has it open exclusively; find out which"},
		{err: windows.ERROR_TOO_MANY_OPEN_FILES, class: core.NotReady, exhausted: true},
		{err: windows.ERROR_BAD_NETPATH, class: core.NotReady},
		{err: windows.ERROR_NETNAME_DELETED, class: core.NotReady},
		{err: windows.ERROR_UNEXP_NET_ERR, class: core.NotReady},
		{err: windows.ERROR_SEM_TIMEOUT, class: core.NotReady},
	}
}
