//go:build unix

package host

import (
	"math"

	"golang.org/x/sys/unix"
)

// MaxOpenFiles returns how many files and sockets this process may have open, or a very large number if that is unknown.
func MaxOpenFiles() uint64 {
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) != nil {
		return math.MaxUint64
	}
	return uint64(limit.Cur) //nolint:unconvert // It is signed on some systems.
}
