//go:build !windows

package host

import "time"

// Now returns the wall clock, with a resolution of a microsecond or better.
func Now() time.Time { return time.Now() }
