package record

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// timedRequest sends a request that ends in err after took, and returns the timeout that it was given.
func timedRequest(ctx context.Context, g *requestGroup, took time.Duration, err error) time.Duration {
	timeout, _ := sendWithTimeout(ctx, g, func(ctx context.Context) (time.Duration, error) {
		deadline, _ := ctx.Deadline()
		timeout := time.Until(deadline)
		time.Sleep(took)
		return timeout, err
	})
	return timeout
}

func TestErrSlowExtendsTimeoutsForAWhile(t *testing.T) {
	const (
		usual    = 5 * time.Second
		extended = 40 * time.Second
	)
	type outcome struct {
		took time.Duration
		err  error
	}
	slow := outcome{usual, fmt.Errorf("%w: %w", ErrSlow, context.DeadlineExceeded)}
	hung := outcome{extended, context.DeadlineExceeded}
	for name, c := range map[string]struct {
		lease    time.Duration // a long one lets a timeout double the next
		requests []outcome
		pause    time.Duration
		want     time.Duration
	}{
		"a plain timeout starts nothing":  {requests: []outcome{{usual, context.DeadlineExceeded}}, want: usual},
		"a slow reply starts nothing":     {requests: []outcome{{time.Second, nil}}, want: usual},
		"ErrSlow starts it":               {requests: []outcome{slow}, want: extended},
		"a quick reply ends it":           {requests: []outcome{slow, {250*time.Millisecond - 1, nil}}, want: usual},
		"it outlasts a slow reply":        {requests: []outcome{slow, {250 * time.Millisecond, nil}}, want: extended},
		"it outlasts a quick error":       {requests: []outcome{slow, {0, errors.New("refused")}}, want: extended},
		"it outlasts nearly two timeouts": {requests: []outcome{slow, hung}, pause: extended - 1, want: extended},
		"two timeouts end it":             {requests: []outcome{slow, hung, hung}, want: usual},
		"ErrSlow starts it again":         {requests: []outcome{slow, hung, slow, hung}, want: extended},
		"a doubled timeout is extended":   {lease: time.Minute, requests: []outcome{slow}, want: 2 * extended},
		"a doubled timeout makes it last": {lease: time.Minute, requests: []outcome{slow}, pause: 4*extended - 1, want: extended},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := &requestGroup{ctx: t.Context()}
			g.latency.AllowLease(c.lease)
			for _, r := range c.requests {
				timedRequest(t.Context(), g, r.took, r.err)
			}
			time.Sleep(c.pause)
			if got := timedRequest(t.Context(), g, 0, nil); got != c.want {
				t.Errorf("%s: the next request gets %v, want %v", name, got, c.want)
			}
		})
	}
}

func TestErrSlowGivesARenewalNoMoreTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &requestGroup{ctx: t.Context()}
		timedRequest(t.Context(), g, usualTimeout, ErrSlow)
		const usefulFor = 10 * time.Second
		if got := timedRequest(asRenewal(t.Context(), time.Now().Add(usefulFor)), g, 0, nil); got != usefulFor {
			t.Errorf("the renewal gets %v, want %v", got, usefulFor)
		}
	})
}
