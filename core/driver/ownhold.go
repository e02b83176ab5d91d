package driver

import (
	"errors"
	"strings"

	"github.com/distlock/distlock-go/core"
)

// holdCounts has the number of a provider's holds of each object. Unlike Engine.holds, it finds those of one name
// without a search. It is guarded by Engine.mu.
type holdCounts map[heldObject]int

// A heldObject is an object together with the way in which it is held.
type heldObject struct {
	kind   core.Kind
	name   string
	shared bool // by readers
}

// add changes the number of holds of m by n. The gate of a semaphore is not a permit, and is not counted.
func (c holdCounts) add(m *lockMode, n int) {
	if m.isGate {
		return
	}
	object := heldObject{m.kind, m.name, m.shared}
	if count := c[object] + n; count > 0 {
		c[object] = count
	} else {
		delete(c, object)
	}
}

// block reports whether the holds are enough to refuse an acquire of m, whatever other providers hold.
func (c holdCounts) block(m *lockMode) bool {
	blockedByReader := !m.shared && c[heldObject{m.kind, m.name, true}] > 0
	return blockedByReader || c[heldObject{m.kind, m.name, false}] >= m.limit
}

// blameOwnProvider rewords an error that matches core.ErrNotAcquired, if the provider itself is the holder. The user
// would otherwise look for another process, after a Release that was forgotten here.
func (m *lockMode) blameOwnProvider(err error) error {
	m.engine.mu.Lock()
	own := m.engine.counts.block(m)
	m.engine.mu.Unlock()
	if _, namesCaller := errors.AsType[selfWaitError](err); namesCaller || !own {
		return err
	}
	holder := core.ErrNotAcquired.Error()
	if held, ok := errors.AsType[*core.HeldError](err); ok {
		holder = held.Error()
	}
	const ownText = "held by this process (by another goroutine, or by a handle that was not released)"
	return selfWaitError{text: strings.Replace(err.Error(), holder, ownText, 1), cause: err}
}
