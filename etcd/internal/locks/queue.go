package locks

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/distlock/distlock-go/core"
)

// attemptInfo is the value of an attempt's key, as JSON. The zero value is exclusive. It also
// stands for a value that cannot be parsed, such as the empty one of a concurrency.Mutex.
type attemptInfo struct {
	Owner  core.Owner `json:"owner"`
	Since  time.Time  `json:"since"`            // when the attempt began, by its own clock
	Shared bool       `json:"shared,omitempty"` // a reader
	Limit  int        `json:"limit,omitempty"`  // of a semaphore

	// Immediate is set if the attempt held from the revision that wrote this value.
	Immediate bool `json:"immediate,omitempty"`

	// Reuse tells apart the attempts of a process that use one key; see [idPool].
	Reuse uint64 `json:"reuse,omitempty"`

	// Import tells concurrent imports of one key apart.
	Import string `json:"import,omitempty"`

	// ID and Token are set once the key has moved to another lease; see [entry.moved].
	ID    string `json:"id,omitempty"`
	Token uint64 `json:"token,omitempty"`
}

func (a attemptInfo) encode() string {
	text, _ := json.Marshal(a) // All fields can be encoded.
	return string(text)
}

// An entry is one key of a queue.
type entry struct {
	*mvccpb.KeyValue
	parsed *attemptInfo
}

// info parses the value when it is first needed, which is only at the front of a long queue.
func (e *entry) info() *attemptInfo {
	if e.parsed == nil {
		if e.parsed = new(attemptInfo); json.Unmarshal(e.Value, e.parsed) != nil {
			e.parsed = new(attemptInfo)
		}
	}
	return e.parsed
}

// token returns the fencing token of an entry that was seen to hold at a revision.
//
// Entries begin to hold in the order of their create revisions, so these are growing tokens. That
// does not work for a Lock: an import needs a greater token, but the waiters that follow it are
// older. So the token of a Lock is any revision at which its entry held. The next holder holds
// only from the deletion or import of this key, which has a greater revision.
func (e *entry) token(kind core.Kind, heldAt int64) uint64 {
	switch {
	case kind != core.KindLock:
		return uint64(e.CreateRevision)
	case e.info().Token != 0:
		return e.info().Token
	case e.info().Immediate:
		return uint64(e.ModRevision)
	}
	return uint64(heldAt)
}

// holder describes an entry that holds. Only its own process knows the token of a Lock that had to
// wait.
func (e *entry) holder(kind core.Kind) core.Holder {
	info := e.info()
	return core.Holder{Owner: info.Owner, Shared: info.Shared, Since: info.Since, Token: e.token(kind, 0), ID: e.id()}
}

// id identifies the hold without revealing the key, which is the secret of an export.
func (e *entry) id() string {
	return cmp.Or(e.info().ID, fmt.Sprintf("%x-%d", e.Lease, e.ModRevision))
}

// moved returns the value for the key on another lease, where it has another modification revision. The
// value keeps what was derived from the two. A second move leaves it as it is.
func (e *entry) moved() string {
	info := *e.info()
	info.ID = e.id()
	if info.Immediate {
		info.Immediate, info.Token = false, uint64(e.ModRevision)
	}
	return info.encode()
}

// movedSince reports whether the entry is the attempt that its key had at a revision, and has only moved since.
// The ID has the revision that first wrote the attempt. An import or a later attempt has a later one.
func (e *entry) movedSince(revision int64) bool {
	var lease, written int64
	_, err := fmt.Sscanf(e.info().ID, "%x-%d", &lease, &written)
	return err == nil && written <= revision && revision < e.ModRevision
}

// isLock reports whether this package or a concurrency.Mutex can have written the entry. A Mutex names
// its key after its lease, and stores no value.
func (e *entry) isLock() bool {
	_, id := splitKey(string(e.Key))
	if len(e.Value) == 0 {
		return id == fmt.Sprintf("%x", e.Lease)
	}
	return len(id) == 2*idBytes && isID(id) && !e.info().Since.IsZero()
}

// A queue is the attempts on one object, in order of service.
type queue []*entry

// A snapshot is a queue exactly as it was at a revision.
type snapshot struct {
	queue
	revision int64
}

// belongsTo reports whether a key is an attempt on the object with this prefix. Below a raw name
// there may also be the keys of longer names, and application data without a lease.
func belongsTo(prefix string, kv *mvccpb.KeyValue) bool {
	id, ok := strings.CutPrefix(string(kv.Key), prefix)
	return ok && kv.Lease != 0 && !strings.Contains(id, "/")
}

func newQueue(prefix string, kvs []*mvccpb.KeyValue) queue {
	var q queue
	for _, kv := range kvs {
		if belongsTo(prefix, kv) {
			q = append(q, &entry{KeyValue: kv})
		}
	}
	slices.SortStableFunc(q, byCreation)
	return q
}

func byCreation(a, b *entry) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) }

// index returns the position of a key, or -1.
func (q queue) index(key string) int {
	return slices.IndexFunc(q, func(e *entry) bool { return string(e.Key) == key })
}

// has reports whether q has an entry that was created together with e.
func (q queue) has(e *entry) bool {
	_, found := slices.BinarySearchFunc(q, e, byCreation)
	return found
}

// admits reports whether an attempt may hold together with all entries of q, which must all hold.
func (q queue) admits(a *attemptInfo) bool {
	return len(q) == 0 || len(q) < a.Limit || a.Shared && q[0].info().Shared
}

// holders returns how many entries at the front hold: an entry holds if all entries before it
// hold and admit it. Deleting an entry never ends the hold of another.
func (q queue) holders() int {
	for i, e := range q {
		if !q[:i].admits(e.info()) {
			return i
		}
	}
	return len(q)
}

// heldError returns the error of an attempt that q does not admit.
func (q queue) heldError(kind core.Kind) error { return &core.HeldError{Holder: q[0].holder(kind)} }
