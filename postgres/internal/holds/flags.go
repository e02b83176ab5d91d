package holds

import "github.com/distlock/distlock-go/postgres/internal/session"

// notifyFlags are the notify flags that one session sets for polling waits. Guarded by the
// session's lock.
//
// Any number of waits may want a flag, but the session locks its key only once. The server could
// count one share for each wait, but an error does not say whether the key was locked, and the
// undo unlocks it once. If it had not been locked, that would clear the flag of another wait,
// which would then miss releases. A key that is locked only while the session does not hold it
// has an undo that clears no flag on which a wait relies.
//
// Only one op on a flag is in flight at a time, because an op that is retried after an error is
// sent after ops that were added later.
type notifyFlags struct {
	session *session.Session
	byKey   map[int64]*notifyFlag
}

type notifyFlag struct {
	wanted   int          // by how many waits
	isSet    bool         // the session holds the key
	inFlight bool         // an op that sets or clears the flag
	waiting  []chan error // each receives nil when the flag is set, or why it could not be
}

// set sets a flag. The channel receives nil when the flag is set, or why it could not be. In
// either case clear must be called once.
func (fs *notifyFlags) set(key int64) <-chan error {
	result := make(chan error, 1)
	fs.update(key, func(f *notifyFlag) {
		f.wanted++
		f.waiting = append(f.waiting, result)
	})
	return result
}

// clear clears a flag, unless another wait wants it.
func (fs *notifyFlags) clear(key int64) { fs.update(key, func(f *notifyFlag) { f.wanted-- }) }

// update changes the state of a flag, and takes the next step towards what the waits want. After
// a failure to set the flag it does nothing until set is called again.
func (fs *notifyFlags) update(key int64, change func(*notifyFlag)) {
	fs.session.Lock()
	defer fs.session.Unlock()
	f := fs.byKey[key]
	if f == nil {
		f = &notifyFlag{}
		fs.byKey[key] = f
	}
	change(f)
	fs.reconcile(key, f)
}

// reconcile sets a flag that waits want, and clears one that none wants. It sends at most one op, and is called
// again when that op has finished. The session's lock is held.
func (fs *notifyFlags) reconcile(key int64, f *notifyFlag) {
	if ended := fs.session.Cause(); ended != nil {
		f.reply(ended)
		return
	}
	if f.inFlight {
		return
	}
	switch {
	case f.wanted > 0 && f.isSet:
		f.reply(nil)
	case f.isSet: // but unwanted
		fs.send(f, session.ClearMarker(session.Int64Key(key)))
	case f.wanted == 0:
		delete(fs.byKey, key)
	case len(f.waiting) > 0: // After a failure to set the flag nobody is waiting, so that op is not repeated.
		fs.send(f, session.Simple(session.OpSetFlag, session.Int64Key(key)))
	}
}

// send enqueues an op that sets or clears f on the session, which has not ended. The lock is held.
func (fs *notifyFlags) send(f *notifyFlag, o *session.Op) {
	f.inFlight = true
	_ = fs.session.Enqueue(o.DropOnUndo().Then(func() {
		fs.update(o.Key.Value, func(f *notifyFlag) { f.recordResult(o) })
	}))
}

// recordResult applies the result of the op that sets or clears the flag.
func (f *notifyFlag) recordResult(o *session.Op) {
	sets := o.Code == session.OpSetFlag
	f.inFlight = false
	f.isSet = sets && o.Err == nil
	if sets && o.Err != nil {
		f.reply(o.Err)
	}
}

// reply gives the result to all that wait for the flag to be set.
func (f *notifyFlag) reply(err error) {
	for _, result := range f.waiting {
		result <- err
	}
	f.waiting = nil
}
