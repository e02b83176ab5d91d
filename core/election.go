package core

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/distlock/distlock-go/core/internal/defaultlog"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// Elect runs fn while this process is the leader, that is, while it holds lock. Elect
// campaigns by waiting for the lock. If leadership is lost, Elect waits for fn to return and
// campaigns again.
//
// When leadership is lost, the context passed to fn is cancelled with a cause that matches
// [ErrLost], and fn must return. Elect does not campaign until then, so two calls of fn never
// overlap in this process. Use the fencing token, which [HandleOf] gives, to reject what fn
// writes after the loss.
//
// If fn returns while this process leads, Elect returns what [Do] would. If
// leadership had been lost by then, the loss may be why fn returned, so Elect campaigns again,
// even if only the release detects the loss. If ctx ends while this process does not lead, the
// error matches ctx.Err(). If ctx ends while it leads, fn's context is cancelled, and fn
// decides what Elect returns.
//
// Elect also returns for an invalid name, a closed provider, and a mistake such as a wrong password
// before it has reached the backend. Once Elect has led or has found another leader, it waits a
// mistake out; see [IsMistake]. While the backend is unavailable for any other reason, Elect retries,
// with delays that grow from 0.1 to 5 seconds. Without an [Observer], Elect logs a lost leadership and a
// mistake at once, an outage after a minute, and the recovery.
//
// Elect leaves the [Value] of the lock alone. An [Election] uses it to tell others who leads, and
// reports no leader while one that uses Elect leads.
func Elect(ctx context.Context, lock Lock, fn func(ctx context.Context) error) error {
	return (&Election{lock: lock, keepValue: true}).Run(ctx, fn)
}

type leadingKey struct{}

// Leading returns the leader's handle from the context that [Elect] passed to its function, or the
// partition's from that of [PartitionGroup.Run], or nil. Inside several of those, that is the handle of the innermost; [HandleOf] finds each.
func Leading(ctx context.Context) Handle {
	h, _ := ctx.Value(leadingKey{}).(Handle)
	return h
}

// An Election is an [Elect] in which any process can ask who the leader is. Its methods are
// safe for concurrent use.
type Election struct {
	lock      Lock
	identity  string
	keepValue bool // the value belongs to the caller of Elect, and may look like a description

	mu     sync.Mutex
	handle Handle // of this process, or nil
}

// NewElection returns an election in which the holder of lock is the leader.
//
// as describes this process to others while it leads, for example by its address, in up to
// 1,000 bytes. The description is stored as the [Value] of the lock, which must not be used
// for anything else. If as is empty, nothing is published and the lock need not support
// values; a description that a dead leader left behind is cleared. Run rejects an invalid
// description or an unsuitable lock before it campaigns.
func NewElection(lock Lock, as string) *Election { return &Election{lock: lock, identity: as} }

// Lock returns the lock whose holder is the leader.
func (e *Election) Lock() Lock { return e.lock }

// Leading returns the handle under which this process leads, or nil if it does not lead. The
// hold may end a moment later; use its fencing token to reject late writes.
func (e *Election) Leading() Handle {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.handle == nil || e.handle.Err() != nil {
		return nil
	}
	return e.handle
}

// Leader asks the backend who leads. It returns the leader's description and fencing token, or
// the zero Value if there is no leader or the leader has no description.
//
// A dead leader is reported until the next leader starts, by Run or [Elect], so be ready to find nobody
// at its address. A successor without a description leads even if it cannot record that within five
// seconds, and the old description then stays. The errors are those of [ReadValue].
func (e *Election) Leader(ctx context.Context) (Value, error) {
	description, err := e.description(ctx)
	former, ok := formerLeaderOf(e.lock, description)
	if err != nil || !ok {
		return description, err
	}
	switch replaced, err := former.is(ctx, description); {
	case err != nil:
		return Value{}, e.wrapError(withoutName(err))
	case replaced:
		return Value{}, nil
	}
	return description, nil
}

// description returns the description in the value of the lock, or the zero Value.
func (e *Election) description(ctx context.Context) (Value, error) {
	r, err := optional[WordReader](e.lock, "ReadWord")
	if err != nil {
		return Value{}, e.wrapError(err)
	}
	value, err := r.ReadWord(ctx)
	if err != nil || value.Text == "" {
		return Value{}, err
	}
	identity, ok := strings.CutPrefix(value.Text, electionPrefix)
	if !ok {
		return Value{}, e.wrapError(fmt.Errorf("%w: the value of the lock is %q, so the lock is used for something else", ErrInvalid, value.Text))
	}
	return Value{Text: identity, Token: value.Token}, nil
}

func (e *Election) wrapError(err error) error {
	return &Error{Op: "elect", Name: e.lock.Name(), Err: err}
}

// electionPrefix begins the value of an election. The value of a job begins with "1 ".
const electionPrefix = "2 "

// Run runs fn while this process leads; see [Elect]. It must not be called again before
// it has returned.
func (e *Election) Run(ctx context.Context, fn func(ctx context.Context) error) error {
	if err := e.validate(ctx); err != nil {
		return err
	}
	retrier, ctx := newCallRetrier(ctx, e.lock)
	log := defaultLogOf(e.lock)
	for delay := minRetryDelay; ; delay = min(2*delay, maxRetryDelay) {
		var again bool
		h, err := e.lock.Acquire(retrier.Context(ctx))
		if err == nil {
			delay = minRetryDelay
			again, err = e.serve(ctx, h, retrier, log, fn)
		} else {
			again = retriesAfter(ctx, retrier, err)
		}
		if !again {
			return err
		}
		if ended := ctx.Err(); ended != nil {
			if !errors.Is(err, ended) {
				err = errors.Join(ended, err)
			}
			return err
		}
		if err := sleepJittered(ctx, delay); err != nil {
			return err
		}
	}
}

// serve leads under h, releases h, and reports whether Run campaigns again.
func (e *Election) serve(ctx context.Context, h Handle, retrier *wait.CallRetrier, log *defaultlog.Log, fn func(ctx context.Context) error) (again bool, err error) {
	var unannounced error
	var logged sync.Once
	logLoss := func(cause error) {
		if errors.Is(cause, ErrLost) && !errors.Is(cause, ErrClosed) {
			logged.Do(func() {
				log.Problem(ctx, slog.LevelWarn, "leadership was lost", e.lock.Name(), "err", withoutName(cause))
			})
		}
	}
	work, release := runAndRelease(context.WithValue(ctx, leadingKey{}, h), h, func(ctx context.Context) error {
		if unannounced = e.announce(ctx, h); unannounced != nil {
			return unannounced
		}
		retrier.Running(ctx)
		defer context.AfterFunc(ctx, func() { logLoss(h.Err()) })() // fn may hang, so the line cannot wait for it.
		return e.lead(ctx, h, fn)
	})
	logLoss(release)
	if Retryable(unannounced) || lostOrTimedOut(unannounced) {
		retrier.LogFailure(failure(unannounced))
	}
	lost := errors.Is(h.Err(), ErrLost) || errors.Is(release, ErrLost) // The release may be the first to notice.
	if lost {
		retrier.MarkAllReached()
	}
	if unannounced == nil {
		release = afterWork(ctx, release)
	}
	again = retrier.Retry(ctx, wait.Election, wait.Result{Interrupted: lost}) || retriesAfter(ctx, retrier, unannounced)
	return again, errors.Join(work, release)
}

// retriesAfter reports whether Run goes on after a request that has returned err. It also does so once
// ctx has ended, to report that.
func retriesAfter(ctx context.Context, retrier *wait.CallRetrier, err error) bool {
	if err == nil {
		return false
	}
	return waitOut(ctx, retrier, wait.Election, failure(err)) || ctx.Err() != nil
}

// validate returns the error that would make announce fail, so that a standby fails at
// start-up and not when it takes over. If the backend does not reply within a second, validate
// succeeds and the campaign waits for the backend.
func (e *Election) validate(ctx context.Context) error {
	switch {
	case e.identity == "":
		return nil
	case len(electionPrefix+e.identity) > MaxValue:
		return e.wrapError(fmt.Errorf("%w: the leader's description has %d bytes; use at most 1,000", ErrInvalid, len(e.identity)))
	case !utf8.ValidString(e.identity):
		return e.wrapError(fmt.Errorf("%w: the leader's description is not valid UTF-8", ErrInvalid))
	}
	limited, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if _, err := e.description(limited); limited.Err() == nil && !Retryable(err) {
		return err
	}
	return nil
}

// lead runs fn for one period of leadership, and clears the description afterwards.
func (e *Election) lead(ctx context.Context, h Handle, fn func(ctx context.Context) error) error {
	if e.identity != "" {
		defer func() {
			limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
			defer cancel()
			_ = WriteValue(limited, h, "") // If this fails, the next leader replaces the value.
		}()
	}
	e.setHandle(h)
	defer e.setHandle(nil)
	return fn(ctx)
}

// announce publishes the leader's description before fn runs.
func (e *Election) announce(ctx context.Context, h Handle) error {
	if e.identity == "" {
		e.clearFormerLeader(ctx, h)
		return h.Err()
	}
	if _, err := e.description(ctx); err != nil { // The value may be used for something else.
		return err
	}
	return WriteValue(ctx, h, electionPrefix+e.identity)
}

// clearFormerLeader removes the description that a dead leader left in the value of the lock.
// This leader does not need the value, so it leads even if it cannot read or write it. A value
// that is used for something else stays.
func (e *Election) clearFormerLeader(ctx context.Context, h Handle) {
	limited, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	description, err := e.description(limited)
	if err != nil || description.Text == "" {
		return
	}
	if !e.keepValue {
		_ = WriteValue(limited, h, "")
	} else if former, ok := formerLeaderOf(e.lock, description); ok && description.Token < h.Token() {
		_ = former.set(limited, description)
	}
}

func (e *Election) setHandle(h Handle) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.handle = h
}

// The delays between campaigns.
const (
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 5 * time.Second
)

// sleepJittered waits until ctx is done or for d, less a random part of up to a quarter, so
// that competing processes do not all retry at the same moment.
func sleepJittered(ctx context.Context, d time.Duration) error {
	return sleep(ctx, jittered(d))
}

func jittered(d time.Duration) time.Duration { return d - rand.N(d/4) }

// A formerLeader is the internal lock whose value names, by its token, a description that [Elect] has found when
// it took over. Elect cannot clear the description, because it may be a value of its caller that only looks like one.
//
// The description has a smaller token than the hold of Elect, so its leader has ended. Tokens never repeat, so a
// write that comes late or twice never hides a later leader. If the write fails, the dead leader is still reported.
type formerLeader struct{ lock Lock }

// formerLeaderOf returns false if the provider cannot make the lock, or has no tokens.
func formerLeaderOf(election Lock, description Value) (formerLeader, bool) {
	defer runtime.KeepAlive(election) // The engine knows its provider only while that or a lock is reachable.
	e, ok := engineOf(election)
	if !ok || e.Locks() == nil || description.Token == 0 {
		return formerLeader{}, false
	}
	name := identityOf(election, "", "").Name // A wrapper may have another name, which other elections have too.
	return formerLeader{e.Locks().NewLock(internalPrefix + "former:" + internalKey(name))}, true
}

func (f formerLeader) set(ctx context.Context, description Value) error {
	return setValue(ctx, f.lock, strconv.FormatUint(description.Token, 10))
}

// is reports whether the description is that of a leader whom Elect has replaced. A login may have the right
// to read the election's lock alone, so a mistake is no error here.
func (f formerLeader) is(ctx context.Context, description Value) (bool, error) {
	value, err := ReadValue(ctx, f.lock)
	if err != nil && !IsMistake(err) {
		return false, err
	}
	return value.Text == strconv.FormatUint(description.Token, 10), nil
}
