package core

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// A partitionFunc is the argument of PartitionGroup.Run.
type partitionFunc = func(ctx context.Context, partition string) error

// A partitionRun is one hold of a partition, and the call of the function under it.
type partitionRun struct {
	partition

	member    *groupMember
	startedAt time.Time
	cancel    context.CancelCauseFunc

	stopping atomic.Bool // the function was told to return, so the partition no longer counts for the share
	failed   atomic.Bool // the function has returned by itself
	done     atomic.Bool // the release has returned, and the fields below are set
	released bool        // the backend has confirmed the release of a hold that was not lost
}

// A stopError is the cause of the context of a partition that the group has stopped. It matches
// context.Canceled, because packages such as net/http return the cause instead of that error.
type stopError string

func (c stopError) Error() string { return string(c) }
func (stopError) Unwrap() error   { return context.Canceled }

const (
	errPartitionMoves   stopError = "distlock: the partition moves to another member"
	errPartitionRemoved stopError = "distlock: the partition was removed from the list"
)

var errReturnedEarly = errors.New("the function has returned nil before its context had ended")

// stop tells the function to return.
func (r *partitionRun) stop(cause stopError) {
	r.stopping.Store(true)
	r.cancel(cause)
}

// serve calls fn under h, releases h, and offers the partition to the other members.
func (r *partitionRun) serve(ctx context.Context, h Handle, fn partitionFunc) {
	store := r.member.store
	defer func() { // This also runs if fn calls runtime.Goexit.
		r.cancel(nil)
		r.member.offer(r.partition)
		r.done.Store(true)
		store.group.changed.signal()
	}()
	var reported sync.Once
	reportLoss := func(cause error) {
		if !errors.Is(cause, ErrLost) || errors.Is(cause, ErrClosed) {
			return
		}
		reported.Do(func() {
			r.stopping.Store(true)
			r.member.offer(r.partition)
			defaultLogOf(store.rosterLock).Problem(ctx, slog.LevelWarn, "a partition was lost", h.Name(), "err", withoutName(cause))
		})
	}
	_, release := runAndRelease(context.WithValue(ctx, leadingKey{}, h), h, func(ctx context.Context) error {
		defer context.AfterFunc(ctx, func() { reportLoss(h.Err()) })() // fn may hang, so the others cannot wait for it.
		r.call(ctx, h, fn)
		return nil
	})
	reportLoss(release)
	excuseRelease(ctx, release)
	r.released = release == nil
}

// call calls fn. After a failure it pauses under the lock, so that the pause binds all members.
func (r *partitionRun) call(ctx context.Context, h Handle, fn partitionFunc) {
	if ctx.Err() != nil {
		return
	}
	store := r.member.store
	calling, cancel := context.WithCancel(ctx)
	err := fn(calling, r.name)
	cancel()
	switch {
	case h.Err() != nil: // The loss may be why fn has returned.
	case ctx.Err() == nil:
		r.failed.Store(true)
		store.reportProblem(ctx, "a partition has failed, and runs again after a pause", h.Name(), cmp.Or(err, errReturnedEarly))
		_ = sleep(ctx, store.countFailure(ctx, r.partition))
	case err != nil && !errors.Is(err, ctx.Err()) && !errors.Is(err, context.Cause(ctx)):
		store.reportProblem(ctx, "a partition has failed while it stopped", h.Name(), err)
	}
}
