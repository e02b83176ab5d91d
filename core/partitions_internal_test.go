package core

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// On a busy server the search takes many seconds, and a free partition must not wait for its end.
func TestPartitionsAreCheckedBeforeTheSearch(t *testing.T) {
	now := time.Now()
	all := make(candidates)
	all.add(partition{name: "new offer"}, now.Add(time.Second)).offeredAt = now
	all.add(partition{name: "search"}, time.Time{})
	all.add(partition{name: "due check"}, now).triedAt = now
	all.add(partition{name: "was free"}, now).wasFree = true

	var got []string
	for _, c := range all.due(now, newGroupTimes(0), true, func(partition) int { return 0 }) {
		got = append(got, c.name)
	}
	if want := []string{"was free", "due check", "new offer", "search"}; !slices.Equal(got, want) {
		t.Errorf("the order is %q, want %q", got, want)
	}
}

// A late first check must not put off the time at which a member takes a free partition beyond its share.
func TestPartitionsAreLeftToOthersForALimitedTime(t *testing.T) {
	for name, test := range map[string]struct {
		offerAge time.Duration // at the first check
		departed bool
		want     time.Duration // from the first check until the member takes the partition
	}{
		"early check":     {time.Second, false, 2 * time.Second},
		"late check":      {2 * time.Second, false, 1500 * time.Millisecond},
		"very late check": {3 * time.Second, false, 0},
		"crashed holder":  {15 * time.Second, true, 2 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := &balancer{member: new(groupMember), store: &groupStore{groupTimes: newGroupTimes(0)}, view: new(groupView)}
			began := time.Now()
			c := &candidate{checkAt: began, offeredAt: began.Add(-test.offerAge)}
			if test.departed {
				b.view.departed.Add(c.hash)
			}
			if !b.hasStayedFree(c, began) {
				b.foundFree(c, true)
				time.Sleep(time.Until(c.checkAt))
			}
			if takes := b.hasStayedFree(c, time.Now()); !takes || time.Since(began) != test.want {
				t.Errorf("%s: takes = %v after %v, want true after %v", name, takes, time.Since(began), test.want)
			}
		})
	}
}
