package driver

import (
	"slices"
	"testing"

	"github.com/distlock/distlock-go/core"
)

// Each acquire of a semaphore may find that another process uses it with a different limit. The observer is told, but
// not about the same limit twice in a row.
func TestEachLimitMismatchIsReportedOnce(t *testing.T) {
	const (
		semaphore = "s"
		token     = 7 // any fencing token
		ownLimit  = 3
		unknown   = 0 // The acquire has found no other limit.

		reportOf2 = "the limit is 3 here and 2 elsewhere"
		reportOf5 = "the limit is 3 here and 5 elsewhere"
	)
	for name, c := range map[string]struct {
		otherLimits []int // what successive acquires find
		want        []string
	}{
		"no mismatch": {otherLimits: []int{unknown, ownLimit}, want: nil},
		"one mismatch, with other results in between": {
			otherLimits: []int{unknown, ownLimit, 2, 2, unknown, 2, ownLimit},
			want:        []string{reportOf2},
		},
		"a second mismatch":          {otherLimits: []int{2, ownLimit, 5, 5}, want: []string{reportOf2, reportOf5}},
		"the first mismatch returns": {otherLimits: []int{2, 5, 5, 2}, want: []string{reportOf2, reportOf5, reportOf2}},
	} {
		var reported []string
		e := new(fakeBackend).engine(t, onEachEvent(func(ev core.Event) {
			if ev.Type != core.EventLimitMismatch || ev.Kind != core.KindSemaphore || ev.Name != semaphore || ev.Token != token {
				t.Errorf("%s: the observer got %+v, want EventLimitMismatch with the semaphore's name and token", name, ev)
			}
			reported = append(reported, ev.Err.Error())
		}))

		var limits Limits
		for _, otherLimit := range c.otherLimits {
			limits.Compare(t.Context(), e, semaphore, token, ownLimit, otherLimit)
		}
		if !slices.Equal(reported, c.want) {
			t.Errorf("%s: the observer got %q, want %q", name, reported, c.want)
		}
	}
}
