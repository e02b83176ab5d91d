package redlockmodel

// quorum returns the votes that a hold needs.
func (m *Model) quorum() int {
	if m.Rules.Majority {
		return nodes/2 + 1
	}
	return 1
}

// leaseTicks returns how long a client considers a lease valid.
func (m *Model) leaseTicks() uint8 {
	if m.Drift && m.Rules.Margin {
		return uint8(m.Lease) - 1
	}
	return uint8(m.Lease)
}

// A visitor is called with each state that may follow.
type visitor func(how stepText, s state)

// steps visits every state that may follow s.
func (m *Model) steps(s *state, visit visitor) {
	m.ticks(s, visit)
	for i := range s.nodes {
		m.arrivals(s, i, visit)
		if int(s.restarts) < m.Restarts {
			m.restart(*s, i, m.Rules.Guard, "server %d restarts empty", visit)
			m.restart(*s, i, m.Rules.GuardRestored, "server %d restarts from a snapshot without its votes", visit)
		}
	}
	for c := range s.clients {
		m.clientSteps(s, c, visit)
	}
}

// restart makes a server lose its votes. Unless it is guarded it votes again at once.
func (m *Model) restart(n state, i int, guarded bool, how string, visit visitor) {
	n.restarts++
	n.nodes[i].owner, n.nodes[i].left, n.nodes[i].register = 0, 0, 0
	if guarded {
		n.nodes[i].quarantine = uint8(m.Lease)
	}
	visit(describe(how, i), n)
}

// ticks advances the time. The clock of a client may miss a tick.
func (m *Model) ticks(s *state, visit visitor) {
	for slow := -1; slow < clients; slow++ {
		if slow >= 0 && (!m.Drift || s.clients[slow].missed || s.clients[slow].valid == 0) {
			continue
		}
		n := *s
		for i := range n.nodes {
			x := &n.nodes[i]
			if x.left > 0 {
				if x.left--; x.left == 0 {
					x.owner = 0
				}
			}
			x.quarantine = decrement(x.quarantine)
		}
		for c := range n.clients {
			if c == slow {
				n.clients[c].missed = true
				continue
			}
			n.clients[c].valid = decrement(n.clients[c].valid)
			n.clients[c].pending = decrement(n.clients[c].pending)
		}
		visit(describe("tick"), n)
	}
}

func decrement(v uint8) uint8 {
	if v > 0 {
		return v - 1
	}
	return 0
}

// arrivals lets messages to one server arrive.
func (m *Model) arrivals(s *state, i int, visit visitor) {
	for c := range s.clients {
		for attempt := uint8(1); attempt <= maxAcquires; attempt++ {
			bit := uint8(1) << (attempt - 1)
			if s.nodes[i].acquires[c]&bit != 0 {
				n := *s
				n.nodes[i].acquires[c] &^= bit
				m.acquire(n, i, c, attempt, visit)
			}
			if s.nodes[i].repeats[c]&bit != 0 {
				n := *s
				n.nodes[i].repeats[c] &^= bit
				m.acquire(n, i, c, attempt, visit)
			}
			if s.nodes[i].releases[c]&bit != 0 {
				m.release(s, i, c, attempt, visit)
			}
			if s.nodes[i].extends[c]&bit != 0 {
				m.extend(s, i, c, attempt, visit)
			}
		}
		if s.nodes[i].raise[c] {
			m.raise(s, i, c, visit)
		}
	}
}

// acquire lets a request for a vote arrive, and its reply come back or be lost.
func (m *Model) acquire(n state, i, c int, attempt uint8, visit visitor) {
	x, me := &n.nodes[i], m.owner(c, attempt)
	if x.quarantine > 0 || x.owner != 0 && x.owner != me {
		visit(describe("server %d refuses client %d", i, c), n)
		return
	}
	if m.Tokens && x.owner != me {
		x.register++
	}
	x.owner, x.left = me, uint8(m.Lease)
	visit(describe("server %d grants client %d, which does not hear of it", i, c), n)
	if k := &n.clients[c]; k.attempt == attempt && k.phase == asking && m.inTime(k) {
		x.voted[c], x.value[c] = true, x.register
		visit(describe("server %d grants client %d", i, c), n)
	}
}

// release delivers a release. The release stays in flight for as long as the request may
// still arrive: a client resends it once the server has begun to refuse that request as too
// late.
func (m *Model) release(s *state, i, c int, attempt uint8, visit visitor) {
	n := *s
	x := &n.nodes[i]
	bit := uint8(1) << (attempt - 1)
	late := (x.acquires[c]|x.extends[c])&bit == 0 && (x.repeats[c]&bit == 0 || !m.Rules.EveryRequest)
	if late {
		x.releases[c] &^= bit
	}
	if x.owner == m.owner(c, attempt) || !m.Rules.AttemptCheck {
		x.owner, x.left = 0, 0
	} else if !late {
		return
	}
	visit(describe("server %d frees what client %d had", i, c), n)
}

// extend delivers an extension, which also requests a missing vote again.
func (m *Model) extend(s *state, i, c int, attempt uint8, visit visitor) {
	n := *s
	x, me := &n.nodes[i], m.owner(c, attempt)
	x.extends[c] &^= 1 << (attempt - 1)
	if x.owner != me && (x.owner != 0 && m.Rules.RefillCheck || x.quarantine > 0 && m.Rules.GuardRefill) {
		visit(describe("server %d does not extend client %d", i, c), n)
		return
	}
	x.owner, x.left = me, uint8(m.Lease)
	visit(describe("server %d extends client %d, which does not hear of it", i, c), n)
	if k := &n.clients[c]; k.attempt == attempt && k.phase == holding && m.inTime(k) {
		x.extended[c] = true
		visit(describe("server %d extends client %d", i, c), n)
	}
}

// raise delivers the write-back of a token.
func (m *Model) raise(s *state, i, c int, visit visitor) {
	n := *s
	x, k := &n.nodes[i], &n.clients[c]
	x.raise[c] = false
	if x.owner != m.owner(c, k.attempt) {
		visit(describe("server %d does not take the token of client %d", i, c), n)
		return
	}
	x.register = max(x.register, k.token)
	visit(describe("server %d takes the token %d of client %d, which does not hear of it", i, int(k.token), c), n)
	if k.phase == raising {
		x.raised[c] = true
		visit(describe("server %d takes the token %d of client %d", i, int(k.token), c), n)
	}
}
