package server

import (
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/driver"
)

// holdRegistry knows the holds of a provider, so that a message can find one.
type holdRegistry struct {
	mu    sync.Mutex
	holds map[uint64]*Hold

	// Exported holds stay at the server for a lease. The message of their grant may still
	// arrive, and must not cause a release.
	exported map[uint64]bool
	expiries []expiry // of those, in the order of their export
}

type expiry struct {
	seq uint64
	at  time.Time
}

// export unregisters a hold that stays at the server. The pub/sub message of its grant may still arrive, and would
// be taken for an orphan and released. So the hold's number is remembered for a lease.
func (r *holdRegistry) export(h *Hold) {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetExpiredExports(now)
	delete(r.holds, h.seq)
	if h.neverQueued {
		// No message can come. Save the memory: core.HoldFor may export thousands in a second, each for a day.
		return
	}
	r.exported[h.seq] = true
	r.expiries = append(r.expiries, expiry{h.seq, now.Add(h.claimer.lease)})
}

// forgetExpiredExports forgets the oldest exported holds, up to the first whose lease lasts. The caller holds r.mu.
func (r *holdRegistry) forgetExpiredExports(now time.Time) {
	for len(r.expiries) > 0 && r.expiries[0].at.Before(now) {
		delete(r.exported, r.expiries[0].seq)
		r.expiries = r.expiries[1:]
	}
}

// inUse reports whether the grant of an attempt is in use: as a hold, or as an exported one.
func (r *holdRegistry) inUse(seq uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.holds[seq] != nil || r.exported[seq]
}

func (r *holdRegistry) add(h *Hold) {
	r.mu.Lock()
	r.holds[h.seq] = h
	r.mu.Unlock()
}

func (r *holdRegistry) remove(h *Hold) {
	r.mu.Lock()
	delete(r.holds, h.seq)
	r.mu.Unlock()
}

func (r *holdRegistry) find(seq uint64) *Hold {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.holds[seq]
}

func (r *holdRegistry) all() []driver.Claim {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make([]driver.Claim, 0, len(r.holds))
	for _, h := range r.holds {
		all = append(all, h)
	}
	return all
}

func (r *holdRegistry) isEmpty() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.holds) == 0
}

// oldest returns when the oldest hold began, or zero if there is no hold.
func (r *holdRegistry) oldest() (from time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, h := range r.holds {
		if from.IsZero() || h.from.Before(from) {
			from = h.from
		}
	}
	return from
}
