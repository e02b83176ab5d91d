package driver

import (
	"context"
	"testing"

	"github.com/distlock/distlock-go/core"
)

// BreakHolds may end only the holds that its caller has named, and Shown reports whether a hold is one of them.
// A hold without a fencing token has no ID, so it never matches, not even a named holder without a token.
func TestShown(t *testing.T) {
	const noToken, namedToken, otherToken = 0, 7, 8
	named := []core.Holder{{ID: TokenID(noToken)}, {ID: TokenID(namedToken)}}
	for token, want := range map[uint64]bool{noToken: false, namedToken: true, otherToken: false} {
		if got := Shown(named, TokenID(token)); got != want {
			t.Errorf("token %d: %t, want %t", token, got, want)
		}
	}
}

// A fakeProvider has the locks of a fakeBackend.
type fakeProvider struct {
	*fakeBackend
	*Engine
}

func (p fakeProvider) NewLock(name string) core.Lock { return p.lock(p.Engine, name) }

// CheckLocking tests a provider by taking and releasing a lock that only checks use. A concurrent check that holds
// this lock is no failure, but an outage is.
func TestCheckLocking(t *testing.T) {
	const checkLock = "distlock check" // the name that CheckLocking uses

	t.Run("a free lock is left free", func(t *testing.T) {
		f := &fakeBackend{}
		p := fakeProvider{f, f.engine(t, nil)}
		wantSame(t, "the error of the check", CheckLocking(t.Context(), p), nil)
		wantSame(t, "the lock is held after the check", f.held(checkLock), false)
	})
	t.Run("another check holds the lock", func(t *testing.T) {
		f := &fakeBackend{}
		p := fakeProvider{f, f.engine(t, nil)}
		holdUntilCleanup(t, p.NewLock(checkLock))
		wantSame(t, "the error of the check", CheckLocking(t.Context(), p), nil)
	})
	t.Run("the server is down", func(t *testing.T) {
		f := &fakeBackend{onClaim: func(context.Context) error { return errUnreachable }} // which wraps errDown
		p := fakeProvider{f, f.engine(t, nil)}
		wantError(t, "the check", CheckLocking(t.Context(), p), errDown)
	})
}
