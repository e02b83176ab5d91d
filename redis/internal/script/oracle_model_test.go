package script

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// The model's durations, in ms, are long because keys also expire by the server's real
// clock, and a trial on a busy machine takes seconds.
const (
	modelLease     = 1000_000
	modelClaimTime = 300_000
	modelWait      = 900_000
)

type modelHolder struct {
	mode  string
	until int64 // ms
	token int64
}

type modelWaiter struct {
	record string
	ticket int64
}

// A model is the expected state of one object.
type model struct {
	now            int64 // µs
	lock           bool  // a Lock, stored as a string
	holders        map[string]*modelHolder
	queue          []modelWaiter // in order
	alive          map[string]int64
	saysSubscribed map[string]bool // the processes that say they are subscribed
	last           int64
	listening      map[string]bool // the processes that really are subscribed
	expired        map[string]bool // ended by their deadlines, and perhaps not removed yet
	state          string          // the key
	grants         int             // the most grants per script call
	dead           int             // the most dead waiters skipped per script call

	sent []string // to the processes: channel and message
}

func (m *model) ms() int64 { return m.now / 1000 }

func (m *model) nextToken() int64 {
	m.last = max(m.last+1, m.now)
	return m.last
}

func (m *model) purge() {
	maps.DeleteFunc(m.holders, func(attemptID string, h *modelHolder) bool {
		if h.until <= m.ms() {
			m.expired[attemptID] = !m.lock
			return true
		}
		return false
	})
}

func (m *model) fits(mode string, limit int) bool {
	for _, h := range m.holders {
		if mode == "w" || h.mode == "w" {
			return false
		}
	}
	return limit == 0 || len(m.holders) < limit || len(m.holders) == 0
}

// promote reports whether a semaphore has admitted everybody who waits and fits.
func (m *model) promote() (settled bool) {
	m.purge()
	spare, grants, stuck := m.dead, 0, false
	admit := func(f []string) {
		grants++
		token := m.nextToken()
		m.holders[f[0]+"|"+f[1]] = &modelHolder{f[2], m.ms() + modelClaimTime, token}
		m.sent = append(m.sent, fmt.Sprintf("%s G|%s|%d|%d|%d|%s", f[0], f[1], token, m.ms(), modelClaimTime, m.state))
	}
	for len(m.queue) > 0 && spare > 0 && grants < m.grants && !(m.lock && len(m.holders) > 0) {
		f := strings.Split(m.queue[0].record, "|")
		limit, _ := strconv.Atoi(f[3])
		switch alive := m.alive[f[0]] > m.ms(); {
		case alive && !m.fits(f[2], limit):
			if limit == 0 {
				return false
			}
			stuck = true
		case alive && (!m.saysSubscribed[f[0]] || m.listening[f[0]]):
			admit(f)
		default:
			delete(m.alive, f[0])
			spare--
		}
		if stuck {
			break
		}
		m.queue = m.queue[1:]
	}
	if stuck { // Those behind it may have a larger limit.
		settled = len(m.queue) < m.dead
		for i, n := 0, min(len(m.queue), m.dead); n > 0; n-- {
			f := strings.Split(m.queue[i].record, "|")
			limit, _ := strconv.Atoi(f[3])
			if grants == m.grants || m.alive[f[0]] <= m.ms() || !m.fits(f[2], limit) {
				i++
				continue
			}
			m.queue = slices.Delete(m.queue, i, i+1)
			if m.saysSubscribed[f[0]] && !m.listening[f[0]] {
				delete(m.alive, f[0])
			} else {
				admit(f)
			}
		}
	}
	if n := len(m.queue); n > 0 && !(m.lock && len(m.holders) > 0) && (spare == 0 || grants == m.grants) {
		f := strings.Split(m.queue[n-1].record, "|")
		m.sent = append(m.sent, f[0]+" N|"+f[1])
	}
	m.tidy()
	return settled && grants < m.grants
}

func (m *model) tidy() {
	if len(m.queue) == 0 {
		clear(m.alive)
	}
}

func (m *model) rank(record string) int {
	return slices.IndexFunc(m.queue, func(w modelWaiter) bool { return w.record == record })
}

func (m *model) unqueue(record string) bool {
	i := m.rank(record)
	if i >= 0 {
		m.queue = slices.Delete(m.queue, i, i+1)
	}
	return i >= 0
}

// acquire returns the token, or the ticket and the rank.
func (m *model) acquire(attemptID, record, ticket, mode string, limit int) (token, place int64, rank int) {
	m.purge()
	settled := false
	if !m.lock || len(m.holders) == 0 {
		if len(m.queue) > 0 {
			settled = m.promote()
		}
	}
	if h := m.holders[attemptID]; h != nil {
		h.until = m.ms() + modelLease
		m.unqueue(record)
		return h.token, 0, 0
	}
	if (len(m.queue) == 0 || settled && !m.lock) && m.fits(mode, limit) {
		m.unqueue(record)
		f := m.nextToken()
		m.holders[attemptID] = &modelHolder{mode, m.ms() + modelLease, f}
		return f, 0, 0
	}
	if ticket == "" {
		return 0, 0, -1
	}
	if i := m.rank(record); i >= 0 {
		place = m.queue[i].ticket
	} else {
		if place, _ = strconv.ParseInt(ticket, 10, 64); place == 0 {
			place = m.now
			if n := len(m.queue); n > 0 {
				place = max(place, m.queue[n-1].ticket+1)
			}
		}
		m.queue = append(m.queue, modelWaiter{record, place})
		slices.SortFunc(m.queue, func(a, b modelWaiter) int {
			if a.ticket != b.ticket {
				return int(a.ticket - b.ticket)
			}
			return strings.Compare(a.record, b.record)
		})
	}
	inst, _, _ := strings.Cut(record, "|")
	m.alive[inst], m.saysSubscribed[inst] = m.ms()+modelWait, strings.HasSuffix(record, "|1")
	return 0, place, m.rank(record)
}

func (m *model) release(attemptID string) int64 {
	m.purge()
	h := m.holders[attemptID]
	delete(m.holders, attemptID)
	if len(m.queue) > 0 {
		m.purge()
		if !m.lock || len(m.holders) == 0 {
			m.promote()
		}
	}
	if h == nil {
		return 0
	}
	return 1
}

func (m *model) cancel(attemptID, record string) int64 {
	var r int64
	if m.unqueue(record) {
		r = 1
	}
	m.purge()
	if m.holders[attemptID] != nil {
		r = 2
	}
	delete(m.holders, attemptID)
	m.tidy()
	if len(m.queue) > 0 && !(m.lock && len(m.holders) > 0) {
		m.promote()
	}
	return r
}

func (m *model) poll(inst string, listens bool, records []string) []int64 {
	if len(m.queue) > 0 {
		m.alive[inst], m.saysSubscribed[inst] = m.ms()+modelWait, listens
	}
	m.purge()
	if !m.lock || len(m.holders) == 0 {
		m.promote()
	}
	var out []int64
	for _, record := range records {
		f := strings.Split(record, "|")
		state := int64(0)
		if i := m.rank(record); i >= 0 {
			state = -1 - int64(i)
		} else if h := m.holders[f[0]+"|"+f[1]]; h != nil {
			state = h.token
		}
		out = append(out, state)
	}
	return out
}

func (m *model) extend(attemptID string) int64 {
	h := m.holders[attemptID]
	if h == nil || h.until <= m.ms() {
		return 0
	}
	h.until = m.ms() + modelLease
	return 1
}

// breakHolds ends the holds with these attempt IDs, or all if none are given.
func (m *model) breakHolds(attemptIDs ...string) (ended int64) {
	m.purge()
	for attemptID := range m.holders {
		if len(attemptIDs) > 0 && !slices.Contains(attemptIDs, attemptID) {
			continue
		}
		inst, seq, _ := strings.Cut(attemptID, "|")
		m.sent = append(m.sent, inst+" L|"+seq)
		delete(m.holders, attemptID)
		ended++
	}
	if !m.lock || len(m.holders) == 0 {
		m.promote()
	}
	return ended
}
