package queue

import (
	"sync"
	"time"

	"github.com/distlock/distlock-go/file/internal/lockfile"
)

// The holder of a gate writes a heartbeat every heartbeatInterval, and is overtaken when it
// has written none for stallTimeout.
const (
	heartbeatInterval = time.Second
	stallTimeout      = 5 * time.Second
)

// A gate is the lock that the next waiter for an object holds, so that nobody overtakes that waiter; see [queue].
// A value of this type stands for a gate that is locked.
type gate struct {
	env  *Env
	file *lockfile.File

	mu    sync.Mutex
	timer *time.Timer // of the next heartbeat; nil unless the holder is announced
}

// announce records in the gate file which waiter has locked it, and so is next in line, and starts that waiter's
// heartbeat. Inspect and other waiters read the record. shared says that the waiter wants a read lock; limit is
// that of the semaphore, or 0.
func (g *gate) announce(shared bool, limit int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	p := g.file.Page
	now := time.Now()
	g.file.Access(func() {
		// An older release of this library may reuse the entry, and leave this limit and heartbeat in place. So
		// each of the two has a stamp, and is valid only while that equals the time of the entry.
		stamp := uint64(now.UnixNano())
		if limit > 0 {
			p.Store(lockfile.AtEntries+lockfile.EntryLimit, uint64(limit))
			p.Store(lockfile.AtEntries+lockfile.EntryLimitStamp, stamp)
		}
		p.Store(lockfile.AtEntries+lockfile.EntryHeartbeat, stamp)
		p.Store(lockfile.AtEntries+lockfile.EntryHeartbeatStamp, stamp)
		// Even a reader locks the gate file exclusively, so every waiter uses the entry for that file's
		// exclusive holder.
		const entry = 0
		const token = 0 // a waiter has none
		g.env.Owner.WriteEntry(p, entry, token, now, shared)
	})
	g.timer = time.AfterFunc(heartbeatInterval, g.heartbeat)
}

func (g *gate) heartbeat() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.timer != nil { // Otherwise the gate was unlocked, and its file may be closed.
		g.file.Access(func() { g.file.Page.Store(lockfile.AtEntries+lockfile.EntryHeartbeat, uint64(time.Now().UnixNano())) })
		g.timer.Reset(heartbeatInterval)
	}
}

// unlock unlocks the gate, which admits the next waiter.
func (g *gate) unlock() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.timer != nil {
		g.timer.Stop()
		g.timer = nil
		g.file.Access(func() { g.file.Page.Store(lockfile.AtEntries+lockfile.EntryLive, 0) })
	}
	g.file.Unlock()
	g.env.Files.Put(g.file)
}

// gateField returns a stamped field of the entry of a gate's holder, or 0 if it has written none.
func gateField(lf *lockfile.File, field, stamp int) (value uint64) {
	lf.Access(func() {
		word := func(at int) uint64 { return lf.Page.Load(lockfile.AtEntries + at) }
		if word(lockfile.EntryLive) == 1 && word(stamp) == word(lockfile.EntrySince) {
			value = word(field)
		}
	})
	return value
}

// setGated makes new arrivals check the gate before they try the object.
func setGated(main *lockfile.File) { storeGated(main, true) }

// clearGated lets new arrivals try the object at once.
func clearGated(main *lockfile.File) { storeGated(main, false) }

// storeGated writes the gated flag of a main file. The flag is a hint, so a failure is no error.
func storeGated(main *lockfile.File, on bool) {
	main.Access(func() {
		was := main.Page.Load(lockfile.AtGated) == 1
		if was != on {
			main.Page.Store(lockfile.AtGated, lockfile.Bit(on))
		}
	})
}

func isGated(main *lockfile.File) (on bool) {
	main.Access(func() { on = main.Page.Load(lockfile.AtGated) == 1 })
	return on
}
