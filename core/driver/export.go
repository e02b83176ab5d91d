package driver

import (
	"context"
	"errors"
	"fmt"

	"github.com/distlock/distlock-go/core"
)

// A Portable claimer can take over a claim of another process. Only a core.KindLock is asked
// for one. The claims of such a claimer must be [Leased], and a [PortableClaim].
type Portable interface {
	Claimer

	// Import replaces the claim of which [PortableClaim] Export has returned text by a new
	// one, in one step at the backend: with a greater token, a whole lease, and nothing that
	// the old one could still end. So of several imports only one succeeds. If the old claim
	// does not stand any more the error matches core.ErrLost; if text is none of Export,
	// core.ErrInvalid. The rules of Claim hold for ctx and for unknown outcomes. A request
	// that is repeated may find its own earlier effect: the lease then counts from before the
	// first request, unless the repeated one has renewed it.
	Import(ctx context.Context, text string) (Claim, error)
}

// A PortableClaim can be handed on to another process.
type PortableClaim interface {
	Leased

	// Export returns what Import needs to know of the claim. The hold has ended by then, and
	// neither Release nor Renewer will be called for the claim, which the backend keeps until
	// its lease ends. Export must not wait.
	Export() (text string)
}

var (
	errStays    = fmt.Errorf("%w: this hold cannot be handed on to another process", errors.ErrUnsupported)
	errTaken    = fmt.Errorf("%w: the hold was taken over by somebody else, or has ended on its way", core.ErrLost)
	errExported = fmt.Errorf("%w: the hold was handed on to another process", core.ErrReleased)
)

// sealed begins what Export returns. A digest of the lock's name follows, and then the
// text of the backend.
const sealed = "distlock-hold-1."
