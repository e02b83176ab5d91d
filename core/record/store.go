package record

import (
	"context"
	"errors"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A Store keeps small records by key. A key has 1 to 208 bytes, which may be any bytes.
// A value grows by about 40 bytes for each holder and waiter.
//
// A permanent error, such as a missing privilege or an operation that the store does not
// support, must be a [*core.BackendError] of such a class, or match [io/fs.ErrPermission] or
// [errors.ErrUnsupported]. Any other error counts as transient. Methods need no timeout; they must
// return when ctx ends.
//
// Turn the retries of the store's client off, at least for Swap: most SDKs have them on. A swap that is sent
// again after a lost reply conflicts with itself, and looks as if it had changed nothing.
//
// A store whose time is rounded, or comes from several servers, must be an [InexactClock]. A new backend
// needs no options or provider of its own: [Driver] supplies them.
type Store interface {
	// Read returns the record of key and the store's clock, in one round trip. The
	// zero Version means that there is no record. Read must see every Swap that has
	// returned, so it must not use a replica.
	Read(ctx context.Context, key string) (Record, error)

	// Swap stores next if the record still has the version old.Version, where 0 means
	// that there must be no record, and reports whether it did. If the same round trip
	// returns the store's clock, Swap returns that in Now. It also returns the new Tag, if
	// the store has tags; the other fields of the returned record are ignored.
	//
	// Swap reports true only when the swap is committed, and false only when this call has
	// changed nothing. After an error the outcome is unknown: the swap may even happen
	// later, as long as the record has the old version. So a store that has sent the
	// swap twice must return an error if the second one fails. A swap of a record that
	// was deleted meanwhile must fail, and must not create the record again.
	Swap(ctx context.Context, key string, old, next Record) (Record, bool, error)
}

// ErrLoggingIn matches the error of a request that has timed out while the store waits for its credentials, or tests its server.
// A call that does not wait for a lock repeats such a request until its context ends.
var ErrLoggingIn = errors.New("the store is logging in")

// ErrDenied matches the error of a request that a store does not allow for this key, although it may allow
// other keys. [Provider.Inspect] leaves such a key out. The error is permanent only if it also matches
// [io/fs.ErrPermission].
var ErrDenied = errors.New("the store denies access to the key")

// A Record is what a store keeps of one object.
type Record struct {
	// Version grows with every swap. It is never reused, not even if the record was
	// deleted in between. It is less than 1<<63.
	Version uint64

	// Value is empty if nobody holds the object or waits for it, and no holder has
	// written a [core.Value].
	Value []byte

	// Now is the store's clock when it replied, to the millisecond or better. It is
	// not stored. All clients must read the same clock, unless the store has an
	// [InexactClock]. Of the clients' own clocks only the speed matters.
	Now time.Time

	// Tag is for a store that compares a version of its own in a swap, such as an ETag or
	// a resourceVersion. Read, Scan, Watch and a successful Swap or Change return it, and
	// Swap gets it back in old. Such a store cannot be a [Batcher]. Others leave Tag empty.
	//
	// If old has a version but no Tag, such a store must report false without a write: servers take
	// an empty condition for none. A tag must not recur, so store the version in what an ETag covers.
	Tag string

	// Holder is for a store that shares locks with other programs, or shows them to other
	// tools. Such a store keeps next.Holder in each swap, and returns it with the record.
	// Others ignore it.
	Holder PublicHolder

	// Timers is for a store with an [InexactClock], which keeps next.Timers in each swap and returns it
	// with the record. It has at most 8 KiB, and is empty unless a lease is overdue. Processes add up there
	// for how long they have watched that lease. A store that drops Timers is safe, but short-lived
	// processes that wait without a deadline then never remove a dead holder.
	Timers []byte
}

// A PublicHolder is the first holder of an object, in the terms of a simple lease that other
// programs can read and write. The zero value means that nobody holds the object.
//
// Another program may take the object once it has seen the holder unchanged for Lease. The
// store must have tags, so that such a write makes swaps of the earlier record fail. A record
// that another program has created has version 1.
type PublicHolder struct {
	Identity string        // unique for each hold; "": nobody
	Acquired time.Time     // when the hold began
	Renewed  time.Time     // changes with each renewal
	Lease    time.Duration // how long the hold lasts after each renewal

	// Foreign says that another program wrote these fields last. Unless Identity is empty, the program
	// holds the object exclusively, until this process has seen Identity and Renewed unchanged for Lease,
	// and the holds in Value cannot be renewed. They still keep others out until they are released or
	// expire. If next.Holder.Foreign is set, a swap must leave these fields as they are.
	Foreign bool
}

// An InexactClock is a Store whose Now is rounded, or comes from one of several clocks, like
// the Date header of an HTTP server.
//
// On such a store a lease expires when processes have seen it unrenewed for its whole duration,
// which depends on no clock's time. Only a caller that cannot watch for that long relies on Now; see
// "Which callers rely on the clock" in the package comment.
type InexactClock interface {
	Store

	// ClockError returns by how much Now may be rounded down, and by how much the clocks behind
	// it may differ from each other. Both are constant, and at most 24 hours.
	ClockError() (resolution, skew time.Duration)
}

// An AdjustableSkew is an InexactClock whose users choose the skew. The first token of a record is then
// ahead of the time by the default skew, and not by the chosen one. Otherwise a token would go back when a
// process with a smaller skew creates a deleted record again.
type AdjustableSkew interface {
	InexactClock

	// DefaultSkew returns the skew of a user who chooses none. It is the same in all processes.
	DefaultSkew() time.Duration
}

// A Watcher is a Store that can report changes of a record, so that waiters need not poll. The
// provider runs at most one Watch for each key, and up to 1024 at a time. They may share a stream.
type Watcher interface {
	Store

	// Watch calls changed with the record of key whenever that changes, until ctx ends or the watch
	// fails. The records must be committed, and as Read would return them, but without Now. A zero
	// Record says that the record was deleted or that its state is unknown; the provider then
	// reads it. changed does not block. It must not be called concurrently, or after Watch returns.
	//
	// from is the latest record that the provider knows, and may be zero. Watch may skip and repeat
	// states, but if the record differs from that one, now or later, Watch must report its latest
	// state. A store that cannot resume from a given version subscribes first, and then reads the
	// record once and reports that.
	//
	// After Watch has returned, waiters poll until the provider calls it again: soon, or after a
	// minute if the error is permanent. The observer gets a [core.EventDegraded] unless the
	// error is nil, as it should be if a server has closed the watch routinely.
	Watch(ctx context.Context, key string, from Record, changed func(Record)) error
}

// A Locker is a Store that can briefly lock a record against other swaps. Without it, a
// process with high latency may never win a swap of a record that closer processes change
// all the time.
type Locker interface {
	Store

	// Change stores the record that f returns, unless f returns false, and nobody else
	// changes the record in between. It returns what Swap returns, which is also false
	// if there is no record, or if f returned false. The record must be unlocked soon
	// if this process, or its network, stops during the call, also if many such calls wait for
	// the record. So Change should wait only briefly, and then report false.
	Change(ctx context.Context, key string, f func(Record) (Record, bool)) (Record, bool, error)
}

// A Batcher is a Store that can execute several requests in one round trip, or in a
// few. Renewals and polls use it.
type Batcher interface {
	Store

	// ReadAll returns what Read would return for each key. The keys are distinct.
	ReadAll(ctx context.Context, keys []string) ([]Record, error)

	// SwapAll executes independent swaps of records that exist, and reports for each
	// whether it was done. It may report false for a swap that was done, which is then
	// retried. The keys are distinct. If the same round trips return the store's clock,
	// SwapAll returns that too, and otherwise the zero time.
	SwapAll(ctx context.Context, swaps []Exchange) (done []bool, now time.Time, err error)
}

// An Exchange is one swap of a batch; see [Store].Swap.
type Exchange struct {
	Key       string
	Old, Next Record
}

// A Lister is a Store that can list its records. [Provider.List] needs it.
type Lister interface {
	Store

	// List returns, by key, the records that have a value and whose key begins with
	// prefix. The first byte of the prefix is not 255. List may leave out the keys that begin
	// with [InternalKeys], to save work; the provider does so otherwise.
	List(ctx context.Context, prefix string) (map[string]Record, error)
}

// InternalKeys begins the keys of the locks in which jobs store their runs. No listing shows these
// locks, and each job has more than twenty.
const InternalKeys = "l\x00distlock\x00"

// A Sweeper is a Store that can delete unused records. Without it, one small record for
// each name stays forever.
type Sweeper interface {
	Store

	// Sweep deletes the records without a value whose version is below a limit, and
	// returns their number.
	//
	// Each deletion must be atomic with that test, or conditional on the version that was tested. Otherwise
	// it deletes a lock that was taken in between, which then gets a second holder. A store whose server
	// ignores the condition of a delete must not be a Sweeper.
	Sweep(ctx context.Context, below uint64) (int, error)
}

// A Scanner is a Sweeper that can find old records which still have a value. Without it, a
// record stays forever if its last holder died.
type Scanner interface {
	Sweeper

	// Scan returns, by key, the first records that have a value, a version below a limit,
	// and a key that sorts after the given one, byte by byte. The store chooses how many.
	// An empty result means that there are no more.
	Scan(ctx context.Context, after string, below uint64) (map[string]Record, error)
}

// A Pool is a Store with a limited number of connections, which other parts of the program
// may use too. It should serve a request first if [IsRenewal] reports true for its context.
type Pool interface {
	Store

	// MaxConns returns the maximum number of connections, or 0 if there is no limit. Besides
	// renewals, the provider keeps one request less than that in flight, but at least 4.
	MaxConns() int

	// Reserve asks the store to keep a connection for renewals, from its next request until
	// Unreserve has been called as often as Reserve. It does no I/O. An error says why the
	// store cannot do that, and what to change; the provider reports it once, as a
	// [core.EventDegraded], and still calls Unreserve.
	Reserve() error

	// Unreserve undoes one call of Reserve.
	Unreserve()
}

// A SharedPool is a Pool that can tell when the rest of the program leaves it no connection. A waiter
// whose request is slow reports that as its reason.
type SharedPool interface {
	Pool

	// Exhausted returns a transient error, with the remedy, if other code has all connections. It does no I/O.
	Exhausted() error
}

// A Forgetful store may lose its last confirmed swaps when it restarts. The provider then grants nothing
// until the store has been up for a lease: the provider's or the lock's own, whichever is longer. Acquires
// get a transient error meanwhile, and the observer gets one [core.EventDegraded] and one
// [core.EventRecovered]. Renewals and releases go on.
//
// The store may restart at any time, so the provider calls Uptime after each grant is stored, and gives the
// grant back unless the store had been up for a lease when the request was sent. That is enough. The store has
// not restarted between the two requests, so the grant has respected every hold that was granted or renewed
// since the start. Any other hold counts its lease from before the start, and so has ended, unless its lease is
// longer than the one that this provider has waited for.
type Forgetful interface {
	Store

	// Forgets reports whether the store is set up in that way. It does no I/O, and must be right once any
	// request has succeeded.
	Forgets() bool

	// Uptime returns for how long, at least, the store has been running.
	Uptime(ctx context.Context) (time.Duration, error)
}

// A Diagnoser is a Store that can find out why its requests get no reply. The provider calls
// it when a renewal has taken two fifths of the lease, and the result becomes part of the error if the hold is lost.
type Diagnoser interface {
	Store

	// Diagnose returns the cause and how to fix it, or nil if it finds none.
	Diagnose(ctx context.Context) error
}

// IsRenewal reports whether ctx belongs to a request that renews leases.
func IsRenewal(ctx context.Context) bool { return ctx.Value(renewalKey{}) != nil }

// asRenewal returns a context for which IsRenewal reports true. A reply is of no use after the given time.
func asRenewal(ctx context.Context, usefulUntil time.Time) context.Context {
	return context.WithValue(ctx, renewalKey{}, usefulUntil)
}

type renewalKey struct{}

// An Examiner is a Store that can check its own configuration, for [Provider.Check].
type Examiner interface {
	Store

	// Examine returns facts and warnings, as [core.Checker] describes them.
	Examine(ctx context.Context) (*core.Report, error)
}

// A Warner is a Store that can find out that a setting is unsafe, although locks work. The provider asks after each read, and
// reports the first warning as a [core.EventDegraded], or else in the default log.
type Warner interface {
	Store

	// Warning returns the problem and its fix, or nil. It does no I/O.
	Warning() error
}

// A Creator is a Store that creates its table at the first request, which may affect other users of the server.
type Creator interface {
	Store

	// WarnBy gives the store a function to call before it does what may cause harm. The provider reports
	// the first warning as it does that of a [Warner]. [New] calls WarnBy before any request.
	WarnBy(warn func(context.Context, error))

	// ExamineBeforeUse is the first step of [Provider.Check], and changes nothing. If the store is not ready,
	// Check makes no further request, and returns the report, which must then say why. Otherwise the report may be nil.
	ExamineBeforeUse(ctx context.Context) (report *core.Report, ready bool, err error)
}
