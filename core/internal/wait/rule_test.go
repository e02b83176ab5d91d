package wait

import "testing"

// This test has every cell of the table. TestCallsFollowTheErrorTable in package core makes real calls.
func TestRetrierFollowsTheTable(t *testing.T) {
	const all = 100 // the most retries that are counted
	columns := [...]Result{{Marked: true}, {Class: Outage}, {Class: Refusal}, {Class: Mistake}, {Interrupted: true}, {Class: Other}, {Class: Held}, {Class: Success}}
	type retries [len(columns)]int
	states := [...]Retrier{{}, {history: &History{all: true}}, {history: &History{all: true}, hasRun: true}}
	for call, want := range [...][len(states)]retries{
		Try:           {},
		Acquire:       {{all}, {all, all, 0, all}, {all, all, 0, all}},
		Read:          {{all}, {all, all, 0, all}, {all, all, 0, all}},
		Write:         {{all}, {all}, {all}},
		FailoverCheck: {{0, all}, {0, all, 0, all}, {0, all, 0, all}},
		Election:      {{0, all, all, 0, all}, {0, all, all, 3, all}, {0, all, all, all, all}},
		JobStart:      {{0, 0, 0, 0, all}, {0, 0, 0, 3, all}, {0, 0, 0, all, all}},
		OnceStart:     {{}, {0, 0, 0, 3}, {0, 0, 0, all}},
		LoopStart:     {{0, all, all}, {0, all, all, all}, {0, all, all, all}},
		FinalWrite:    {{0, 0, 60, 60}, {0, 0, 60, 60}, {0, 0, 60, 60}},
		Bookkeeping:   {{0, 0, 0, 0, all}, {0, 0, 0, 0, all}, {0, 0, 0, 0, all}},
		Member:        {{0, all, all}, {0, all, all, all}, {0, all, all, all}},
	} {
		for state := range states {
			var got retries
			for column, result := range columns {
				retrier := states[state]
				for got[column] < all && retrier.Retry(t.Context(), Call(call), result) {
					got[column]++
				}
			}
			if got != want[state] {
				t.Errorf("row %d, state %d: the retries are %v, want %v", call, state, got, want[state])
			}
		}
	}
}

func TestMarkReachedCountsForOneRequest(t *testing.T) {
	ctx := AsWait(t.Context())
	first := NewRequest(ctx, "provider", nil)
	second := NewRequest(ctx, "provider", nil)
	if first.MarkReached(); !first.hasReached() || second.hasReached() {
		t.Errorf("after MarkReached: first %v, second %v", first.hasReached(), second.hasReached())
	}
	if first.Record(ctx, Result{Class: Held}); !second.hasReached() {
		t.Error("a holder does not count for the other requests of the wait")
	}
}
