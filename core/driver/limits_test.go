package driver

import (
	"context"
	"slices"
	"testing"

	"github.com/distlock/distlock-go/core"
)

// If another process uses a semaphore with a different limit, the observer is told. The same mismatch is not
// reported again until a different one has been seen.
func TestEachLimitMismatchIsReportedOnce(t *testing.T) {
	const (
		token    = 7
		ownLimit = 3
		unknown  = 0 // no other limit was found
	)
	var reported []string
	e, err := New(Config{Backend: "test", Observer: core.ObserverFunc(func(_ context.Context, ev core.Event) {
		if ev.Type != core.EventLimitMismatch || ev.Kind != core.KindSemaphore || ev.Name != "s" || ev.Token != token {
			t.Errorf("the observer got %+v, want EventLimitMismatch for the semaphore s with the token %d", ev, token)
		}
		reported = append(reported, ev.Err.Error())
	})})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()

	var l Limits
	for i, step := range []struct {
		otherLimits []int // that acquires find, one after the other
		want        []string
	}{
		{otherLimits: []int{unknown, ownLimit}, want: nil},
		{otherLimits: []int{2, 2, unknown, 2, ownLimit}, want: []string{"the limit is 3 here and 2 elsewhere"}},
		{otherLimits: []int{5, 5}, want: []string{"the limit is 3 here and 5 elsewhere"}},
		{otherLimits: []int{2}, want: []string{"the limit is 3 here and 2 elsewhere"}},
	} {
		reported = nil
		for _, other := range step.otherLimits {
			l.Compare(t.Context(), e, "s", token, ownLimit, other)
		}
		if !slices.Equal(reported, step.want) {
			t.Errorf("step %d: the observer got %q, want %q", i, reported, step.want)
		}
	}
}
