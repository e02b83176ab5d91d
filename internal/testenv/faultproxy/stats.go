package faultproxy

// Stats counts what went through the proxy since it started.
type Stats struct {
	Connections int // accepted
	Turns       int // see [Proxy.Turns]
	Chunks      [2]int
	Bytes       [2]int
}

// Stats returns the counts until now, of all connections together. Chunks and
// Bytes are indexed by [Direction] and count what was read, also if a hook lost
// it.
func (p *Proxy) Stats() Stats {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stats
}

// OpenConnections returns how many connections are open now.
func (p *Proxy) OpenConnections() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.conns)
}

// Turns returns how many times a client sent data first, or after the server had last sent
// some. For a client that waits for its reply this is the number of round trips; requests
// sent together, before the proxy has seen any reply, are one turn. A turn is counted when
// its request passes, so the count is complete when the client has the reply.
func (p *Proxy) Turns() int { return p.Stats().Turns }

// count records a chunk that was read from c and returns the hook to ask.
func (p *Proxy) count(c *conn, d Direction, size int) Hook {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d == Up && !c.clientSentLast {
		p.stats.Turns++
	}
	c.clientSentLast = d == Up
	p.stats.Chunks[d]++
	p.stats.Bytes[d] += size
	return p.hook
}
