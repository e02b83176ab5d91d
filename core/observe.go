package core

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core/internal/defaultlog"
)

// An Observer receives the events of a provider's locks. It is the only hook for metrics,
// traces and logs. Set it in a backend's Options; [LogObserver] and [MultiObserver] are ready
// to use.
//
// Observe is called synchronously, by the goroutine in which the event happens, and never
// while the library holds a mutex. Observe should return quickly: a slow observer slows that
// one caller. A panic in Observe is ignored, because a bug in an observer must not cost a
// lock. Without an observer, events cost nothing and allocate nothing.
//
// A provider without an observer writes to [log/slog.Default] what no caller will see:
//
//   - a run of [Job.Loop] that has failed, was missed or was not started, and a run of any job that was
//     retried, interrupted, stopped or not recorded;
//   - a refused login, permission or setting that a call waits out ([IsMistake]), and an outage that has kept
//     a call waiting for a minute, unless that is an acquire with a deadline within five minutes;
//   - the recovery from those;
//   - the loss of a leadership, or of a hold after [Keep], and the release of a hold by the garbage collector;
//   - a partition that has failed, was lost or does not stop, and a member of a [PartitionGroup] that gives up its
//     share or whose requests have failed for 5 s;
//   - a release after finished work that the backend has not confirmed; see [Do];
//   - an acquire that has waited for a second for a hold of its own context.
//
// A healthy program logs nothing. A problem that lasts gets up to three lines, and then one in 15 minutes.
// To log nothing at all, set an observer that does nothing, such as MultiObserver().
//
// ctx is the context of the acquire or release that caused the event, so that a tracer can
// attach the event to a span. For events of background work, ctx is empty.
type Observer interface {
	Observe(ctx context.Context, e Event)
}

// An ObserverFunc is a function that is an [Observer].
type ObserverFunc func(ctx context.Context, e Event)

// Observe calls f.
func (f ObserverFunc) Observe(ctx context.Context, e Event) { f(ctx, e) }

// MultiObserver returns an observer that passes each event to all of the observers, in
// order. Nil observers are skipped, and a panic in one does not affect the others.
func MultiObserver(observers ...Observer) Observer {
	observers = slices.DeleteFunc(slices.Clone(observers), func(o Observer) bool { return o == nil })
	return ObserverFunc(func(ctx context.Context, e Event) {
		for _, o := range observers {
			func() {
				defer func() { _ = recover() }()
				o.Observe(ctx, e)
			}()
		}
	})
}

// An Event is something that happened to a lock, or to the [Job] or [PartitionGroup] of its name.
type Event struct {
	Type    EventType
	Backend string // such as "postgres", "redis", "redlock", "sqldb", "file" or "memory"
	Kind    Kind   // empty if the event concerns the whole provider
	Name    string // likewise
	Shared  bool   // a reader of an RWLock
	Token   uint64 // of the hold, if there is one

	// Duration is described at each type of event.
	Duration time.Duration

	// Err is the cause, where the type has one.
	Err error

	// The events of a job have its slot. Those that concern one attempt have its number, from 1.
	Slot    time.Time
	Attempt int

	// Partitions is set for [EventGroupChanged].
	Partitions PartitionCounts
}

// PartitionCounts describe one member of a [PartitionGroup]. In a healthy group at rest, the members' counts
// of running partitions add up to the length of their list.
type PartitionCounts struct {
	// Listed is the length of the member's list.
	Listed int

	// Running counts the calls of the function on this member, without those of failing partitions.
	Running int

	// Failing counts the member's partitions that have failed three times in a row or panicked, until that count
	// begins anew; see [PartitionGroup.Run]. It also counts the functions that have not returned a minute after they
	// were told to stop.
	Failing int
}

// An EventType says what happened. More types may be added; an observer should ignore types
// that it does not know.
type EventType string

// The types of events.
const (
	// EventAcquired: a hold began. Duration is the time from the call.
	EventAcquired EventType = "acquired"

	// EventNotAcquired: an acquire failed with Err. Duration is the time from
	// the call.
	EventNotAcquired EventType = "not_acquired"

	// EventWaiting: an acquire begins to wait, because the lock is held or the backend
	// cannot be reached. Err says which, by [ErrNotAcquired] or [ErrUnavailable], and who
	// holds the lock, where that is known. [ReadValue] sends it too, when it begins to wait
	// for the backend.
	EventWaiting EventType = "waiting"

	// EventReleased: a hold was released, or transferred by [Export]. Duration is how long
	// it was held. Err is set if the backend did not confirm the release.
	EventReleased EventType = "released"

	// EventLost: a hold was lost because of Err, or its release detected the loss. Duration is
	// how long the lock was held, as far as the process knew.
	EventLost EventType = "lost"

	// EventAbandoned: a handle was garbage-collected without a release, which is a bug in the
	// program, and is being released now. Duration is how long the lock was held.
	EventAbandoned EventType = "abandoned"

	// EventRenewed: a lease was renewed. Duration is how long after its due time
	// the renewal was sent.
	EventRenewed EventType = "renewed"

	// EventRenewFailed: a renewal failed with Err, or has had no reply for a quarter of the lease.
	// The hold lasts until its lease expires, and
	// the renewal is retried.
	EventRenewFailed EventType = "renew_failed"

	// EventGiveBackFailed: a release in the background failed with Err. The hold had ended, or
	// its acquire had an unknown outcome. The lock becomes free when its lease or session
	// ends. Duration is how long the provider retried.
	EventGiveBackFailed EventType = "give_back_failed"

	// EventHandedOver: the lock was passed to a waiter without another attempt
	// by that waiter. Duration is the time from the grant to its arrival, where
	// it is known.
	EventHandedOver EventType = "handed_over"

	// EventLimitMismatch: somebody uses the semaphore with another limit. Err
	// says which.
	EventLimitMismatch EventType = "limit_mismatch"

	// EventDegraded: the provider fell back to a slower mode, such as polling, because of Err. Or a
	// call waits for the mistake Err to pass; see [IsMistake]. Or an acquire has waited for a second for a hold of its
	// own context, and Err matches [ErrNotAcquired]. Or the requests of a [PartitionGroup] keep failing, or its
	// member gives up its share. Or the function of a partition has failed or does not stop; no EventRecovered follows that.
	EventDegraded EventType = "degraded"

	// EventRecovered: the provider left the slower mode, the mistake has passed, that acquire or those requests
	// have succeeded, or that member takes its share again.
	EventRecovered EventType = "recovered"

	// EventProbeFailed: the health check of a connection or a subscription failed with Err,
	// and the provider replaces it.
	EventProbeFailed EventType = "probe_failed"
)

// The events of a [Job]. They come in addition to those of its lock. Each attempt sends
// EventJobStarted, and then one of the next four, whose Duration is the time since the start.
const (
	// EventJobStarted: the function is being called.
	EventJobStarted EventType = "job_started"

	// EventJobSucceeded: the function has succeeded, and the slot is done.
	EventJobSucceeded EventType = "job_succeeded"

	// EventJobFailed: the attempt has failed because of Err, which may be a lost lock or a panic.
	EventJobFailed EventType = "job_failed"

	// EventJobTimedOut: the attempt has reached JobOptions.MaxTime. The function may still be
	// running; if it panics then, EventJobFailed follows.
	EventJobTimedOut EventType = "job_timed_out"

	// EventJobStopped: the slot is done, but the function was told to stop. Err matches [ErrStopped].
	EventJobStopped EventType = "job_stopped"

	// EventJobSkipped: a call ends without an attempt, because of Err. That is [ErrDone] on all hosts
	// but one. A [StandbyError] sends no event, because its caller comes back.
	EventJobSkipped EventType = "job_skipped"

	// EventJobInterrupted: the attempt before this call's has recorded no end. Slot, Attempt and Token
	// are those of that attempt, and Err names its host.
	EventJobInterrupted EventType = "job_interrupted"

	// EventJobGivenUp: a slot stays undone, and the host of its last attempt could not know that. That attempt has
	// recorded no end, or has expected a retry or a takeover that never came. The first call that finds no attempts
	// left, or that begins a later slot, sends the event. Slot, Attempt, Token and Err describe the last attempt.
	EventJobGivenUp EventType = "job_given_up"

	// EventJobScheduleDiffers: the previous start had another schedule or time zone. Err matches
	// [ErrOtherSchedule] and gives the due times of both. The call goes on by its own schedule.
	EventJobScheduleDiffers EventType = "job_schedule_differs"

	// EventJobMissed: nobody has begun some slots before the one of this attempt. Err says how many.
	EventJobMissed EventType = "job_missed"

	// EventJobNotRecorded: the history, the list of jobs or the run record could not be written,
	// because of Err. The result of the call does not change.
	EventJobNotRecorded EventType = "job_not_recorded"
)

// The events of a member of a [PartitionGroup]. Name is that of the group.
const (
	// EventGroupChanged: Run has begun, or the counts in Partitions have changed. Quick changes may share an event.
	EventGroupChanged EventType = "group_changed"

	// EventGroupLeft: Run is about to return, so the last counts no longer apply.
	EventGroupLeft EventType = "group_left"
)

// LogObserver returns an observer that writes each event to logger, or to [slog.Default] if
// logger is nil. The message is "distlock: " and the event's type. The attributes are backend,
// kind, name, shared, token, slot, attempt, listed, running, failing, duration and err, where the event has them.
//
// Events that need attention have the level Error: lost, abandoned, give_back_failed,
// limit_mismatch, job_failed, job_timed_out and job_given_up. Warn is for degraded, recovered, renew_failed,
// probe_failed, an unconfirmed release, an acquire that waits or fails because the backend is
// unavailable, and the other events of jobs but for these: job_started and job_succeeded have the
// level Info, and job_skipped has Debug if a punctual start finds the job done or running. All others
// have the level Debug.
func LogObserver(logger *slog.Logger) Observer {
	return ObserverFunc(func(ctx context.Context, e Event) {
		logger, level := cmp.Or(logger, slog.Default()), logLevel(e)
		if !logger.Enabled(ctx, level) {
			return
		}
		attrs := []slog.Attr{slog.String("backend", e.Backend)}
		if e.Kind != "" {
			attrs = append(attrs, slog.String("kind", string(e.Kind)), slog.String("name", e.Name))
		}
		if e.Shared {
			attrs = append(attrs, slog.Bool("shared", true))
		}
		if e.Token != 0 {
			attrs = append(attrs, slog.Uint64("token", e.Token))
		}
		if !e.Slot.IsZero() {
			attrs = append(attrs, slog.Time("slot", e.Slot))
		}
		if e.Attempt != 0 {
			attrs = append(attrs, slog.Int("attempt", e.Attempt))
		}
		if n := e.Partitions; e.Type == EventGroupChanged {
			attrs = append(attrs, slog.Int("listed", n.Listed), slog.Int("running", n.Running), slog.Int("failing", n.Failing))
		}
		if e.Duration != 0 {
			attrs = append(attrs, slog.Duration("duration", e.Duration))
		}
		if e.Err != nil {
			attrs = append(attrs, slog.Any("err", e.Err))
		}
		logger.LogAttrs(ctx, level, "distlock: "+string(e.Type), attrs...)
	})
}

func logLevel(e Event) slog.Level {
	switch e.Type {
	case EventLost, EventAbandoned, EventGiveBackFailed, EventLimitMismatch, EventJobFailed, EventJobTimedOut, EventJobGivenUp:
		return slog.LevelError
	case EventDegraded, EventRecovered, EventRenewFailed, EventProbeFailed,
		EventJobStopped, EventJobInterrupted, EventJobScheduleDiffers, EventJobMissed, EventJobNotRecorded:
		return slog.LevelWarn
	case EventJobStarted, EventJobSucceeded:
		return slog.LevelInfo
	case EventJobSkipped:
		usual := errors.Is(e.Err, ErrDone) || errors.Is(e.Err, ErrNotAcquired)
		if !usual || errors.Is(e.Err, ErrNotDue) || errors.Is(e.Err, ErrOtherCommand) || errors.Is(e.Err, ErrOvertaken) {
			return slog.LevelWarn
		}
	}
	if e.Type == EventReleased && e.Err != nil || errors.Is(e.Err, ErrUnavailable) {
		return slog.LevelWarn
	}
	return slog.LevelDebug
}

// defaultLogOf returns the log of the provider of lock, which is nil if that provider has an observer.
func defaultLogOf(lock Lock) *defaultlog.Log {
	return sharedBy(lock, defaultlog.Key{}, func() *defaultlog.Log { return defaultlog.New("") })
}

// An Activity is what a provider holds and waits for at one moment. Gauges read it, so that an
// alert can report a wait that has not ended yet, or a lock that nobody holds.
type Activity struct {
	Backend string `json:"backend"`
	Holds   []Use  `json:"holds"` // the oldest first
	Waits   []Use  `json:"waits"` // the acquires that have not returned, the oldest first

	Stall time.Duration `json:"stall,omitempty"` // see [Activity.Stalled]
}

// A Use is one hold of a provider, or one acquire that is in progress.
type Use struct {
	Kind   Kind      `json:"kind"`
	Name   string    `json:"name"`
	Shared bool      `json:"shared,omitempty"` // a reader of an RWLock
	Token  uint64    `json:"token,omitempty"`  // of a hold
	Since  time.Time `json:"since"`            // when the hold began, or the acquire was called

	// Err is the reason why an acquire waits: it matches [ErrNotAcquired] or [ErrUnavailable].
	// Err is nil until the backend has replied.
	Err error `json:"-"`

	// Standby means that the acquire waits to take over from a leader, or from the run of a job, which
	// may rightly take any time. Such are the waits of [Elect], [Election], [Job] and [Once].
	Standby bool `json:"standby,omitempty"`
}

// ActivityOf returns what p holds and waits for now. ok is false unless p is built on
// core/driver, as all of distlock's providers are, or is a wrapper whose locks are
// [Identified] or have an Unwrap method.
//
// The cost grows with the number of holds. Each lock name in a metric makes a time series, so
// export only names from a short list of your own.
func ActivityOf(p LockProvider) (a Activity, ok bool) {
	id := identityOf(p.NewLock("activity"), "", "") // Nothing is acquired.
	engine, ok := id.Provider.(interface{ Activity() Activity })
	if !ok {
		return Activity{}, false
	}
	return engine.Activity(), true
}

// LongestWait returns how long the oldest wait, for a holder or for the backend, has lasted.
// Standbys do not count; see [Use]. The result is 0 if nobody else waits.
func (a Activity) LongestWait() time.Duration {
	for _, u := range a.Waits {
		if !u.Standby {
			return time.Since(u.Since)
		}
	}
	return 0
}

// Holding reports whether the provider holds an object with that name.
func (a Activity) Holding(name string) bool {
	for _, u := range a.Holds {
		if u.Name == name {
			return true
		}
	}
	return false
}

// Stalled returns for how long the backend has not replied: the time from the first unanswered request
// since the last reply to the latest one. The requests are those for acquires, releases, renewals and values,
// and an error that matches [ErrUnavailable] is no reply. So an outage adds up even if each caller gives up
// at once. An acquire that still has no reply counts even while other requests get one, as when one server
// of a cluster is down.
//
// The result is 0 if, as far as the provider knows, the backend is working: after a reply, and once no
// request has been unanswered for two minutes. A wait for a holder does not count, and nor does a request that
// is cancelled within 100 ms.
func (a Activity) Stalled() time.Duration { return a.Stall }
