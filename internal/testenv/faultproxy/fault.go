package faultproxy

import "time"

// SetDelay delays every chunk in direction d by the given time. Chunks keep their order
// and are delayed concurrently, as on a long cable: a pipelined conversation pays the
// delay once, not once for each chunk.
func (p *Proxy) SetDelay(d Direction, by time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delay[d] = by
}

// SetRoundTrip spreads a round-trip time evenly over both directions.
func (p *Proxy) SetRoundTrip(rtt time.Duration) {
	p.SetDelay(Up, rtt/2)
	p.SetDelay(Down, rtt-rtt/2)
}

// Stall stops one direction: its bytes are kept, not lost, and delivered after
// [Proxy.Resume]. With both directions stalled the network is a black hole that may heal:
// connections stay open, nobody gets an error, nothing arrives. New connections are still
// accepted, as the kernel does it for the proxy.
func (p *Proxy) Stall(d Direction) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stalled[d] == nil {
		p.stalled[d] = make(chan struct{})
	}
}

// Resume ends a stall.
func (p *Proxy) Resume(d Direction) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stalled[d] != nil {
		close(p.stalled[d])
		p.stalled[d] = nil
	}
}

// BlackHole stalls both directions; [Proxy.Heal] ends it.
func (p *Proxy) BlackHole() {
	p.Stall(Up)
	p.Stall(Down)
}

// CutAfter lets n more bytes pass in one direction, over all connections, and then ends
// each connection at its next byte: the other side gets a part of a message, or none of
// it. A negative n removes the limit.
func (p *Proxy) CutAfter(d Direction, n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.limited[d], p.left[d] = n >= 0, n
}

// room returns how many of the bytes may pass in that direction, and counts them.
func (p *Proxy) room(d Direction, size int) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.limited[d] {
		return size
	}
	size = min(size, p.left[d])
	p.left[d] -= size
	return size
}

// Heal removes every fault: stalls, delays, refusal, limit and hook. What was lost stays
// lost.
func (p *Proxy) Heal() {
	p.Resume(Up)
	p.Resume(Down)
	p.SetRoundTrip(0)
	p.Refuse(false)
	p.HangNew(false)
	p.CutAfter(Up, -1)
	p.CutAfter(Down, -1)
	p.SetHook(nil)
}

// Cut resets every open connection, on both sides.
func (p *Proxy) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		c.cut()
	}
}

// Refuse makes the proxy reset new connections at once, or accept them again. Open ones
// are left alone.
func (p *Proxy) Refuse(refuse bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refuse = refuse
}

// Silence makes the open connections lose all further data for good, as when the server's machine has lost power.
// Their clients do not learn if the server ends. New connections are left alone.
func (p *Proxy) Silence() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		c.silent.Store(true)
	}
}

// HangNew makes the proxy accept new connections and never serve them, or serve new ones again. Open ones
// are left alone.
func (p *Proxy) HangNew(hang bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hangNew = hang
}

// SetTarget sends new connections to another server, as a balancer does after a failover.
// Open ones stay where they are.
func (p *Proxy) SetTarget(addr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.target = addr
}

// KeepLastReplies turns a server's reset into an orderly end. Otherwise the reset may overtake what the server
// has sent just before, such as an alert of TLS.
func (p *Proxy) KeepLastReplies() { p.keepsLastReplies.Store(true) }

// SetHook lets hook decide about every chunk from now on; nil forwards them all.
func (p *Proxy) SetHook(hook Hook) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hook = hook
}

// delayOf returns the delay of one direction now.
func (p *Proxy) delayOf(d Direction) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.delay[d]
}

// stallOf returns a channel that is closed when the direction's stall ends, or nil if it
// is not stalled.
func (p *Proxy) stallOf(d Direction) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stalled[d]
}
