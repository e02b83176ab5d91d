package torture

import "fmt"

// Targets are the numbers of faults that a run must reach.
type Targets struct {
	Kills    int // of processes; half of them must have been in a critical section
	Stops    int // of processes, past the lease, where there is one
	Sessions int // killed sessions, on backends whose holds are sessions
	Refusals int // of fenced transactions; they are counted at the end of each round
	Pruned   int // rows that PruneFences has deleted; counted likewise
}

// Unmet describes the targets that were not reached.
func (r Report) Unmet(f Targets) (lacks []string) {
	want := func(done, wanted int, what string) {
		if done < wanted {
			lacks = append(lacks, fmt.Sprintf("%d of %d %s", done, wanted, what))
		}
	}
	want(r.Kills, f.Kills, "kills")
	want(r.KillsInside, (f.Kills+1)/2, "kills inside")
	want(r.Features[fencedRefusals], f.Refusals, fencedRefusals)
	want(r.Features[prunedFences], f.Pruned, prunedFences)
	if r.lease > 0 {
		want(r.Stops, f.Stops, "stops past the lease")
	}
	if r.sessions {
		want(r.faultCount(classSession), f.Sessions, "sessions killed")
	}
	return lacks
}

// targetsReached reports whether there are targets, and all rounds so far have reached them
// together.
func (c *controller) targetsReached() bool {
	if c.Until == (Targets{}) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.before.plus(c.report).Unmet(c.Until)) == 0
}
