package redlock

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// The reasons that only a RedLock has.
const (
	NoMajority = "no majority" // too few servers replied
	SameServer = "same server" // two clients reach the same server
)

// errQuarantine is among the reasons if some of the servers would vote later.
var (
	errQuarantine  = errors.New("quarantined")
	errRetryQuorum = errors.New("the acquire must be repeated")
)

// mayRepeatBallot reports whether err says that a ballot which was won gave no usable hold, and another one may.
func mayRepeatBallot(ctx context.Context, err error) bool {
	return err != nil && !wire.IsContextError(ctx, err) && errors.Is(err, errRetryQuorum)
}

// joinErrors joins errors in one line.
func joinErrors(errs []error) error {
	args := make([]any, len(errs))
	for i, err := range errs {
		args[i] = err
	}
	return fmt.Errorf(strings.TrimPrefix(strings.Repeat("; %w", len(errs)), "; "), args...)
}

// A nonFatalError is the error of a server without which a majority is still possible. It matches
// what it wraps, except for the errors that mark a failure as permanent.
type nonFatalError struct{ error }

func (e nonFatalError) Is(target error) bool {
	return target != fs.ErrPermission && target != errors.ErrUnsupported && errors.Is(e.error, target)
}

func (e nonFatalError) As(target any) bool {
	_, wantsClass := target.(**core.BackendError)
	if wantsClass && driver.IsPermanent(e.error) {
		return false
	}
	return errors.As(e.error, target)
}
