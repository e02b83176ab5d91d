package redlock

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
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
	_, class := target.(**core.BackendError)
	return (!class || !driver.IsPermanent(e.error)) && errors.As(e.error, target)
}
