package judge

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func holds() bool   { return true }
func hasLost() bool { return false }

func requireVerdict(t *testing.T, a *Arena, violations, explained int) {
	t.Helper()
	v, e, open := a.Verdict()
	require.Equal(t, []int{violations, explained, 0}, []int{v, e, open})
}

func TestAnActorIsAwaitedUntilItHasAnswered(t *testing.T) {
	a := new(Arena)
	first := a.Enter(0, false, 1, 1)
	require.False(t, a.Awaits(0b01), "a single holder may be killed")
	a.Answer(1, a.Enter(1, false, 1, 1), holds)
	require.True(t, a.Awaits(0b01))
	require.False(t, a.Awaits(0b10))
	a.Answer(0, first, holds)
	require.False(t, a.Awaits(0b11))
	requireVerdict(t, a, 1, 0)
}

func TestNobodyIsAwaitedAfterAReportedLoss(t *testing.T) {
	a := new(Arena)
	first := a.Enter(0, false, 1, 1)
	a.Enter(1, false, 1, 1)
	a.Answer(0, first, hasLost)
	require.False(t, a.Awaits(0b11))
	requireVerdict(t, a, 0, 1)
}

// Actor 1 is delayed between numbering its case and opening it.
func TestNoCaseNamesAnActorThatWillNotAnswer(t *testing.T) {
	for name, meanwhile := range map[string]func(*Arena){
		"killed":        func(a *Arena) { a.Awaits(0b01) },
		"passed over":   func(a *Arena) { a.Answer(0, 0, holds) },
		"entered later": func(a *Arena) { a.Enter(0, false, 1, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			a := new(Arena)
			draft := a.Cases.Add(1) - 1
			meanwhile(a)
			require.False(t, a.open(draft, 0b11))
			require.False(t, a.Awaits(0b11))
			requireVerdict(t, a, 0, 0)
		})
	}
}
