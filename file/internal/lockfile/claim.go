package lockfile

import (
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
	entry    int  // the index of the holder's entry in the page, or noEntry
	breaking bool // a break was in progress when the entry was written

	// Guarded by file.mu.
	hold
	ended bool  // released, or handed to a successor
	cause error // why it was lost before its release
}

// noEntry is the entry of a claim that has none, as when all are taken.
const noEntry = -1

// TryClaim makes one attempt to lock lf. The token comes from main, which is the same file unless lf is a permit
// of a semaphore. On success the claim takes over the caller's references to both. An error is ErrReplaced,
// matches core.ErrNotAcquired or core.ErrUnavailable, or is that of the context.
func TryClaim(ctx context.Context, s *Store, lf, main *File, shared bool) (*Claim, error) {
	lf.mu.Lock()
	c, err := grant(ctx, s, lf, main, shared)
	lf.unlockAndReport()
	if !errors.Is(err, errBreaking) {
		return c, err
	}
	if err := awaitBreak(ctx, s, lf); err != nil {
		return nil, lockdir.Unavailable(err)
	}
	return nil, ErrReplaced // The break may have removed the file, so the caller must start over.
}

// grant locks lf, issues a token from main, and confirms the hold. If a step fails, the earlier ones are undone.
// The mutex of lf must be held.
func grant(ctx context.Context, s *Store, lf, main *File, shared bool) (*Claim, error) {
	if err := lf.lock(shared); err != nil {
		return nil, err
	}
	c := &Claim{store: s, file: lf, main: main, shared: shared, entry: noEntry, since: time.Now()}
	err := c.issueToken(ctx)
	if err == nil {
		err = c.confirm()
	}
	if err != nil {
		c.clearEntry()
		lf.unlock()
		return nil, err
	}
	return c, nil
}

// awaitBreak waits until a break of lf is over, by locking the high-water file, which the breaking process
// holds. That process may have died, so awaitBreak also clears the break flag.
func awaitBreak(ctx context.Context, s *Store, lf *File) error {
	return s.HighWaterMark.Do(ctx, func() error {
		return lf.update(func() { lf.Page.Store(AtBreak, 0) })
	})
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
		c.token, err = c.counter().nextFromHighWaterMark(ctx, c.shared)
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
	exclusive := c.main == c.file && !c.shared
	c.token, err = c.counter().next(exclusive)
	return err
}

// counter returns the token counter of the claim's object.
func (c *Claim) counter() counter { return counter{File: c.main, store: c.store, issued: c.issued} }

// issued writes the entry in the page access that issues the token, if both are in one file.
func (c *Claim) issued(token uint64) {
	c.token = token
	if c.main == c.file {
		c.writeEntry()
	}
}

// confirm completes a grant that has its token: it checks that the file was not replaced and is not about to be
// removed by a break, and registers the holder. The file's mutex must be held.
func (c *Claim) confirm() error {
	if c.main != c.file { // The claim is a permit of a semaphore.
		if err := c.confirmPermit(); err != nil {
			return err
		}
	}
	if err := c.file.checkAt(c.since); err != nil {
		return err
	}
	if c.breaking {
		return errBreaking
	}
	c.file.holds = append(c.file.holds, &c.hold)
	return nil
}

// confirmPermit checks that the semaphore's main file, which has issued the token, was not replaced. It then
// records the holder in the permit's file, whose mutex must be held.
func (c *Claim) confirmPermit() error {
	c.main.mu.Lock()
	err := c.main.checkAt(c.since)
	c.main.mu.Unlock()
	if err != nil {
		return err
	}
	return c.file.updateLocked(c.writeEntry)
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
	c.cause = c.checkBeforeRelease()
	c.clearEntry()
	lf.unlock()          // the lock on the file
	lf.unlockAndReport() // lf.mu
	c.store.Files.Put(lf)
	if c.main != lf { // A permit also has a reference to its semaphore's main file.
		c.store.Files.Put(c.main)
	}
	if c.cause != nil {
		return fmt.Errorf("%w: %w", core.ErrLost, c.cause)
	}
	return nil
}

// checkBeforeRelease returns why the hold was lost, or nil. The file's mutex must be held.
func (c *Claim) checkBeforeRelease() error {
	lf := c.file
	if lf.OS.OnNFS() { // There an open file may not show its own removal.
		lf.checkPath(time.Now())
	} else if time.Since(c.since) > ShortHold {
		lf.checkInode()
	}
	return lf.gone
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
	c.store.watcher.watch(lf)
	if lf.gone != nil {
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

// Succeed implements driver.Successive: it ends this claim, and returns one with the next token for a successor
// in this process, without unlocking the file. It reports false if this claim has ended or the new one cannot be
// confirmed, or if the file's mapped counter cannot issue the token by itself.
func (c *Claim) Succeed() (driver.Claim, bool) {
	c.file.mu.Lock()
	defer c.file.mu.Unlock()
	next := &Claim{store: c.store, file: c.file, main: c.main, shared: c.shared, entry: noEntry, since: time.Now()}
	if c.ended || !c.file.Page.Mapped() {
		return nil, false
	}
	hasToken := next.tryIssueToken() == nil && next.token != 0
	if !hasToken || next.confirm() != nil {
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
			if c.cause != nil {
				return c.cause
			}
			return errEnded
		}
		c.file.checkPath(time.Now())
		return c.file.gone
	})
}

// writeEntry records the holder in the lock file, for Inspect, error messages and breaks. It must be called
// inside Page.Do.
//
// A concurrent break may have read the holders already, so the break flag is read after the entry is written.
// Only a mapped page shows that flag in time. Without one, entries are written with the high-water file locked,
// which a break locks too.
func (c *Claim) writeEntry() {
	p := c.file.Page
	if c.shared {
		c.clearStale(0, 1) // Entry 0 is for the exclusive holder. One that is still listed has crashed.
		c.entry = c.reserveSharedEntry()
	} else {
		if p.Load(atSharedUsed) != 0 { // Shared holders that are still listed have crashed.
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
		if c.file.Page.Load(EntryAt(i)+EntryLive) != entryFree { // On an unmapped page each store is a write.
			c.file.Page.Store(EntryAt(i)+EntryLive, entryFree)
		}
	}
}

// reserveSharedEntry reserves an entry of the page for a reader, and returns its index or noEntry. It prefers a
// free entry to one of a dead process of this machine. Other readers may be doing the same concurrently.
func (c *Claim) reserveSharedEntry() int {
	p := c.file.Page
	if p.Load(atSharedUsed) == 0 {
		p.Store(atSharedUsed, 1) // The next exclusive holder must look for entries of crashed readers.
	}
	for i := 1; i < MaxEntries; i++ {
		if p.CompareAndSwap(EntryAt(i)+EntryLive, entryFree, entryFilling) {
			return i
		}
	}
	for i := 1; i < MaxEntries; i++ {
		if c.ownerDied(i) && p.CompareAndSwap(EntryAt(i)+EntryLive, entryInUse, entryFilling) {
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
		_ = c.file.Page.Do(func() { c.file.Page.Store(EntryAt(c.entry)+EntryLive, entryFree) })
		c.entry = noEntry
	}
}
