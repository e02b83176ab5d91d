package wire

import "time"

// A renewal that finds no idle connection needs a login, which takes up to four round trips. A slow server or a
// busy process has no time for these. There the renewal is parked instead, and gets the connection of the next pipeline
// that has its reply. That pipeline may be on a dead connection, so a renewal does log in if
// others have been parked for a round trip.

// park holds a batch of renewals back until a pipeline in flight frees its connection, if that is likely to be
// faster than a login on a new one. It reports whether it did. The caller holds n.mu.
func (n *node) park(batch []*Call) bool {
	if !batch[0].isRenewal() {
		return false
	}
	if n.executing == 0 || n.idlePipelineConns() > 0 {
		return false // There is no pipeline to wait for, or no need to.
	}
	if !n.isSlow() && time.Since(n.lastReply) < minFirstTimeout {
		return false // The server replies promptly, so a login is quick.
	}
	if len(n.parked) == 0 {
		batch[0].queuedAt = time.Now()
	} else if time.Since(n.parked[0].queuedAt) > time.Duration(n.roundTrip.Load()) {
		return false // Others have waited for a round trip, so the pipelines may be on dead connections.
	}
	n.parked = append(n.parked, batch...)
	return true
}

// unpark records the end of a worker's pipeline, and returns the renewals to send now.
func (n *node) unpark() (batch []*Call) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.executing--
	if n.executing == 0 || !n.unresponsive.Load() {
		batch = n.parked
		n.parked = nil
	}
	return batch
}

// sendParked is called by a worker after each pipeline. If there are parked renewals, it sends them before another
// goroutine can take the connection, and reports that a new worker has replaced the caller.
func (n *node) sendParked() (replaced bool) {
	batch := n.unpark()
	if len(batch) == 0 {
		return false
	}
	n.wg.Go(n.work)
	n.execute(batch, func() {})
	return true
}

// sendParkedAfterLateReply is for a request whose reply no longer counts, so that no worker calls sendParked. Its
// connection is free all the same, and works. When a server has just become slow, most replies are of this kind, and a
// renewal that waited for a timely one would outlast its lease.
func (n *node) sendParkedAfterLateReply() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if batch := n.parked; len(batch) > 0 {
		n.parked = nil
		n.wg.Go(func() { n.execute(batch, func() {}) })
	}
}
