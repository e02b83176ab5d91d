package redlock

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A sight is what the servers have said of one object.
type sight struct {
	kind    core.Kind
	name    string
	limit   int64
	holders map[string]*seen
	waiters map[string]*seen
}

func newSight(kind core.Kind, name string) *sight {
	return &sight{kind: kind, name: name, holders: make(map[string]*seen), waiters: make(map[string]*seen)}
}

// A seen is what the servers' votes tell about one acquire.
type seen struct {
	inst   string
	shared bool
	votes  int
	fences []uint64 // that the servers have stored for it
	until  []time.Time
	ticket int64
}

// see adds the answer of one server.
func (s *sight) see(r wire.Reply) {
	s.limit = max(s.limit, r.Number(1))
	for i := range r.List(2) {
		one := r.List(2).List(i)
		mode, token := server.SplitMember(s.kind, one.Text(0))
		h := of(s.holders, token)
		h.votes++
		h.shared = s.kind == core.KindRWLock && mode == "r"
		h.fences = append(h.fences, uint64(one.Number(1)))
		if left := one.Number(2); left >= 0 {
			h.until = append(h.until, time.UnixMilli(r.Number(0)+left))
		}
	}
	waiters := r.List(3)
	for i := 0; i+1 < len(waiters); i += 2 {
		if waiters.Number(i+1) == holderTicket {
			continue // A holder that lacks this vote.
		}
		inst, seq, mode := script.ParseRecord(waiters.Text(i))
		w := of(s.waiters, inst+"|"+seq)
		w.shared = s.kind == core.KindRWLock && mode == "r"
		if ticket := waiters.Number(i + 1); w.ticket == 0 || ticket < w.ticket {
			w.ticket = ticket
		}
	}
}

// acquireOf returns what the tokens of one acquire have in common.
func acquireOf(token string) string {
	inst, seq, ours := strings.Cut(token, "|")
	if n, err := strconv.ParseUint(seq, 36, 64); ours && err == nil {
		return inst + "|" + strconv.FormatUint(n>>seriesBits, 36)
	}
	return token
}

// token returns the fencing token: the one that a majority has stored for the hold. A
// vote that joined later may have drawn a greater one, which nobody uses. If none has
// a majority the hold is about to get one, which is no smaller than any of these.
func (h *seen) token(quorum int) uint64 {
	votes := make(map[uint64]int)
	for _, f := range h.fences {
		if votes[f]++; votes[f] >= quorum {
			return f
		}
	}
	return slices.Max(h.fences)
}

// of finds the acquire that a token belongs to.
func of(all map[string]*seen, token string) *seen {
	inst, _, ours := strings.Cut(token, "|")
	key := acquireOf(token)
	if all[key] == nil {
		all[key] = &seen{inst: inst}
		if !ours {
			all[key].inst = ""
		}
	}
	return all[key]
}
