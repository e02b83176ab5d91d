package record

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestRestartTimeout(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct {
		renewal    bool
		roundTrips []time.Duration // each is followed by a restart
		deadline   time.Duration
	}{
		"no reply":                {deadline: 5 * s},
		"silence after replies":   {roundTrips: []time.Duration{4 * s, 4 * s}, deadline: 13 * s},
		"endless replies":         {roundTrips: slices.Repeat([]time.Duration{4 * s}, 12), deadline: 50 * s},
		"a reply after the end":   {roundTrips: []time.Duration{6 * s}, deadline: 5 * s},
		"a renewal's early reply": {renewal: true, roundTrips: []time.Duration{s}, deadline: 10 * s},
		"a renewal's late reply":  {renewal: true, roundTrips: []time.Duration{9 * s}, deadline: 14 * s},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx := t.Context()
			RestartTimeout(ctx) // This context belongs to no request.
			began := time.Now()
			if c.renewal {
				ctx = asRenewal(ctx, began.Add(10*s))
			}
			ended := make(chan time.Duration, 1)
			deadline, err := sendWithTimeout(ctx, &requestGroup{ctx: t.Context()}, func(ctx context.Context) (time.Time, error) {
				ctx, cancel := context.WithCancel(ctx)
				defer cancel()
				context.AfterFunc(ctx, func() { ended <- time.Since(began) })
				for _, roundTrip := range c.roundTrips {
					time.Sleep(roundTrip)
					RestartTimeout(ctx)
				}
				<-ctx.Done()
				deadline, _ := ctx.Deadline()
				return deadline, errors.Join(ctx.Err(), context.Cause(ctx))
			})
			if took := <-ended; took != c.deadline || deadline.Sub(began) != c.deadline {
				t.Errorf("%s: the request ended after %v, with a deadline of %v; want %v", name, took, deadline.Sub(began), c.deadline)
			}
			if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
				t.Errorf("%s: the context ended with %v", name, err)
			}
		})
	}
}

func TestAFinishedRequestLeavesNoTimer(t *testing.T) {
	ctx, _ := sendWithTimeout(t.Context(), &requestGroup{ctx: t.Context()}, func(ctx context.Context) (*requestContext, error) {
		return ctx.(*requestContext), nil
	})
	if _, limited := ctx.Deadline(); !limited || ctx.Err() == nil || ctx.timer.Stop() {
		t.Errorf("the context has the error %v, and lacks a deadline or still has its timer", ctx.Err())
	}
}

func TestOnlyAQuickReplyFixesTheNextDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &requestGroup{ctx: t.Context()}
		for _, previous := range []struct {
			took  time.Duration
			err   error
			fixed bool
		}{{quickReply - 1, nil, true}, {quickReply, nil, false}, {0, errStalled, false}} {
			g.recordLatency(time.Now().Add(-previous.took), usualTimeout, previous.err)
			left, _ := sendWithTimeout(t.Context(), g, func(ctx context.Context) (time.Duration, error) {
				time.Sleep(time.Millisecond)
				RestartTimeout(ctx)
				deadline, _ := ctx.Deadline()
				return time.Until(deadline), nil
			})
			if fixed := left < usualTimeout; fixed != previous.fixed {
				t.Errorf("after %+v, a restart has left %v", previous, left)
			}
		}
	})
}
