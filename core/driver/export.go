package driver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A Portable claimer can take over a claim of another process. Only locks of core.KindLock can
// be transferred. The claims of such a claimer must implement [Leased] and [PortableClaim].
type Portable interface {
	Claimer

	// Import replaces the claim whose Export returned text by a new claim, in one atomic step
	// on the backend. The new claim has a greater token and a whole lease, and no request of
	// the old claim can end it. So of several imports only one succeeds. The error matches
	// core.ErrLost if the old claim has ended, and core.ErrInvalid if text did not come from
	// Export.
	//
	// The rules of Claim for ctx and for unknown outcomes apply. A repeated request may find
	// its own earlier effect: the lease then counts from before the first request, unless the
	// repeated request has renewed it.
	Import(ctx context.Context, text string) (Claim, error)
}

// A PortableClaim can be transferred to another process.
type PortableClaim interface {
	Leased

	// Export returns what Import needs to identify the claim. The hold has ended by then, and
	// neither Release nor Renew will be called for the claim, which the backend keeps until
	// its lease expires. Export must not block.
	Export() (text string)
}

var (
	errNotExportable = fmt.Errorf("%w: this hold cannot be transferred to another process", errors.ErrUnsupported)
	errImportLost    = fmt.Errorf("%w: the hold was already imported, or has ended since it was exported", core.ErrLost)
	errImportEpoch   = fmt.Errorf("%w: a failover or a restart has ended the hold since it was exported", core.ErrLost)
	errExported      = fmt.Errorf("%w: the hold was exported to another process", core.ErrReleased)
)

// exportPrefix begins the text that Export returns. A digest of the lock's name follows, and
// then the backend's text. With a [Failover] the digest has the epoch appended: a new primary may have missed an import,
// or that the hold expired and others had the lock.
const exportPrefix = "distlock-hold-1."

const epochSeparator = "~"

// A FixedTimed claimer has its own way to take a lock for core.HoldFor. Otherwise the engine uses [Termed].
type FixedTimed interface {
	Portable

	// ForFixedTime is like WithLease, for one call of Claim whose claim is exported at once and never imported.
	// d may be rounded up, and must not change how the provider treats other locks.
	ForFixedTime(d time.Duration) (Claimer, error)
}

// useOnce is the alternative to core.HoldFor.
const useOnce = "to do something once in each period, use Once or a Job"
