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

// A voteSnapshot is what the servers have reported about one object.
type voteSnapshot struct {
	kind    core.Kind
	name    string
	limit   int
	holders map[string]*acquireVotes
	waiters map[string]*acquireVotes
}

func newVoteSnapshot(kind core.Kind, name string) *voteSnapshot {
	return &voteSnapshot{kind: kind, name: name, holders: make(map[string]*acquireVotes), waiters: make(map[string]*acquireVotes)}
}

// acquireVotes are the votes, or the queue entries, of one acquire.
type acquireVotes struct {
	providerID string
	shared     bool
	tokens     []uint64    // the fencing token of each vote
	until      []time.Time // the end of each vote that has a lease
	ticket     int64       // the earliest of its queue entries
}

// add merges the reply of one server into the snapshot, by acquire. The number of an entry is a holder's fencing
// token, or a waiter's ticket. A waiter in several queues keeps its earliest ticket.
func (s *voteSnapshot) add(r wire.Reply) {
	one := server.ParseSnapshot(s.kind, r)
	s.limit = max(s.limit, one.Limit)
	for _, e := range one.Holders {
		h := acquireEntry(s.holders, e)
		h.tokens = append(h.tokens, uint64(e.Number))
		if !e.Until.IsZero() {
			h.until = append(h.until, e.Until)
		}
	}
	for _, e := range one.Waiters {
		if e.Number == holderTicket {
			continue // This is no waiter, but a holder that queues for a vote which it lacks.
		}
		if w := acquireEntry(s.waiters, e); w.ticket == 0 || e.Number < w.ticket {
			w.ticket = e.Number
		}
	}
}

// acquireOf returns what the attempt IDs of one acquire have in common.
func acquireOf(attemptID string) string {
	providerID, seq, ours := strings.Cut(attemptID, "|")
	if n, err := strconv.ParseUint(seq, 36, 64); ours && err == nil {
		return providerID + "|" + strconv.FormatUint(n>>seriesBits, 36)
	}
	return attemptID
}

// token returns the fencing token: the one that a majority has stored for the hold. A
// vote that joined later may have generated a greater one, which nobody uses. If no token has a
// majority, the hold is about to get a token, which is no smaller than any of these.
func (a *acquireVotes) token(quorum int) uint64 {
	votes := make(map[uint64]int)
	for _, f := range a.tokens {
		votes[f]++
		if votes[f] >= quorum {
			return f
		}
	}
	return slices.Max(a.tokens)
}

// acquireEntry finds the acquire that an attempt ID belongs to.
func acquireEntry(all map[string]*acquireVotes, e server.Entry) *acquireVotes {
	key := acquireOf(e.AttemptID)
	if all[key] == nil {
		all[key] = &acquireVotes{shared: e.Shared}
		if providerID, ours := script.ProviderOf(e.AttemptID); ours {
			all[key].providerID = providerID
		}
	}
	return all[key]
}
