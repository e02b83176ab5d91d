package sentinel

import (
	"cmp"
	"slices"
)

// A choice is a master and the epoch of the failover that made it one. The zero value is
// no master.
type choice struct {
	addr  string
	epoch int64
}

// A report is what one sentinel says about the master. It is immutable once it has been recorded.
type report struct {
	choice
	runID   string   // of the master's process, or "" if the sentinel does not know it yet
	servers []string // the master and its replicas, which include former masters
	peers   []string // the other sentinels
}

// monitors reports whether the sentinel has that server in its replication group.
func (r *report) monitors(addr string) bool {
	return r.addr == addr || slices.Contains(r.servers, addr)
}

// choose returns the master to use. given has an entry for each sentinel of the Config,
// nil if that sentinel has no reply; discovered has the replies of the others.
//
// Processes exclude each other only if they choose alike, so a running process chooses what
// a new one would:
//
//  1. The given sentinels decide: the greatest epoch wins, then the most votes, then the
//     greatest address.
//  2. A discovered sentinel may only be ahead of them. Its greater epoch wins if it monitors
//     the server that they name. A sentinel of another deployment does not, whatever its
//     address and the name of its master are.
//
// The past matters in one way: unless most of the given sentinels reply, the current master
// is left only for a greater epoch. A minority may be cut off together with a former master.
// A majority that names a smaller epoch has been configured anew, and its epochs start again.
func choose(current choice, given, discovered []*report) choice {
	best, replied := bestReported(given)
	majorityReplied := replied > len(given)/2
	if current.addr != "" && best.epoch <= current.epoch && !majorityReplied {
		best = current
	}
	named := best.addr
	for _, r := range discovered {
		if r.epoch > best.epoch && r.monitors(named) {
			best = r.choice
		}
	}
	return best
}

// bestReported returns the master with the greatest epoch, then the most votes, then the greatest address, and
// the number of reports that are not nil.
func bestReported(reports []*report) (best choice, replied int) {
	votes := make(map[choice]int)
	for _, r := range reports {
		if r != nil {
			votes[r.choice]++
			replied++
		}
	}
	for c := range votes {
		order := cmp.Or(cmp.Compare(c.epoch, best.epoch), cmp.Compare(votes[c], votes[best]), cmp.Compare(c.addr, best.addr))
		if order > 0 {
			best = c
		}
	}
	return best, replied
}
