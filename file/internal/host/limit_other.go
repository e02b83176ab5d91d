//go:build !unix

package host

import "math"

// MaxOpenFiles returns a very large number: this system has no limit that a program could meet.
func MaxOpenFiles() uint64 { return math.MaxUint64 }
