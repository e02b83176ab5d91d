package holds

import "github.com/distlock/distlock-go/postgres/internal/session"

// heldKeys records which locks a session holds or is about to take. The server cannot be asked:
// it grants a session every lock that the session already holds. Guarded by the session's lock.
type heldKeys map[session.Key]*heldKey

// A heldKey is one entry of heldKeys.
type heldKey struct {
	shared    bool
	users     int           // attempts and claims
	inFlight  int           // users whose op has no result yet
	uncertain bool          // the server may count more shares than there are users; see Claim.Undo
	changed   chan struct{} // closed when an op gets its result; nil if nobody waits for that
}

// add records that a caller is about to request key, and returns the entry of the key. Only readers can use a key
// together. After any other conflict entry is nil, and if a request in flight may still free the key, changed is a
// channel that is closed when that request has its result.
func (h heldKeys) add(key session.Key, shared bool) (entry *heldKey, changed <-chan struct{}) {
	entry, inUse := h[key]
	if !inUse {
		entry = &heldKey{shared: shared}
		h[key] = entry
	}
	onlyReaders := shared && entry.shared
	if inUse && !onlyReaders {
		return nil, entry.nextChange()
	}
	entry.users++
	entry.inFlight++
	return entry, nil
}

// remove removes a user whose op has not taken the key, or has released it. It reports whether
// that was the last user of an uncertain key.
func (h heldKeys) remove(key session.Key) (uncertain bool) {
	k := h[key]
	k.opFinished()
	k.users--
	if k.users == 0 {
		delete(h, key)
	}
	return k.users == 0 && k.uncertain
}

// opFinished records that the op of one user has its result.
func (k *heldKey) opFinished() {
	k.inFlight--
	if k.changed != nil {
		close(k.changed)
		k.changed = nil
	}
}

// nextChange returns a channel that is closed when an op on the key gets its result, or nil if none is in flight.
func (k *heldKey) nextChange() <-chan struct{} {
	if k.inFlight == 0 {
		return nil
	}
	if k.changed == nil {
		k.changed = make(chan struct{})
	}
	return k.changed
}
