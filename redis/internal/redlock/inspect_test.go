package redlock

import "testing"

// Inspect reports the holder's token, not a greater one from a vote that arrived after a
// majority had agreed.
func TestInspectReportsTheTokenOfTheMajority(t *testing.T) {
	for _, c := range []struct {
		tokens []uint64
		want   uint64
	}{
		{[]uint64{7, 7, 7, 7, 7}, 7},
		{[]uint64{9, 7, 7, 7}, 7},
		{[]uint64{7, 9, 7, 8, 7}, 7},
		{[]uint64{7, 9, 8}, 9},
	} {
		if got := (&acquireVotes{tokens: c.tokens}).token(3); got != c.want {
			t.Errorf("for the stored tokens %d the token is %d; it must be %d", c.tokens, got, c.want)
		}
	}
}
