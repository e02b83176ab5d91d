package history

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheckGroup(t *testing.T) {
	for _, c := range []struct {
		name, want string
		change     func(terms []Term, lists map[int][]string)
	}{
		{"legal", "", func([]Term, map[int][]string) {}},
		{"a lost hold returns late", "", func(terms []Term, _ map[int][]string) { terms[0].End = 25 }},
		{"overlap", "two holders", func(terms []Term, _ map[int][]string) { terms[0].HeldAt = 21 }},
		{"token goes back", "two holders", func(terms []Term, _ map[int][]string) { terms[0].Token = 9 }},
		{"token repeats", "two holders", func(terms []Term, _ map[int][]string) { terms[0].Token = 2 }},
		{"overlap in a member", "two holders", func(terms []Term, _ map[int][]string) {
			terms[0].Member = 2
			terms[0].End = 25
		}},
		{"early release", "released before", func(terms []Term, _ map[int][]string) { terms[0].Released = true }},
		{"uncovered", "nobody runs", func(terms []Term, _ map[int][]string) { terms[2].End = 25 }},
		{"moves", "moves between", func(terms []Term, _ map[int][]string) { terms[2].End = 35 }},
		{"uneven", "uneven", func(terms []Term, _ map[int][]string) { terms[2].Member = 2 }},
		{"not listed", "its list lacks", func(_ []Term, lists map[int][]string) { lists[1] = []string{"a"} }},
		{"uneven with different lists", "", func(_ []Term, lists map[int][]string) { lists[3] = nil }},
		{"uncovered with different lists", "nobody runs", func(_ []Term, lists map[int][]string) { lists[3] = []string{"c"} }},
	} {
		t.Run(c.name, func(t *testing.T) {
			terms := []Term{
				{Member: 1, Partition: "a", Token: 1, Begin: 1, HeldAt: 10, End: 10},
				{Member: 2, Partition: "a", Token: 2, Begin: 20, HeldAt: 50, End: Never},
				{Member: 1, Partition: "b", Token: 1, Begin: 1, HeldAt: 50, End: Never},
			}
			rest := Rest{From: 30, To: 40, Lists: map[int][]string{1: {"a", "b"}, 2: {"b", "a"}}}
			c.change(terms, rest.Lists)
			if err := CheckGroup(terms, []Rest{rest}); c.want == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, c.want)
			}
		})
	}
}

func TestUptime(t *testing.T) {
	terms := []Term{
		{Partition: "a", Begin: 1, HeldAt: 5, End: 5},
		{Partition: "a", Begin: 6, HeldAt: 12, End: 19}, // was lost
		{Partition: "a", Begin: 17, HeldAt: 18, End: Never},
		{Partition: "other", Begin: 1, HeldAt: 18, End: Never},
	}
	require.Equal(t, 0.25, Uptime(terms, []string{"a", "b"}, 10, 20))
}
