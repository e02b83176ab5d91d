package holds

import "time"

// A headroom is what a pool knows of the connections that its server has to spare; see session.Facts.Headroom. Only a
// login tells, so the pool opens a few sessions at a time, and each brings the next count. Guarded by the pool's lock.
type headroom struct {
	spare     int           // by the last count; 0 before the first
	countedAt time.Time     // when that login ended
	dials     int           // in progress, for waits
	dialEnded chan struct{} // closed when the next of these ends; or nil
}

const (
	// recountAfter is the time between two logins for waits while the server is nearly full. Each counts again.
	recountAfter = 5 * time.Second

	// dialShare is the part of the spare connections that one pool opens at once: a quarter. Other processes may
	// be doing the same, by the same count.
	dialShare = 4
)

// exhausted reports whether the last login has found the server more than three quarters full.
func (h *headroom) exhausted() bool { return h.spare < 0 }

// recountIsDue reports whether a pool may dial although the headroom is exhausted.
func (h *headroom) recountIsDue() bool {
	return h.dials == 0 && time.Since(h.countedAt) >= recountAfter
}

// allowsDial reports whether another dial may begin before those in progress have counted. One always may.
func (h *headroom) allowsDial() bool { return h.dials < max(1, h.spare/dialShare) }

func (h *headroom) beginDial() { h.dials++ }

func (h *headroom) endDial() {
	h.dials--
	if h.dialEnded != nil {
		close(h.dialEnded)
		h.dialEnded = nil
	}
}

// nextDialEnd returns a channel that is closed when a dial ends.
func (h *headroom) nextDialEnd() <-chan struct{} {
	if h.dialEnded == nil {
		h.dialEnded = make(chan struct{})
	}
	return h.dialEnded
}

// record stores the count of a login.
func (h *headroom) record(spare int) {
	h.spare = spare
	h.countedAt = time.Now()
}
