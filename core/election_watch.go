package core

import (
	"context"
	"iter"
	"log/slog"
	"time"
)

// watchTimeout limits one question of Watch. Leader would otherwise wait out an outage, and nothing would be logged.
const watchTimeout = 30 * time.Second

// Watch yields what [Election.Leader] returns: first the present leader, and then each change. That is the zero Value
// while nobody leads. A leader that is elected again has a new token, and so counts as a change.
//
//	for leader, err := range election.Watch(ctx, time.Second) {
//		if err != nil {
//			return err
//		}
//		route(leader.Text)
//	}
//
// Watch asks the backend once in each interval, or once a second if interval is not positive. So it learns of a
// change up to an interval late, and misses a leader whose term is shorter. It asks only while the loop waits for it.
//
// The loop ends without an error when ctx ends. It outlasts an outage, during which it yields nothing, so the last
// leader may then be out of date. Once it has had an answer, it also outlasts an error such as a refused login; see
// [IsMistake]. Without an [Observer], such errors and long outages are logged. Any other error is yielded last.
func (e *Election) Watch(ctx context.Context, interval time.Duration) iter.Seq2[Value, error] {
	if interval <= 0 {
		interval = time.Second
	}
	return func(yield func(Value, error) bool) {
		var last Value
		answered := false
		for {
			limited, cancel := context.WithTimeout(ctx, watchTimeout)
			leader, err := e.Leader(limited)
			timedOut := err != nil && limited.Err() != nil
			cancel()
			outlastsMistake := answered && IsMistake(err)
			switch {
			case ctx.Err() != nil:
				return
			case timedOut || Retryable(err) || outlastsMistake:
				defaultLogOf(e.lock).Problem(ctx, slog.LevelWarn, "the leader cannot be read", e.lock.Name(), "err", withoutName(err))
			case err != nil:
				yield(Value{}, err)
				return
			case !answered || leader != last:
				answered = true
				last = leader
				if !yield(leader, nil) {
					return
				}
			}
			if sleep(ctx, interval) != nil {
				return
			}
		}
	}
}
