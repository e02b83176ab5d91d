package remote

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/file/internal/flock"
)

// A Locked is a claim whose methods may all block.
type Locked interface {
	driver.Watched
	driver.Checked

	// File returns the locked file, which stays open until the release.
	File() File
}

// A File is the part of a *flock.File that concerns its server.
type File interface {
	OnNFS() bool
	Lease() time.Duration
	Renew() error
}

// A claim is a Locked whose methods return in time, and which ends before the server can give its lock away.
//
// An NFSv4 server keeps a lock for at least one lease after any read under it. The claim reads regularly, and is lost two
// thirds of a lease after the last successful read began. The rest is for the holder to stop.
//
//   - A read or its reply is delayed or lost: the time counts from an earlier read, and needs no system call to run out.
//   - The process is paused: Check compares the clocks itself. The wall clock covers a suspended machine, so
//     setting it forward can end a hold early; setting it back has no effect.
//   - The server restarts: the kernel reclaims the lock, and reads go on. They wait for no other call of this process,
//     because during the server's grace period each open and each new lock blocks.
//   - The server has dropped the lock all the same: the next read fails, which ends the claim.
type claim struct {
	mount   *Mount
	locked  Locked
	file    File
	reading sync.WaitGroup // the read in progress, during which the file must stay open

	released   chan struct{} // closed when releaseErr is set
	releaseErr error

	mu        sync.Mutex
	cause     error         // why the claim was lost, or nil
	onLost    func(error)   // of the engine; nil before Watch
	releasing bool          // Release has been called
	lease     time.Duration // 0: the server keeps the lock without limit
	renewed   time.Time     // when the last successful read began
	checked   time.Time     // when Check last asked the file system
	renewing  bool          // a renewal waits for its turn or its reply
	timer     *time.Timer   // calls tick; nil without a lease
}

// renewalsPerLease gives a read every 3 s with the usual lease.
const renewalsPerLease = 30

// Adopt wraps the claim of a successful attempt, so that its methods return in time and its lease is renewed.
// Errors, and claims on a local disk, are passed on unchanged. Adopt can block.
func (m *Mount) Adopt(granted driver.Claim, err error) (driver.Claim, error) {
	if err != nil || m.IsLocal() {
		return granted, err
	}
	locked := granted.(Locked)
	c := &claim{mount: m, locked: locked, file: locked.File(), released: make(chan struct{})}
	m.initLimiters()
	locked.Watch(c.lose)
	if err := c.beginLease(); err != nil {
		_ = locked.Release(context.Background())
		return nil, driver.MayPass(errclass.New(core.NotReady, err, ""))
	}
	return c, nil
}

// initLimiters makes the semaphores on first use, because a local disk never needs them.
func (m *Mount) initLimiters() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.releaseLimiter == nil {
		m.releaseLimiter = make(chan struct{}, maxReleases)
		m.renewalLimiter = make(chan struct{}, 1)
	}
}

// leaseOf returns the lease of the mount's server, which can change when that restarts.
func (m *Mount) leaseOf(f File) time.Duration {
	if !f.OnNFS() { // A file that was opened before the volume was mounted must not set the lease of the others.
		return 0
	}
	const maxAge = 5 * time.Second
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.SingleHost && time.Since(m.leaseRead) > maxAge {
		m.lease = f.Lease()
		m.leaseRead = time.Now()
	}
	return m.lease
}

// beginLease starts the renewals, if the server's locks expire. The reply that granted the lock may have been
// delayed for any time, so the lease counts from the start of a first renewal, which is made here.
func (c *claim) beginLease() error {
	lease := c.mount.leaseOf(c.file)
	if lease == 0 {
		return nil
	}
	// A claim counts as lost two thirds of a lease after its last renewal began. If an outage makes this renewal
	// use up more than half of that time, it is repeated.
	var began time.Time // The zero time makes the loop run at least once.
	for time.Since(began) > lease/3 {
		began = time.Now()
		if err := c.file.Renew(); err != nil {
			return err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lease = lease
	c.renewed = began
	c.timer = time.AfterFunc(lease/renewalsPerLease, c.tick)
	return nil
}

// timeLeft returns how long a claim with a lease lasts without another read. The mutex must be held.
func (c *claim) timeLeft() time.Duration {
	now := time.Now()
	silence := max(now.Sub(c.renewed), now.Round(0).Sub(c.renewed)) // by the monotonic and the wall clock
	return c.lease*2/3 - silence
}

// tick is called by the timer. It ends an expired claim, and renews any other unless the last renewal is still
// blocked. The timer is set first, so that the claim expires in time even if this renewal blocks.
func (c *claim) tick() {
	if c.lossCause() != nil {
		return
	}
	c.mu.Lock()
	if c.releasing {
		c.mu.Unlock()
		return
	}
	c.timer.Reset(min(c.lease/renewalsPerLease, c.timeLeft()))
	blocked := c.renewing
	c.renewing = true
	c.mu.Unlock()
	if !blocked {
		c.renew()
	}
}

// renew extends the lease by a read from the server. After a failure the old lease runs on, and the next tick
// tries again. The claims of a mount take turns, so that an outage blocks only one thread.
func (c *claim) renew() {
	select {
	case c.mount.renewalLimiter <- struct{}{}:
	case <-c.released:
		return
	}
	defer func() { <-c.mount.renewalLimiter }()
	if !c.beginRead() {
		return // The release has begun, and may close the file.
	}
	defer c.reading.Done()
	began := time.Now()
	err := c.file.Renew()
	if errors.Is(err, flock.ErrLockLost) {
		c.lose(err)
	}
	lease := c.mount.leaseOf(c.file) // A restart of the server can change it.
	c.mu.Lock()
	defer c.mu.Unlock()
	c.renewing = false
	if err == nil && lease > 0 {
		c.lease = lease
		c.renewed = began
	}
}

// beginRead counts a read in c.reading, unless the release has begun.
func (c *claim) beginRead() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.releasing {
		c.reading.Add(1)
	}
	return !c.releasing
}

// lossCause returns why the claim was lost, or nil. It ends a claim whose time has run out.
func (c *claim) lossCause() error {
	c.mu.Lock()
	cause := c.cause
	lease := c.lease
	held := cause == nil && !c.releasing
	expired := held && lease > 0 && c.timeLeft() <= 0
	c.mu.Unlock()
	if expired {
		cause = fmt.Errorf("the file server has not confirmed the lock for %v, and may give it to another machine after %v",
			(lease * 2 / 3).Round(time.Second), lease)
		c.lose(cause)
	}
	return cause
}

// lose reports a loss to the engine, and keeps the first cause.
func (c *claim) lose(cause error) {
	c.mu.Lock()
	if c.cause == nil {
		c.cause = cause
	}
	onLost := c.onLost
	c.mu.Unlock()
	if onLost != nil {
		onLost(cause)
	}
}

// Token implements driver.Claim.
func (c *claim) Token() uint64 { return c.locked.Token() }

// Watch implements driver.Watched.
func (c *claim) Watch(lost func(cause error)) {
	c.mu.Lock()
	c.onLost = lost
	c.mu.Unlock()
	if cause := c.lossCause(); cause != nil {
		lost(cause)
	}
}

// Check implements driver.Checked. A file system that does not reply within cancelTimeout is no loss.
func (c *claim) Check() error {
	if cause := c.lossCause(); cause != nil {
		return cause
	}
	if !c.beginCheck() {
		return nil
	}
	if cause := c.checkFile(); cause != nil {
		return cause
	}
	return c.lossCause() // The lease may have run out meanwhile.
}

// checkFile asks the file system whether the hold is lost, and returns nil if there is no reply in time. With a
// context that has ended, Do waits for cancelTimeout, or not at all while an abandoned call is blocked.
func (c *claim) checkFile() error {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	cause, _ := Do(ended, c.mount, func(context.Context) (cause, _ error) { return c.locked.Check(), nil })
	return cause
}

// beginCheck reports whether Check should ask the file system. On NFS that takes round trips, and programs call
// Handle.Err in loops.
func (c *claim) beginCheck() bool {
	const maxAge = 100 * time.Millisecond
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.file.OnNFS() && time.Since(c.checked) < maxAge {
		return false
	}
	c.checked = time.Now()
	return true
}

// WriteWord implements driver.WordedClaim.
func (c *claim) WriteWord(ctx context.Context, text string) error {
	worded, ok := c.locked.(driver.WordedClaim)
	if !ok {
		return fmt.Errorf("%w: this lock cannot store a value", errors.ErrUnsupported)
	}
	_, err := Do(ctx, c.mount, func(ctx context.Context) (struct{}, error) { return struct{}{}, worded.WriteWord(ctx, text) })
	return err
}

// Release implements driver.Claim. The first call starts the release, which completes whenever the server is back.
func (c *claim) Release(ctx context.Context) error {
	cause := c.lossCause()
	c.beginRelease()
	err := errNoReply
	if c.awaitRelease(ctx) {
		err = c.releaseErr
	}
	if cause != nil && !errors.Is(err, core.ErrLost) {
		return fmt.Errorf("%w: %w", core.ErrLost, cause)
	}
	return err
}

// awaitRelease waits for the background release for up to releaseTimeout, and reports whether it has finished.
// If ctx ends first, the release still gets up to cancelTimeout, so that a healthy server is not reported as
// unresponsive.
func (c *claim) awaitRelease(ctx context.Context) bool {
	limit := time.After(releaseTimeout)
	select {
	case <-c.released:
		return true
	case <-limit:
		return false
	case <-ctx.Done():
	}
	select {
	case <-c.released:
		return true
	case <-limit:
		return false
	case <-time.After(cancelTimeout):
		return false
	}
}

// beginRelease stops the renewals and releases the lock in the background. Later calls do nothing.
func (c *claim) beginRelease() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.releasing {
		return
	}
	c.releasing = true
	if c.timer != nil {
		c.timer.Stop()
	}
	c.mount.releases.Go(func() {
		c.reading.Wait() // The file must stay open while a renewal reads it.
		c.mount.releaseLimiter <- struct{}{}
		c.releaseErr = c.locked.Release(context.Background())
		<-c.mount.releaseLimiter
		close(c.released)
	})
}
