package driver

import (
	"context"
	"runtime"
)

// A handle is the user's reference to a hold. After a short time the engine refers only to the
// hold and not to the handle. A handle that the user drops then becomes garbage, and its
// cleanup releases the hold; see leakDetector.
type handle struct{ hold *hold }

func (hd *handle) Name() string  { return hd.hold.mode.name }
func (hd *handle) Token() uint64 { return hd.hold.claim.Token() }
func (hd *handle) Err() error    { return hd.hold.Err() }

func (hd *handle) Done() <-chan struct{} {
	done := hd.hold.Done()
	runtime.KeepAlive(hd) // until its cleanup would find the channel; see hold.isKept
	return done
}

func (hd *handle) Release(ctx context.Context) error {
	err := hd.hold.release(ctx)
	runtime.KeepAlive(hd) // until the cleanup has been stopped
	return err
}

// AfterEnd calls f with the reason when the hold ends, or at once if it has ended. With it,
// core.WithHandle cancels a context synchronously and needs no goroutine. f runs with the
// hold's mutex held, so f must not block or call the handle. stop removes f.
func (hd *handle) AfterEnd(f func(err error)) (stop func()) {
	h := hd.hold // stop must not keep the handle alive.
	return h.onEnd.Add(&h.mu, &h.err, f)
}

// endCause returns why the hold has ended, without the name of the lock.
func (hd *handle) endCause() error { return withoutOp(hd.Err()) }

// LogLoss makes a loss of the hold go to the default log. core.Keep calls it.
func (hd *handle) LogLoss() {
	hd.hold.mu.Lock()
	defer hd.hold.mu.Unlock()
	hd.hold.unwatched = true
}
