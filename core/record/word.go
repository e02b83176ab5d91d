package record

import (
	"context"
	"errors"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A locker is the claimer of a core.Lock, which has a word. It implements driver.Worded.
type locker struct{ *claimer }

// WithLease implements driver.Termed.
func (l locker) WithLease(lease time.Duration) (driver.Claimer, error) {
	c, err := l.claimer.WithLease(lease)
	if err != nil {
		return nil, err
	}
	return locker{c.(*claimer)}, nil
}

// ReadWord implements driver.Worded. It waits until its read is no older than what this process
// has seen, for a holder must read what the holder before has left.
func (l locker) ReadWord(ctx context.Context) (core.Word, error) {
	var word core.Word // After an error, apply may still write to it.
	c := change{p: l.p, key: l.key, rank: ending, apply: func(s *state, _ moment) bool {
		word = s.word
		return false
	}}
	if _, err := c.do(ctx); err != nil {
		return core.Word{}, mayPass(err)
	}
	return word, nil
}

// mayPass marks an error that waiting may cure.
func mayPass(err error) error {
	if err == nil || needsHelp(err) || !errors.Is(err, core.ErrUnavailable) {
		return err
	}
	return driver.MayPass(err)
}
