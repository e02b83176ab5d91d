package record

import (
	"slices"
	"testing"
)

// A late swap may have stored an entry with a later arrival than its waiter remembers.
func TestRenewingAWaiterMovesNobodyInTheQueue(t *testing.T) {
	queue := []entry{
		{id: 1, since: 10, expires: 1000, lease: 1000, token: 1},
		{id: 2, since: 30, expires: 1000, lease: 1000},
		{id: 3, since: 40, expires: 1000, lease: 1000},
	}
	s := &state{entries: slices.Clone(queue)}
	step := acquireStep{h: &hold{id: 2, c: &claimer{p: new(backend)}}, arrived: 20, clock: clockBounds{earliest: 50, latest: 50}}
	const isNewEntry = false
	step.placeOrOverflow(s, s.find(2), isNewEntry)
	if !slices.Equal(s.entries, queue) {
		t.Errorf("the queue is %+v, want %+v", s.entries, queue)
	}
}
