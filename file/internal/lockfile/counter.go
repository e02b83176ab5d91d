package lockfile

import (
	"context"
	"errors"

	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/page"
)

// A counter issues the tokens of one lock file. It is stored in the file's page, and is used
// right after the file is locked. Tokens grow whatever happens, for these reasons:
//
//   - The counter may only run up to a mark, which is raised by many tokens at a time after
//     it was made durable. So a token costs no I/O, and after a power failure, when the
//     counter may be stale, it continues above the mark. A reboot is detected by the boot id
//     or, where there is none, assumed whenever a process opens the file.
//   - The directory's high-water mark covers every batch, and does not run ahead of the clock.
//     So a counter that is missing, damaged or behind what this
//     process has seen can be replaced, and a file that was removed and created again has
//     greater tokens than its predecessor. See [lockdir.HighWaterMark] for the loss of that mark.
//   - Where a page could be mapped and is not, each token comes from the high-water file; see
//     [counter.allocateOne].
//   - Each word of the counter has a checksum, and is trusted only if a second word agrees.
//     A damaged word counts as missing: it must neither take tokens back nor, which cannot
//     be undone, run far ahead.
//   - The first tokens of a new file rely on the high-water file alone, because a name that is used
//     once should not cost a disk flush; see [lockdir.HighWaterMark.Allocate].
type counter struct {
	*File
	store *Store

	// issued is called with the token, inside the page access that has issued it.
	issued func(token uint64)
}

// How many tokens are allocated at a time, at most. Few at first, so that a new file begins only 128 µs behind the
// clock, even if the high-water file is outdated. Many once a file has used up a batch, because each further batch
// costs a disk flush.
const (
	FirstBatch = 256
	Batch      = 16384
)

// next issues a token, or returns 0 if that needs the high-water file. The mutex must be held.
//
// Unless the caller holds this file exclusively, others issue tokens at the same time. That
// is safe on a mapped page; otherwise it is done with the high-water file locked.
func (c counter) next(exclusive bool) (token uint64, err error) {
	// A system that can map pages never trusts the counter of an unmapped one; see allocateOne.
	safeWithoutMapping := exclusive && !page.Maps
	if !c.Page.Mapped() && !safeWithoutMapping {
		return 0, nil
	}
	err = c.updateLocked(func() { token = c.increment() })
	return token, err
}

// increment issues the next token of the current batch, or returns 0 if the batch is used up or the counter
// cannot be trusted. Other processes may increment concurrently. It must be called inside Page.Do.
func (c counter) increment() uint64 {
	for c.current() {
		word := c.Page.Load(AtCounter)
		last := decodeWord(word)
		mark := decodeWord(c.Page.Load(AtMark))
		if last >= mark {
			return 0 // The batch is used up.
		}
		if mark-last > Batch || last < c.lastToken {
			return 0 // The counter is damaged, or has gone backwards.
		}
		token := last + 1
		if c.Page.CompareAndSwap(AtCounter, word, EncodeWord(token)) {
			c.lastToken = token
			c.issued(token)
			return token
		}
	}
	return 0
}

// current reports whether the counter was written since the machine was booted.
func (c counter) current() bool {
	boot := c.store.Boot
	if !c.initialized() || c.Page.Load(AtBoot) != boot {
		return false
	}
	return boot != 0 || c.counterWritten // Without a boot id, only a write by this provider is proof.
}

// initialized reports whether a counter was ever written to the file. It must be called inside Page.Do.
func (c counter) initialized() bool { return c.Page.Load(atMagic) == magic }

// nextFromHighWaterMark issues a token with the help of the high-water file. It returns 0 if somebody damages
// the counter or removes the high-water file meanwhile. No mutex may be held: it waits for the high-water file, and
// for the disk.
func (c counter) nextFromHighWaterMark(ctx context.Context, shared bool) (token uint64, err error) {
	err = c.store.HighWaterMark.Do(ctx, func() (err error) {
		if page.Maps && !c.Page.Mapped() {
			token, err = c.allocateOne(shared)
		} else {
			token, err = c.refill()
		}
		return err
	})
	if errors.Is(err, ErrReplaced) {
		return 0, err
	}
	return token, lockdir.Unavailable(err)
}

// refill allocates a new batch of tokens, and issues the first. The batch is reserved durably before anybody can
// use it, so a crash in between only skips some tokens. The high-water file must be locked.
func (c counter) refill() (token uint64, err error) {
	if err := page.Fit(c.OS); err != nil {
		return 0, err
	}
	var floor uint64
	var initialized, usedUp bool
	err = c.update(func() {
		token = c.increment() // Another process may have refilled the counter meanwhile.
		floor = c.floor()
		initialized = c.initialized()
		usedUp = c.batchUsedUp()
	})
	if err != nil || token != 0 {
		return token, err
	}
	var base, end uint64
	if usedUp {
		base, end, err = c.store.HighWaterMark.Continue(floor, Batch)
	} else {
		base, end, err = c.store.HighWaterMark.Allocate(floor, FirstBatch)
	}
	if err != nil {
		return 0, err
	}
	if reserved, err := c.reserveBatch(base, end); !reserved {
		return 0, err
	}
	if initialized {
		err = c.OS.Sync()
	} else {
		err = c.writeName() // A new file is not flushed, because its first batch relies on the high-water file alone.
	}
	if err != nil {
		return 0, err
	}
	if c.store.HighWaterMark.Removed() {
		return 0, nil // The new high-water file does not cover the batch, and may have given out greater tokens.
	}
	return c.publishBatch(end)
}

// batchUsedUp reports whether an intact counter of this boot has reached its mark. Such a counter has the last token
// of the file, unless somebody has put an older file back. It must be called inside Page.Do.
func (c counter) batchUsedUp() bool {
	last := decodeWord(c.Page.Load(AtCounter))
	intact := last != 0 && last >= c.lastToken
	return c.current() && intact && last == decodeWord(c.Page.Load(AtMark))
}

// reserveBatch sets the counter to the start of a batch, where others see it as used up, and records the end of the batch.
//
// It reports false if the counter changes meanwhile, or has passed the start. It can have passed the start if the
// high-water file was removed while this process had it locked, and another process has used the new one.
func (c counter) reserveBatch(base, end uint64) (reserved bool, err error) {
	err = c.update(func() {
		word := c.Page.Load(AtCounter)
		reserved = c.floor() <= base && c.Page.CompareAndSwap(AtCounter, word, EncodeWord(base))
		if reserved {
			c.Page.Store(AtReserved, EncodeWord(end))
		}
	})
	return reserved && err == nil, err
}

// publishBatch raises the mark to the end of a reserved batch, so that all can use it, and issues a token.
func (c counter) publishBatch(end uint64) (token uint64, err error) {
	err = c.update(func() {
		c.counterWritten = true
		c.Page.Store(AtMark, EncodeWord(end))
		c.Page.Store(AtBoot, c.store.Boot)
		c.Page.Store(atMagic, magic)
		token = c.increment()
	})
	return token, err
}

// allocateOne issues a single token straight from the high-water file.
//
// It is used if the system supports memory mapping but this file is not mapped, which usually means a network
// file system. There a machine is sure to see what others wrote to a file only right after locking that file. So
// the lock file's own counter may be stale: readers have locked the file long before, and holders of permits
// never lock it. The high-water file, which the caller has just locked, is current. An exclusive holder uses it
// too, so that its token is above those of earlier readers.
//
// The token is also written to the lock file's counter. As far as others see it there, it is the floor for the
// next token if the high-water file is lost; and a process that has mapped the page and sees it there issues nothing lower.
func (c counter) allocateOne(shared bool) (token uint64, err error) {
	p := c.Page
	var floor uint64
	var initialized bool
	err = c.update(func() {
		floor = c.floor()
		initialized = c.initialized()
	})
	if err != nil {
		return 0, err
	}
	_, token, err = c.store.HighWaterMark.Allocate(floor, 1)
	if err != nil {
		return 0, err
	}
	if shared && c.dir.MandatoryLocks() { // On SMB, nobody can write to a file that has a shared lock.
		return token, c.update(func() { c.lastToken = token })
	}
	if !initialized {
		if err := c.writeName(); err != nil {
			return 0, err
		}
	}
	return token, c.update(func() {
		// Record a batch that ends at this token, and so is used up.
		p.Store(AtCounter, EncodeWord(token))
		p.Store(AtMark, EncodeWord(token))
		p.Store(AtReserved, EncodeWord(token))
		p.Store(atMagic, magic)
		c.lastToken = token
		c.issued(token)
	})
}

// floor returns the greatest token that this provider has issued, or that the counter covers
// unless it is damaged.
//
// Wherever a refill is interrupted, two of the three words are at most one batch apart, and
// the tokens of the third were not issued. Garbage passes the checksum once in 2048 times,
// but not as two words that agree.
func (c counter) floor() uint64 {
	last := decodeWord(c.Page.Load(AtCounter))
	mark := decodeWord(c.Page.Load(AtMark))
	reserved := decodeWord(c.Page.Load(AtReserved))
	agreed := func(a, b uint64) uint64 {
		if min(a, b) == 0 || max(a, b)-min(a, b) > Batch {
			return 0
		}
		return max(a, b)
	}
	return max(c.lastToken, agreed(last, mark), agreed(last, reserved), agreed(mark, reserved))
}

// writeName writes the object's name after the page of a new file. Only List needs it; the
// name of the file is what identifies the object.
func (c counter) writeName() error {
	if c.objectName == "" {
		return nil
	}
	if _, err := c.OS.WriteAt([]byte(c.objectName), page.Size); err != nil {
		return err
	}
	return c.update(func() { c.Page.Store(AtNameLen, uint64(len(c.objectName))) })
}

// EncodeWord returns a token as it is stored: an 11-bit checksum above its 53 bits.
func EncodeWord(token uint64) uint64 { return token | (token*0x9e3779b97f4a7c15)>>53<<53 }

// decodeWord returns the token in a stored word, or 0 if the word is damaged.
func decodeWord(word uint64) uint64 {
	if token := word & lockdir.MaxToken; EncodeWord(token) == word {
		return token
	}
	return 0
}
