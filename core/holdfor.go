package core

import (
	"context"
	"fmt"
	"time"
)

// HoldFor makes one attempt to take lock, and leaves it taken for d, even if the process ends. There is no
// handle, and nothing to release. Use HoldFor for "at most once a minute":
//
//	if err := core.HoldFor(ctx, p.NewLock("alert:disk"), time.Minute); err == nil {
//		sendAlert()
//	}
//
// If the lock is taken, also by an earlier call in this process, the error matches [ErrNotAcquired], and the time
// is not extended. [Break] ends the hold early. After any other error the lock is released in the background.
//
// The time counts from the call, by the server's clock. It is at least 100 ms, and on etcd whole seconds, at
// least two. The error matches [ErrInvalid] if d is not positive, or exceeds the backend's longest lease, which is
// at least 24 h by default. [Terms] do not apply.
//
// The hold ends like that of a dead process with the lease d, which can be later:
//   - On etcd, each election or restart begins the time anew.
//   - On Kubernetes and MongoDB, another provider's attempt may be refused for the option ClockSkew longer. Its
//     Acquire may wait for all of d, even long after the end.
//   - A server that grants nothing for a lease after a restart or an eviction refuses HoldFor for d.
//
// With the option Failover, HoldFor is granted only d after the end of a pause, so calls with the same d stay that
// far apart. An Acquire may get the lock right after the pause.
//
// HoldFor works wherever [Export] does. Elsewhere the error matches [errors.ErrUnsupported]; [Once] works on
// every backend, and for any period.
func HoldFor(ctx context.Context, lock Lock, d time.Duration) error {
	l, err := optional[FixedHolder](lock, "HoldFor")
	if err != nil {
		err = fmt.Errorf("%w; only a lock from NewLock can be held for a fixed time; otherwise use Once or a Job", err)
		return &Error{Op: "acquire", Name: lock.Name(), Err: err}
	}
	return l.HoldFor(ctx, d)
}

// A FixedHolder is a [Lock] that supports [HoldFor]. The locks of every backend implement it;
// some return [errors.ErrUnsupported].
type FixedHolder interface {
	// HoldFor is what the function [HoldFor] calls.
	HoldFor(ctx context.Context, d time.Duration) error
}
