package redlockmodel

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/distlock/distlock-go/core/locktest"
)

// valueRules are the rules by which redis/internal/redlock/value.go and redlock_value.lua
// store the value of a lock. The zero value has none.
type valueRules struct {
	votes  bool // a server executes a writer's step only while the writer has its vote
	raise  bool // the promise to a writer raises the server's last token
	tokens bool // a token that is stored is a promise
	last   bool // a reader takes the value of the latest accepted ballot, not of an arbitrary one
	write  bool // a reader writes back what it returns
	quiet  bool // one read is enough only on servers that have promised no later ballot
	alike  bool // and that refuse ballots up to the same point
}

func (r valueRules) all() valueRules { return valueRules{true, true, true, true, true, true, true} }

// A valueServer is a server that stores a value. There are two holders: holder 1 writes the
// value 1 and loses the lock meanwhile; then holder 2 acquires and writes the value 2.
type valueServer struct {
	holder, lastToken  int
	promised, accepted [2]int // ballots: epoch and number
	value              int
}

func after(a, b [2]int) bool { return a[0] > b[0] || a[0] == b[0] && a[1] > b[1] }

// A valueModel has the servers of a value, and the messages in flight: each arrives after
// some delay, or never.
type valueModel struct {
	valueRules
	*rand.Rand
	servers  [nodes]valueServer
	messages []func()
	now      int
	votes2   [nodes]int // the tokens that holder 2 has generated
	begun2   int        // when its hold began; 0: not yet
	events   []read
}

// A read is a completed read or a confirmed write.
type read struct{ from, to, value int }

// send queues a message. One in four is slow: others overtake it.
func (m *valueModel) send(f func()) {
	if m.IntN(4) > 0 {
		m.messages = append(m.messages, f)
		return
	}
	left := m.IntN(30)
	var wait func()
	wait = func() {
		if left--; left > 0 {
			m.messages = append(m.messages, wait)
			return
		}
		f()
	}
	m.messages = append(m.messages, wait)
}

// latestPromise returns the latest ballot that a server has promised.
func (m *valueModel) latestPromise(x *valueServer) [2]int {
	if token := [2]int{x.lastToken, 0}; m.tokens && after(token, x.promised) {
		return token
	}
	return x.promised
}

// agree models proposer.propose: write is both the value and its holder, or 0 to read.
func (m *valueModel) agree(write int, top [2]int, tries int, done func(value int)) {
	if tries == 6 {
		return
	}
	b := [2]int{top[0], top[1] + 1}
	var value, replies, did int
	var last [2]int
	over, second := false, false
	next := func(accepting bool, x *valueServer, ok bool) {
		if after(m.latestPromise(x), top) {
			top = m.latestPromise(x)
		}
		if replies++; ok {
			did++
			if !accepting && write == 0 && (after(x.accepted, last) || !m.last) {
				last, value = x.accepted, x.value
			}
		}
	}
	again := func() { over = true; m.send(func() { m.agree(write, top, tries+1, done) }) }
	may := func(x *valueServer) bool { return write == 0 || !m.votes || x.holder == write }
	accept := func() {
		second, replies, did = true, 0, 0
		for i := range m.servers {
			m.send(func() {
				x := &m.servers[i]
				ok := may(x) && !after(m.latestPromise(x), b)
				if ok {
					x.promised, x.accepted, x.value = b, b, value
				}
				then := *x
				m.send(func() {
					next(true, &then, ok)
					switch {
					case over:
					case did == quorum:
						over = true
						done(value)
					case replies == nodes:
						again()
					}
				})
			})
		}
	}
	if write != 0 {
		value = write
	}
	for i := range m.servers {
		m.send(func() {
			x := &m.servers[i]
			ok := may(x) && after(b, m.latestPromise(x))
			if ok {
				if write != 0 && m.raise {
					x.lastToken = max(x.lastToken, b[0])
				}
				x.promised = b
			}
			then := *x
			m.send(func() {
				if over || second {
					return
				}
				next(false, &then, ok)
				switch {
				case did == quorum && write == 0 && !m.write:
					over = true
					done(value)
				case did == quorum:
					accept()
				case replies == nodes:
					again()
				}
			})
		})
	}
}

const quorum = nodes/2 + 1

// take makes holder 2 request a server's vote until it gets the vote.
func (m *valueModel) take(i int) {
	m.send(func() {
		x := &m.servers[i]
		if x.holder != 0 {
			m.take(i)
			return
		}
		x.lastToken++
		x.holder = 2
		generated := x.lastToken
		m.send(func() { m.vote(i, generated) })
	})
}

// vote counts a vote for holder 2, which begins when a majority has stored its token.
func (m *valueModel) vote(i, generated int) {
	m.votes2[i] = generated
	count, token := 0, 0
	for _, f := range m.votes2 {
		if f > 0 {
			count, token = count+1, max(token, f)
		}
	}
	if count != quorum {
		return
	}
	stored := 0
	for i, f := range m.votes2 {
		if f == 0 {
			continue
		}
		m.send(func() {
			m.servers[i].lastToken = max(m.servers[i].lastToken, token)
			m.send(func() {
				if stored++; stored != quorum {
					return
				}
				m.begun2 = m.now
				m.read()
				m.send(func() {
					from := m.now
					m.agree(2, [2]int{token, 0}, 0, func(int) { m.events = append(m.events, read{from, m.now, 2}) })
				})
			})
		})
	}
}

// read models proposer.read, without the pauses: any poll may be the last before a ballot.
func (m *valueModel) read() {
	from, top := m.now, [2]int{}
	done := func(value int) { m.events = append(m.events, read{from, m.now, value}) }
	var looks []valueServer
	for _, i := range m.Perm(nodes)[:quorum] {
		m.send(func() {
			looks = append(looks, m.servers[i])
			if s := m.latestPromise(&m.servers[i]); after(s, top) {
				top = s
			}
			switch {
			case len(looks) < quorum:
			case m.agreed(looks):
				done(looks[0].value)
			default:
				m.agree(0, top, 0, done)
			}
		})
	}
}

// agreed is valueReplies.agreed, for the replies of a majority.
func (m *valueModel) agreed(looks []valueServer) bool {
	for _, x := range looks {
		if x.accepted != looks[0].accepted || m.quiet && x.promised != x.accepted || m.alike && m.latestPromise(&x) != m.latestPromise(&looks[0]) {
			return false
		}
	}
	return true
}

// run executes one history, and returns what is wrong with it.
func (m *valueModel) run() string {
	for i := range m.servers {
		// Other clients may have generated tokens that were never used.
		m.servers[i] = valueServer{holder: 1, lastToken: 1 + m.IntN(3)}
		m.send(func() { m.send(func() { m.send(func() { m.servers[i].holder = 0 }) }) })
		m.take(i)
	}
	m.agree(1, [2]int{1, 0}, 0, func(int) { m.events = append(m.events, read{0, m.now, 1}) })
	for range 4 {
		m.send(func() { m.send(func() { m.send(m.read) }) })
	}
	for m.now = 1; len(m.messages) > 0 && m.now < 1000; m.now++ {
		i := m.IntN(len(m.messages))
		f := m.messages[i]
		m.messages[i] = m.messages[len(m.messages)-1]
		m.messages = m.messages[:len(m.messages)-1]
		f()
	}
	for _, a := range m.events {
		for _, b := range m.events {
			switch {
			case a.to >= b.from:
			case a.value > b.value:
				return fmt.Sprintf("the value goes back from %d to %d", a.value, b.value)
			case a.value == 0 && b.value == 1 && m.begun2 > 0 && a.from >= m.begun2:
				return "the value of the former holder appears during the next hold"
			}
		}
	}
	return ""
}

// TestNightlyValue runs random orders of events, and expects a violation whenever a rule is left
// out.
func TestNightlyValue(t *testing.T) {
	daySeed := locktest.Nightly(t)
	t.Parallel()
	try := func(rules valueRules, from, to int) (int, string) {
		for seed := from; seed < to; seed++ {
			l := &valueModel{valueRules: rules, Rand: rand.New(rand.NewPCG(uint64(seed), 1))}
			if wrong := l.run(); wrong != "" {
				return seed, wrong
			}
		}
		return to, ""
	}
	const histories = 5000
	for _, first := range []int{0, 45_000, int(daySeed)} { // Some faults are rare, and the fixed histories have each.
		if seed, wrong := try(valueRules{}.all(), first, first+histories); wrong != "" {
			t.Fatalf("history %d: %s", seed, wrong)
		}
	}
	for _, mutant := range []struct {
		rule  string
		first int
		drop  func(*valueRules)
	}{
		// The violation that raise prevents needs more events than these histories have, so only the
		// proof in redis/internal/redlock/value.go covers that rule.
		{"votes", 0, func(r *valueRules) { r.votes = false }},
		{"tokens", 45_000, func(r *valueRules) { r.tokens = false }},
		{"last", 0, func(r *valueRules) { r.last = false }},
		{"write", 0, func(r *valueRules) { r.write = false }},
		{"quiet", 0, func(r *valueRules) { r.quiet = false }},
		{"alike", 0, func(r *valueRules) { r.alike = false }},
	} {
		rules := valueRules{}.all()
		mutant.drop(&rules)
		n, wrong := try(rules, mutant.first, mutant.first+histories)
		if wrong == "" {
			t.Errorf("without the rule %q nothing goes wrong", mutant.rule)
		}
		t.Logf("without %q, history %d: %s", mutant.rule, n, wrong)
	}
}
