package core

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

// An Election is an [Elect] that can be asked who leads, by this process and by others.
// Its methods may be called by several goroutines at once.
type Election struct {
	lock Lock
	as   string

	mu   sync.Mutex
	term Handle // of this process, or nil
}

// NewElection returns an election in which whoever holds lock leads. as is what others
// are told of this process while it leads, such as its address, in up to 1,000 bytes. It
// is kept in the word of the lock (see [Word]), which must serve nothing else. If as is
// empty nobody is told, and the lock needs no word; if it has one that a leader which died
// has left, that is cleared. Run refuses an as or a lock that cannot work before it campaigns.
func NewElection(lock Lock, as string) *Election { return &Election{lock: lock, as: as} }

// Leading returns the handle under which this process leads, or nil if it does not. The
// hold may have ended a moment later; its fencing token keeps late writes out.
func (e *Election) Leading() Handle {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.term == nil || e.term.Err() != nil {
		return nil
	}
	return e.term
}

// Leader asks the backend who leads: it returns what the leader tells of itself, with its
// fencing token, or the zero Word if nobody leads or tells. A leader that died is told
// until the next one begins, by Run or [Elect], so be ready to find nobody there. A successor
// without a description leads even if it cannot clear the old one within five seconds, which
// then stays for its term. The errors are those of [WordReader].
func (e *Election) Leader(ctx context.Context) (Word, error) {
	r, ok := e.lock.(WordReader)
	if !ok {
		return Word{}, e.failed(wordless(e.lock))
	}
	word, err := r.ReadWord(ctx)
	if err != nil || word.Text == "" {
		return Word{}, err
	}
	as, ours := strings.CutPrefix(word.Text, electionMark)
	if !ours {
		return Word{}, e.failed(fmt.Errorf("%w: the word of the lock is %q, so it serves something else", ErrInvalid, word.Text))
	}
	return Word{Text: as, Token: word.Token}, nil
}

func (e *Election) failed(err error) error { return &Error{Op: "elect", Name: e.lock.Name(), Err: err} }

// electionMark begins the word of an election; see onceMark.
const electionMark = "2 "

// Run runs fn while this process leads; see [Elect]. It must not be called again before
// it has returned.
func (e *Election) Run(ctx context.Context, fn func(ctx context.Context) error) error {
	if err := e.validate(ctx); err != nil {
		return err
	}
	pause := firstPause
	for {
		h, err := e.lock.Acquire(ctx)
		switch {
		case err == nil:
			pause = firstPause
			retry := false
			work, release := hold(context.WithValue(ctx, leadingKey{}, h), h, func(ctx context.Context) error {
				if err := e.announce(ctx, h); err != nil {
					retry = temporary(err)
					return err
				}
				return e.lead(ctx, h, fn)
			})
			err = errors.Join(work, release)
			// A loss that nobody has noticed before is found by the release.
			if !retry && !errors.Is(h.Err(), ErrLost) && !errors.Is(release, ErrLost) {
				return err
			}
		case !temporary(err):
			return err
		}
		if ended := ctx.Err(); ended != nil {
			if !errors.Is(err, ended) {
				err = errors.Join(ended, err)
			}
			return err
		}
		if err := rest(ctx, pause); err != nil {
			return err
		}
		pause = min(2*pause, lastPause)
	}
}

// temporary reports whether err is an outage that may end by itself.
func temporary(err error) bool {
	return errors.Is(err, ErrUnavailable) && !errors.Is(err, fs.ErrPermission) && !errors.Is(err, errors.ErrUnsupported)
}

// validate reports what would make announce fail, so that a standby learns of it at its start
// and not at the take-over. If the backend does not answer soon, the campaign waits for it.
func (e *Election) validate(ctx context.Context) error {
	switch {
	case e.as == "":
		return nil
	case len(electionMark+e.as) > MaxWord:
		return e.failed(fmt.Errorf("%w: the leader's description has %d bytes; use at most 1,000", ErrInvalid, len(e.as)))
	case !utf8.ValidString(e.as):
		return e.failed(fmt.Errorf("%w: the leader's description is not valid UTF-8", ErrInvalid))
	}
	brief, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if _, err := e.Leader(brief); brief.Err() == nil && !temporary(err) {
		return err
	}
	return nil
}

// lead runs fn for one term. Others are told that there is no leader when it resigns.
func (e *Election) lead(ctx context.Context, h Handle, fn func(ctx context.Context) error) error {
	if e.as != "" {
		defer func() {
			brief, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
			defer cancel()
			_ = h.(WordWriter).WriteWord(brief, "") // If it fails, the next leader replaces the word.
		}()
	}
	e.set(h)
	defer e.set(nil)
	return fn(ctx)
}

// announce tells others of the leader, before its term begins.
func (e *Election) announce(ctx context.Context, h Handle) error {
	if e.as == "" {
		e.clearFormerLeader(ctx, h)
		return h.Err()
	}
	if _, err := e.Leader(ctx); err != nil { // The word may serve something else.
		return err
	}
	w, ok := h.(WordWriter)
	if !ok {
		return e.failed(fmt.Errorf("%w: a %T has no WriteWord", errors.ErrUnsupported, h))
	}
	return w.WriteWord(ctx, electionMark+e.as)
}

// clearFormerLeader removes what a leader that died has left in the value of the lock. This
// leader does not need the value, so it leads even if it may not read or write it. A value
// that serves something else stays.
func (e *Election) clearFormerLeader(ctx context.Context, h Handle) {
	w, ok := h.(WordWriter)
	if !ok {
		return
	}
	brief, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	if former, err := e.Leader(brief); err == nil && former.Text != "" {
		_ = w.WriteWord(brief, "")
	}
}

func (e *Election) set(h Handle) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.term = h
}

// The pauses between campaigns.
const (
	firstPause = 100 * time.Millisecond
	lastPause  = 5 * time.Second
)

// rest waits until ctx is done or for d, less a random part of up to a quarter,
// so that rivals do not all campaign at the same moment.
func rest(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d - rand.N(d/4))
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
