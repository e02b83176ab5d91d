package driver

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/distlock/distlock-go/core"
)

// TokenID returns the core.Holder.ID of a hold that is identified by its fencing token, or ""
// if the token is 0.
func TokenID(token uint64) string {
	if token == 0 {
		return ""
	}
	return strconv.FormatUint(token, 10)
}

// Shown reports whether the hold with that ID is among the holders that were passed to
// BreakHolds.
func Shown(shown []core.Holder, id string) bool {
	return id != "" && slices.ContainsFunc(shown, func(h core.Holder) bool { return h.ID == id })
}

// CheckLocking acquires and releases a lock of p that only checks use, as the first step of
// core.Checker. A concurrent check that holds the lock proves as much. The error has no
// operation or name yet; see [OpError].
func CheckLocking(ctx context.Context, p core.LockProvider) error {
	h, err := p.NewLock("distlock check").TryAcquire(ctx)
	if err == nil {
		err = h.Release(ctx)
	}
	if errors.Is(err, core.ErrNotAcquired) {
		return nil
	}
	return withoutOp(err)
}

// CompareStatus is the order of a list of objects: by name, then by kind.
func CompareStatus(a, b core.Status) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Kind, b.Kind))
}
