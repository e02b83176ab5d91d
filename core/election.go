package core

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/distlock/distlock-go/core/internal/wait"
)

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
	retrier, ctx := newRetrier(ctx, e.lock)
	for delay := minRetryDelay; ; delay = min(2*delay, maxRetryDelay) {
		var again bool
		h, err := e.lock.Acquire(retrier.Standby(ctx))
		if err == nil {
			delay = minRetryDelay
			again, err = e.serve(ctx, h, retrier, fn)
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
func (e *Election) serve(ctx context.Context, h Handle, retrier *wait.Retrier, fn func(ctx context.Context) error) (again bool, err error) {
	var unannounced error
	work, release := runAndRelease(context.WithValue(ctx, leadingKey{}, h), h, func(ctx context.Context) error {
		if unannounced = e.announce(ctx, h); unannounced != nil {
			return unannounced
		}
		retrier.Running(ctx)
		return e.lead(ctx, h, fn)
	})
	if Retryable(unannounced) || mayPass(unannounced) {
		retrier.LogFailure(failure(unannounced))
	}
	lost := errors.Is(h.Err(), ErrLost) || errors.Is(release, ErrLost) // The release may be the first to notice.
	if lost {
		retrier.Granted()
	}
	return lost || retriesAfter(ctx, retrier, unannounced), errors.Join(work, release)
}

// retriesAfter reports whether Run goes on after a request that has returned err. It also does so once
// ctx has ended, to report that.
func retriesAfter(ctx context.Context, retrier *wait.Retrier, err error) bool {
	if err == nil {
		return false
	}
	return Retryable(err) || waitOut(ctx, retrier, err) || ctx.Err() != nil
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
