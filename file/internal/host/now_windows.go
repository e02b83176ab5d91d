package host

import (
	"time"

	"golang.org/x/sys/windows"
)

// Now returns the wall clock, with a resolution of a microsecond or better. Here time.Now stands still for up to 16 ms.
func Now() time.Time {
	var now windows.Filetime
	windows.GetSystemTimePreciseAsFileTime(&now)
	return time.Unix(0, now.Nanoseconds())
}
