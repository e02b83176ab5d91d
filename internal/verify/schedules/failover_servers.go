package schedules

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core/record"
)

// This file has the servers of a FailoverSchedule and their address. All of it is guarded by failoverRun.mu.

// A failoverServer is one process of a server, from its start to its crash.
type failoverServer struct {
	identity string
	began    time.Time
	ahead    time.Duration // of its clock at the start
	rate     float64       // of its clock
	down     bool
	resets   bool // once the server is down, requests fail instead of getting no reply

	rows   map[string]record.Record
	writes []rowWrite                      // all that have led to rows, for replicas
	locks  map[*failoverConn]*sessionClaim // no replica gets these
}

type rowWrite struct {
	at  time.Time
	key string
	row record.Record
}

// markerRow is the key of the marker.
const markerRow = ".failover"

func (s *failoverServer) now() time.Time {
	return s.began.Add(s.ahead + time.Duration(s.rate*float64(time.Since(s.began)))).Round(0)
}

func (s *failoverServer) marker() string { return string(s.rows[markerRow].Value) }

func (s *failoverServer) write(key string, version uint64, value []byte) {
	row := record.Record{Version: version, Value: slices.Clone(value)}
	s.rows[key] = row
	s.writes = append(s.writes, rowWrite{time.Now(), key, row})
}

// replicate replaces the rows by those that the source had some time ago.
func (s *failoverServer) replicate(source *failoverServer, lag time.Duration) {
	s.writes = slices.DeleteFunc(slices.Clone(source.writes), func(w rowWrite) bool { return time.Since(w.at) < lag })
	clear(s.rows)
	for _, w := range s.writes {
		s.rows[w.key] = w.row
	}
}

// A tenure is the time for which the address may lead to one server.
type tenure struct {
	server *failoverServer
	style  addressStyle // after the server was deposed
	slow   int          // the processes whose number has this parity learn of that late
	ends   time.Time    // no later connection reaches the server; zero for the primary
}

// An addressStyle says which new connections still reach a deposed primary.
type addressStyle int

const (
	promptAddress      addressStyle = iota // none
	alternatingAddress                     // every second one, at random
	slowAddress                            // those of the slow processes
	blindingAddress                        // the same; afterwards these reach no server, so that only the time ends their holds
)

func (f *failoverRun) primary() *failoverServer { return f.tenures[len(f.tenures)-1].server }

// resolve returns the server of a connection that begins now, or nil if it reaches none.
func (f *failoverRun) resolve(p *failoverProcess) *failoverServer {
	now := time.Now()
	reached := len(f.tenures) - 1
	for i, t := range f.tenures[:reached] {
		stale := t.style >= slowAddress && p.id%2 == t.slow
		if t.style == alternatingAddress {
			stale = p.network.IntN(2) == 0
		}
		if stale && now.Before(t.ends) {
			reached = i
			break
		}
		if stale && t.style == blindingAddress && !f.healed && now.Before(t.ends.Add(2*checkTrust)) {
			return nil
		}
	}
	for _, t := range f.tenures[:reached] { // Condition 2 of the proof.
		if limit := now.Add(f.spread); limit.Before(t.ends) {
			t.ends = limit
		}
	}
	return f.tenures[reached].server
}

func (f *failoverRun) newServer(r *rand.Rand) *failoverServer {
	s := &failoverServer{
		identity: fmt.Sprint("server ", len(f.tenures)+1),
		began:    time.Now(),
		ahead:    between(r, 0, f.skew+1),
		rate:     0.9991 + 0.0018*r.Float64(),
		resets:   r.IntN(2) == 0,
		rows:     make(map[string]record.Record),
		locks:    make(map[*failoverConn]*sessionClaim),
	}
	if f.Defect == IdentityShared {
		s.identity = "server"
	}
	return s
}

// longestMove is the time after which the address has moved, even if no connection has reached the new primary.
const longestMove = 15 * time.Second

// promote moves the address to a server.
func (f *failoverRun) promote(next *failoverServer, style addressStyle, r *rand.Rand) {
	old := f.tenures[len(f.tenures)-1]
	old.style = style
	old.slow = r.IntN(2)
	old.ends = time.Now().Add(longestMove)
	f.tenures = append(f.tenures, &tenure{server: next})
	f.notef("%s (clock +%v) follows %s (down: %t); address style %d, parity %d",
		next.identity, next.ahead, old.server.identity, old.server.down, style, old.slow)
}

// injectServerFault replaces the primary, or deletes its marker.
func (f *failoverRun) injectServerFault(r *rand.Rand) {
	old := f.primary()
	next := f.newServer(r)
	lag := between(r, 0, drawOne(r, time.Millisecond, 3*time.Second, 30*time.Second))
	crashes := r.IntN(4) == 0
	style := drawOne(r, promptAddress, alternatingAddress, alternatingAddress, slowAddress, blindingAddress, blindingAddress)
	former := f.mayReturn()
	switch what := r.IntN(8); {
	case what == 0:
		f.notef("the marker is deleted")
		old.write(markerRow, 0, nil)
		return
	case what == 1:
		f.notef("an empty replacement")
	case what == 2:
		f.notef("a restart that loses %v", lag)
		next.replicate(old, lag)
		next.ahead = time.Until(old.now())
		crashes = true
	case what == 3 && former != nil:
		f.notef("%s returns after a restart", former.identity)
		next.replicate(former, 0)
		former.down = true
	case what < 7 && former != nil && !former.down:
		lag = min(lag, time.Since(f.markers[old.marker()].written)) // The successor's marker has arrived.
		f.notef("a failback with a lag of %v", lag)
		next = former
		if f.Defect != FailbackUntouched {
			next.replicate(old, lag)
		}
	default:
		f.notef("a failover with a lag of %v", lag)
		next.replicate(old, lag)
	}
	old.down = crashes
	f.promote(next, style, r)
}

// mayReturn returns the previous primary if condition 5 of the proof lets it return, or nil.
func (f *failoverRun) mayReturn() *failoverServer {
	m := f.markers[f.primary().marker()]
	if len(f.tenures) < 2 || m.server != f.primary() || time.Since(m.written) < f.pause {
		return nil
	}
	return f.tenures[len(f.tenures)-2].server
}

// A markerOrigin is what the simulation knows of a marker, without parsing it.
type markerOrigin struct {
	server  *failoverServer
	found   time.Time // when its writer found the server, by the server's clock
	written time.Time
}
