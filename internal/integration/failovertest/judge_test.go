//go:build unix

package failovertest

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// twoHolders begins the report of an overlap.
const twoHolders = "two holders"

// A share is how much of an object one hold takes.
type share int

const (
	exclusive share = 100
	permit    share = exclusive / permits
	reading   share = 1

	permits = 2
)

// A judge asks the other handles of an object at each grant. They get no time to notice a loss.
type judge struct {
	t *testing.T

	mu         sync.Mutex
	holds      map[string][]grantedHold // by the object's name
	grants     int
	fixedHolds []span // the calls of HoldFor that have succeeded
}

type grantedHold struct {
	handle core.Handle
	share  share
	at     time.Time // of the grant
}

type span struct{ began, ended time.Time }

// hasEnded asks Done first, because a call of Err may be what ends the hold, and may wait for the server.
func hasEnded(h core.Handle) bool {
	select {
	case <-h.Done():
		return h.Err() != nil
	default:
		return false
	}
}

// granted judges a new hold. Each handle was granted before the call, so those that have not ended when they are
// asked all reported holding the object when the first was asked.
func (j *judge) granted(h core.Handle, s share) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.grants++
	name := h.Name()
	live := slices.DeleteFunc(append(j.holds[name], grantedHold{h, s, time.Now()}), func(c grantedHold) bool { return hasEnded(c.handle) })
	j.holds[name] = live
	var taken share
	for _, c := range live {
		taken += c.share
	}
	if taken > exclusive {
		first := live[0]
		j.t.Errorf("%s of %q: token %d is granted beside token %d, which was granted %v ago",
			twoHolders, name, h.Token(), first.handle.Token(), time.Since(first.at))
	}
}

// fixedTime is that of each HoldFor. A former primary grants for up to 7 s, so such a hold can outlast a pause of 11 s.
const fixedTime = 6 * time.Second

// heldFor judges a HoldFor that has just succeeded.
func (j *judge) heldFor(began time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	ended := time.Now()
	for _, other := range j.fixedHolds {
		if apart := max(ended.Sub(other.began), other.ended.Sub(began)); apart < fixedTime*99/100 {
			j.t.Errorf("%s for a fixed time of %v, at most %v apart", twoHolders, fixedTime, apart)
		}
	}
	j.fixedHolds = append(j.fixedHolds, span{began, ended})
}

func (j *judge) counts() (grants, fixedHolds int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.grants, len(j.fixedHolds)
}
