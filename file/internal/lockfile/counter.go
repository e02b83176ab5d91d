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
//     counter may be stale, it continues from the mark. A reboot is detected by the boot id
//     or, where there is none, assumed whenever a process opens the file.
//   - The tokens below a mark come from the directory's high-water mark, which allocates each once,
//     and never below the clock. So a counter that is missing, damaged or behind what this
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

// How many tokens are allocated at a time. Few at first, because unused tokens must not take
// the high-water mark ahead of the clock, where it must be flushed: there is room for 7,800 new files a
// second. Many once a file has used up a batch, because each further batch costs a disk flush.
const (
	FirstBatch = 256
	Batch      = 16384
)

// next issues a token, or returns 0 if that needs the high-water file. The mutex must be held.
//
// Unless the caller holds this file exclusively, others issue tokens at the same time. That
// is safe on a mapped page; otherwise it is done with the high-water file locked.
func (c counter) next(exclusive bool) (token uint64, err error) {
	if !c.Page.Mapped() && (!exclusive || page.Maps) {
		return 0, nil
	}
	err = c.updateLocked(func() { token = c.increment() })
	return token, err
}

// increment is next inside a page access. 0 means that the counter is used up or untrusted.
func (c counter) increment() uint64 {
	for c.current() {
		word := c.Page.Load(AtCounter)
		n, mark := decodeWord(word), decodeWord(c.Page.Load(AtMark))
		if n >= mark || mark-n > Batch || n < c.lastToken {
			break
		}
		if c.Page.CompareAndSwap(AtCounter, word, EncodeWord(n+1)) {
			c.lastToken = n + 1
			c.issued(n + 1)
			return n + 1
		}
	}
	return 0
}

// current reports whether the counter was written since the machine was booted.
func (c counter) current() bool {
	boot := c.store.Boot
	return c.Page.Load(atMagic) == magic && c.Page.Load(AtBoot) == boot && (boot != 0 || c.counterWritten)
}

// nextFromHighWaterMark issues a token with the help of the high-water file. It returns 0 if somebody damages
// the file meanwhile. No mutex may be held: it waits for the high-water file, and for the disk.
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

// refill allocates a new batch, and issues its first token. It sets the counter to the start
// of the batch, where others see it as used up; makes the new mark durable; and only then
// sets the mark. A crash in between only skips some tokens.
func (c counter) refill() (token uint64, err error) {
	if err := page.Fit(c.OS); err != nil {
		return 0, err
	}
	p, n := c.Page, uint64(FirstBatch)
	var floor uint64
	var initialized bool
	err = c.update(func() {
		token = c.increment() // Another process may have refilled it.
		floor, initialized = c.floor(), p.Load(atMagic) == magic
		if c.current() && p.Load(AtCounter) == p.Load(AtMark) {
			n = Batch
		}
	})
	if err != nil || token != 0 {
		return token, err
	}
	base, err := c.store.HighWaterMark.Allocate(floor, n)
	if err == nil {
		err = c.update(func() {
			p.Store(AtCounter, EncodeWord(base))
			p.Store(AtReserved, EncodeWord(base+n))
		})
	}
	if err == nil && initialized {
		err = c.OS.Sync()
	} else if err == nil {
		err = c.writeName()
	}
	if err != nil {
		return 0, err
	}
	err = c.update(func() {
		c.counterWritten = true
		p.Store(AtMark, EncodeWord(base+n))
		p.Store(AtBoot, c.store.Boot)
		p.Store(atMagic, magic)
		token = c.increment()
	})
	return token, err
}

// allocateOne issues a single token straight from the high-water file.
//
// A page that is not mapped, on a system that maps pages, is usually on a network file system.
// There a machine is sure to see what others wrote to a file only right after locking that
// file. So the number must be in the file whose lock orders the tokens, which is the high-water file:
// readers have locked their file long before, and holders of permits never lock the main
// file. An exclusive holder does the same, so that its token is above those of earlier readers.
//
// The counter records the token as its last. So it is the floor for the next one if the high-water file
// is lost, as far as it is visible; and a process that has mapped the page issues nothing lower.
func (c counter) allocateOne(shared bool) (token uint64, err error) {
	p := c.Page
	var floor uint64
	var initialized bool
	if err := c.update(func() { floor, initialized = c.floor(), p.Load(atMagic) == magic }); err != nil {
		return 0, err
	}
	if token, err = c.store.HighWaterMark.Allocate(floor, 1); err != nil {
		return 0, err
	}
	token++
	if shared && c.dir.MandatoryLocks() { // Nobody can write to the file then.
		return token, c.update(func() { c.lastToken = token })
	}
	if !initialized {
		if err := c.writeName(); err != nil {
			return 0, err
		}
	}
	return token, c.update(func() {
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
	last, mark, reserved := decodeWord(c.Page.Load(AtCounter)), decodeWord(c.Page.Load(AtMark)), decodeWord(c.Page.Load(AtReserved))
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
