package driver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/core"
)

// Check is the first step of a core.Checker. It only reads: on a promoted replica, a marker that is written before
// the address moves would use up the pause.
//
// Check returns true if an acquire would wait for a pause. The caller must then try its lock by [CheckClaim],
// because an acquire writes the marker. A pause that has begun is a warning in the report, and one that is
// still to come is the fact "grants".
func (f *Failover) Check(ctx context.Context, r *core.Report) (paused bool, err error) {
	if f == nil {
		return false, nil
	}
	if err := f.check(ctx, readOnly); err != nil {
		return false, err
	}
	ep := f.current.Load()
	if ep == nil { // The server has no valid marker yet. The first acquire writes one, which begins the pause.
		if r.Facts == nil {
			r.Facts = make(map[string]string)
		}
		r.Facts["grants"] = fmt.Sprintf("begin %v after the first acquire on this server", f.pause)
		return true, nil
	}
	paused = time.Now().Before(ep.opens)
	if paused {
		r.Warnf("%v", pauseError(ep.opens))
	}
	return paused, nil
}

// CheckClaim is [CheckLocking] without the engine, for a lock that protects nothing. It neither waits for the
// pause of a [Failover] nor begins one.
func CheckClaim(ctx context.Context, lock Claimer) error {
	claim, err := lock.Claim(ctx)
	if errors.Is(err, core.ErrNotAcquired) {
		return nil
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), checkTimeout)
	defer cancel()
	return claim.Release(ctx)
}

// Describe returns the fact "failover" of a core.Report, with the conditions that no client can check. follows
// says whether the provider has a [Follower].
func (f *Failover) Describe(follows bool) string {
	switch {
	case f != nil:
		return fmt.Sprintf("ends all holds and pauses grants for %v, as a restart does; that keeps one holder if (not checked) "+
			"all processes have this option and address, the address moves for all within %v, it never leads back to a former primary that has kept running, "+
			"no proxy pools connections or closes those of advisory locks, the new primary stops replicating, and its clock does not jump", f.pause, f.maxAddressDelay())
	case follows:
		return "may give two holders, until the next check of the address (every 20 to 25 s), " +
			"if (not checked) new connections then reach only a promoted replica of this server; see the option failover"
	}
	return unlimitedOverlap + "; see the option failover"
}

// maxAddressDelay is the S of the proof that the pause allows, rounded down to a tenth of a second.
func (f *Failover) maxAddressDelay() time.Duration {
	return (f.pause*100/101 - trustFor).Truncate(100 * time.Millisecond)
}

const unlimitedOverlap = "may give two holders, for as long as the former primary serves its connections"

// DescribeUnlimitedOverlap returns the fact "failover" for a provider whose [Follower] cannot find the new
// primary. reason completes a sentence after "because".
func DescribeUnlimitedOverlap(reason string) string { return unlimitedOverlap + ", because " + reason }

// WarnOfMarker adds the warning for a provider without a [Failover] whose server has a marker. remove is the
// command that deletes the marker.
func WarnOfMarker(r *core.Report, remove string) {
	r.Warnf("other processes set %v, and this one does not, so a failover can still give two holders: set it here too; "+
		"if no process sets it any more, run: %s", failoverOption, remove)
}
