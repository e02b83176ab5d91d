package lockfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/page"
	"github.com/distlock/distlock-go/file/internal/remote"
)

var (
	errBreaking = errors.New("a break is about to remove the file")
	errEnded    = errors.New("the hold has ended")
	errDamaged  = fmt.Errorf("%w: the lock file is damaged as fast as it is repaired; find out by whom", core.ErrUnavailable)
)

// A Claim is one hold on one file. It implements driver.Watched, driver.Checked,
// driver.Successive and driver.WordedClaim.
//
// A grant has four steps, in this order: lock the file, issue a token, write the holder's
// entry, and check that the path still names the file and that no break is in progress.
//
//   - The process dies: the kernel frees the lock. The token is skipped, and the entry is
//     recognized as stale because the lock is free.
//   - The file is removed or replaced before the check: the attempt starts over with the new
//     file. Whoever has locked that one created it after the removal, and so got its tokens
//     from the high-water file after ours.
//   - It is removed after the check: the hold is lost. Check reports that at once, and Done
//     as soon as the system reports the change.
//
// If the token must come from the high-water file, the file's mutex is released meanwhile. The file
// stays locked in the same mode, and the check detects what has happened to it.
type Claim struct {
	store    *Store
	file     *File // the one that is locked
	main     *File // the one with the token counter: file, except for a permit
	shared   bool
	token    uint64
	since    time.Time
	entry    int
	breaking bool // a break was in progress when the entry was written

	// Guarded by file.mu.
	hold
	ended bool
	cause error // why it was lost before its release
}

// noEntry is the entry of a claim that has none, as when all are taken.
const noEntry = -1

// TryClaim makes one attempt to lock a file, with a token from main. On success the claim
// takes over the caller's references to both. An error is ErrReplaced, matches
// core.ErrNotAcquired or core.ErrUnavailable, or is that of the context.
func TryClaim(ctx context.Context, s *Store, lf, main *File, shared bool) (c *Claim, err error) {
	lf.mu.Lock()
	if err = lf.lock(shared); err == nil {
		c = &Claim{store: s, file: lf, main: main, shared: shared, entry: noEntry, since: time.Now()}
		if err = c.issueToken(ctx); err == nil {
			err = c.confirm()
		}
		if err != nil {
			c.clearEntry()
			lf.unlock()
			c = nil
		}
	}
	lf.unlockAndReport()
	if errors.Is(err, errBreaking) {
		// Wait for the break, and start over. Its process has the high-water file locked, or has died.
		err = s.HighWaterMark.Do(ctx, func() error { return lf.update(func() { lf.Page.Store(AtBreak, 0) }) })
		return nil, cmp.Or(lockdir.Unavailable(err), ErrReplaced)
	}
	return c, err
}

// issueToken sets the token. The file's mutex must be held; it is released while the high-water file
// is in use.
func (c *Claim) issueToken(ctx context.Context) error {
	err := c.tryIssueToken()
	for n := 0; err == nil && c.token == 0; n++ {
		if n == lockdir.MaxRetries {
			return errDamaged
		}
		c.file.mu.Unlock()
		c.token, err = counter{c.main, c.store, c.issued}.nextFromHighWaterMark(ctx, c.shared)
		c.file.mu.Lock()
		c.since = time.Now() // The directory may have been moved during the wait for the high-water file.
	}
	return err
}

// tryIssueToken sets the token, to 0 if that needs the high-water file. The file's mutex must be held.
func (c *Claim) tryIssueToken() (err error) {
	if c.main != c.file {
		c.main.mu.Lock()
		defer c.main.mu.Unlock()
	}
	c.token, err = counter{c.main, c.store, c.issued}.next(c.main == c.file && !c.shared)
	return err
}

// issued writes the entry in the page access that issues the token, if both are in one file.
func (c *Claim) issued(token uint64) {
	if c.token = token; c.main == c.file {
		c.writeEntry()
	}
}

// confirm completes a grant that has its token. The file's mutex must be held.
func (c *Claim) confirm() (err error) {
	if c.main != c.file {
		c.main.mu.Lock()
		err = c.main.checkAt(c.since)
		c.main.mu.Unlock()
		if err == nil {
			err = c.file.updateLocked(c.writeEntry)
		}
	}
	if err == nil {
		err = c.file.checkAt(c.since)
	}
	if err == nil && c.breaking {
		err = errBreaking
	}
	if err == nil {
		c.file.holds = append(c.file.holds, &c.hold)
	}
	return err
}

// Token implements driver.Claim.
func (c *Claim) Token() uint64 { return c.token }

// File implements remote.Locked.
func (c *Claim) File() remote.File { return c.file.OS }

// ShortHold is the duration up to which the check at a grant also counts for the release,
// unless the system has reported a loss. A check costs half as much as locking and unlocking.
const ShortHold = 100 * time.Microsecond

// Release implements driver.Claim. It needs one or two system calls that do not block on a local disk, so it
// ignores its context. If one fails, closing the file releases the lock.
func (c *Claim) Release(context.Context) error {
	lf := c.file
	lf.mu.Lock()
	if c.ended {
		lf.mu.Unlock()
		return nil
	}
	c.end()
	if lf.OS.OnNFS() {
		lf.checkPath(time.Now())
	} else if time.Since(c.since) > ShortHold {
		lf.checkInode()
	}
	c.cause = lf.gone
	c.clearEntry()
	lf.unlock()
	lf.unlockAndReport()
	c.store.Files.Put(lf)
	if c.main != lf {
		c.store.Files.Put(c.main)
	}
	if c.cause != nil {
		return fmt.Errorf("%w: %w", core.ErrLost, c.cause)
	}
	return nil
}

// end removes the claim from the file's holders. The file's mutex must be held.
func (c *Claim) end() {
	c.ended = true
	c.file.holds = slices.DeleteFunc(c.file.holds, func(h *hold) bool { return h == &c.hold })
}

// Watch implements driver.Watched. A removal since the grant was checked is reported by
// another goroutine: the grant was valid, so this is a lost hold and not a failed acquire.
func (c *Claim) Watch(lost func(cause error)) {
	lf := c.file
	lf.mu.Lock()
	c.onLost = lost
	if c.store.watcher.watch(lf); lf.gone != nil {
		c.store.tasks.Go(lf.Verify)
	}
	lf.mu.Unlock()
	c.store.Monitor.start()
}

// Check implements driver.Checked: a removal shows at once, before the system has reported
// it. A lost claim is released in the background, so it may have ended by now.
func (c *Claim) Check() error {
	c.file.mu.Lock()
	if c.ended {
		defer c.file.mu.Unlock()
		return c.cause
	}
	defer c.file.unlockAndReport()
	c.file.checkInode()
	return c.file.gone
}

// Succeed implements driver.Successive. The file stays locked, and the successor gets the
// next token, provided that the counter has one without the high-water file.
func (c *Claim) Succeed() (driver.Claim, bool) {
	c.file.mu.Lock()
	defer c.file.mu.Unlock()
	next := &Claim{store: c.store, file: c.file, main: c.main, shared: c.shared, entry: noEntry, since: time.Now()}
	if c.ended || !c.file.Page.Mapped() || next.tryIssueToken() != nil || next.token == 0 || next.confirm() != nil {
		next.clearEntry()
		return nil, false
	}
	c.end()
	return next, true
}

// WriteWord implements driver.WordedClaim.
func (c *Claim) WriteWord(ctx context.Context, text string) error {
	return lockdir.WriteValue(ctx, c.store.Dir, c.file.Name, core.Value{Text: text, Token: c.token}, func() error {
		c.file.mu.Lock()
		defer c.file.mu.Unlock()
		if c.ended {
			return cmp.Or(c.cause, errEnded)
		}
		c.file.checkPath(time.Now())
		return c.file.gone
	})
}

// writeEntry writes the holder into the page, for Inspect, errors and breaks, inside a page
// access. It then checks whether that was too late for a break to see. Only shared memory shows
// that in time; without it, entries are written with the high-water file locked, as a break is done.
func (c *Claim) writeEntry() {
	p := c.file.Page
	if c.shared {
		c.clearStale(0, 1) // An exclusive holder that is still listed has crashed.
		c.entry = c.reserveSharedEntry()
	} else {
		if p.Load(atSharedUsed) != 0 { // So have shared holders that are still listed.
			c.clearStale(1, MaxEntries)
			p.Store(atSharedUsed, 0)
		}
		c.entry = 0
	}
	if c.entry != noEntry {
		c.store.Owner.WriteEntry(p, c.entry, c.token, c.since, c.shared)
	}
	c.breaking = p.Mapped() && p.Load(AtBreak) != 0
}

// clearStale frees the entries from lo to before hi.
func (c *Claim) clearStale(lo, hi int) {
	for i := lo; i < hi; i++ {
		if c.file.Page.Load(EntryAt(i)+EntryLive) != 0 { // On an unmapped page each store is a write.
			c.file.Page.Store(EntryAt(i)+EntryLive, 0)
		}
	}
}

// reserveSharedEntry takes a free entry or else one of a dead process of this machine.
func (c *Claim) reserveSharedEntry() int {
	p := c.file.Page
	if p.Load(atSharedUsed) == 0 {
		p.Store(atSharedUsed, 1)
	}
	for i := 1; i < MaxEntries; i++ {
		if p.CompareAndSwap(EntryAt(i)+EntryLive, 0, entryFilling) {
			return i
		}
	}
	for i := 1; i < MaxEntries; i++ {
		if c.ownerDied(i) && p.CompareAndSwap(EntryAt(i)+EntryLive, 1, entryFilling) {
			return i
		}
	}
	return noEntry
}

func (c *Claim) ownerDied(i int) bool {
	var b [page.Size]byte
	c.file.Page.Read(0, b[:])
	return int(page.Words(b[:])(EntryAt(i)+entryPID)) != os.Getpid() && c.store.Machine.Dead(b[:], i)
}

// clearEntry frees the claim's entry, which nobody else changes.
func (c *Claim) clearEntry() {
	if c.entry != noEntry {
		_ = c.file.Page.Do(func() { c.file.Page.Store(EntryAt(c.entry)+EntryLive, 0) })
		c.entry = noEntry
	}
}
