package lockfile

import (
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core/driver"
)

// touchAge is the age at which a file in use is touched. Cleaners of /tmp start at some days.
const touchAge = 24 * time.Hour

// A Monitor periodically checks that the paths of the files in use still name them. It finds
// what the system does not report: the rename of a parent directory or, without events, any
// change. It also wakes all waiters, in case an unlock was not reported; one timer for all is
// cheaper than one each. It runs only while something is held or waited for.
//
// It misses a file that is locked only briefly, now and then. Therefore an acquire checks the
// path itself if that was not done recently; see File.checkAt.
type Monitor struct {
	WakeInterval time.Duration // how often waiters are woken in any case
	Running      atomic.Bool

	files *Cache
	tasks *driver.Tasks
	stop  <-chan struct{}
}

// start is called after a hold or a wait has begun.
func (m *Monitor) start() {
	if !m.Running.Load() && m.Running.CompareAndSwap(false, true) {
		m.tasks.Go(m.run)
	}
}

// run scans the files periodically, until none is held or waited for, or the provider is closed.
func (m *Monitor) run() {
	ticker := time.NewTicker(m.files.pathMaxAge)
	defer ticker.Stop()
	lastWake := time.Now()
	for {
		select {
		case <-m.stop:
			return
		case <-ticker.C:
		}
		wake := time.Since(lastWake) >= m.WakeInterval
		if wake {
			lastWake = time.Now()
		}
		if busy := m.Scan(wake); !busy {
			break
		}
	}
	// A hold or wait may be beginning right now. Either it finds the monitor stopped and starts it, or this
	// last scan sees it.
	m.Running.Store(false)
	const wake = false
	if busy := m.Scan(wake); busy {
		m.start()
	}
}

// Scan verifies the files that are held or waited for, and reports whether there are any. If
// wake is set, it also wakes their waiters.
func (m *Monitor) Scan(wake bool) (busy bool) {
	for _, lf := range m.files.InUse() {
		lf.mu.Lock()
		held := len(lf.holds) > 0
		awaited := len(lf.waiters) > 0
		if wake && awaited {
			lf.wakeLocal()
		}
		lf.mu.Unlock()
		if held || awaited {
			busy = true
			lf.Verify()
			lf.OS.Touch(touchAge) // Cleaners of /tmp remove old files.
		}
		m.files.Put(lf)
	}
	return busy
}
