package roster

import (
	"testing"
)

// A new process can get the ID of a dead member.
func TestAListThatNobodyHasAnyMoreIsReplaced(t *testing.T) {
	var r Roster
	r.Activate(0, 1, true)
	r.Activate(0, 2, false)
	if r.List != 2 {
		t.Errorf("the newest list is %v", r.List)
	}
}
