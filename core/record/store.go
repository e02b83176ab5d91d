package record

import (
	"context"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A Store keeps small records by key. A key has 1 to 208 bytes, which may be any bytes.
// A value is as long as there are holders and waiters: each takes some 40 bytes.
//
// An error of a method that waiting does not cure, because a right is missing or the
// store cannot do what is asked, must match [io/fs.ErrPermission] or
// [errors.ErrUnsupported]. Any other error is expected to pass. Methods need no
// timeout and no retries of their own; they must return when ctx ends.
type Store interface {
	// Read returns the record of key and the store's clock, in one round trip. The
	// zero Version means that there is no record. Read must see every Swap that has
	// returned, so it must not ask a replica.
	Read(ctx context.Context, key string) (Record, error)

	// Swap stores next if the record still has the version old.Version, where 0 means
	// that there must be none, and reports whether it did. If the same round trip
	// tells the store's clock, it returns that in Now; the rest of the record that it
	// returns has no meaning.
	//
	// It reports true only when the swap is committed, and false only when this call has
	// changed nothing. After an error the outcome is not known: the swap may even happen
	// later, as long as the record has the old version. So a store that has sent the
	// swap twice must return an error if the second one fails.
	Swap(ctx context.Context, key string, old, next Record) (Record, bool, error)
}

// A Record is what a store keeps of one object.
type Record struct {
	// Version grows with every swap. It never comes again, not even if the record was
	// deleted in between. It is less than 1<<63.
	Version uint64

	// Value is empty if nobody holds the object or waits for it, and it has no word.
	Value []byte

	// Now is the store's clock when it answered, to the millisecond or better. It is
	// not stored. All clients must be told the same clock. Nothing rests on the clocks
	// of the clients but their speed.
	Now time.Time
}

// A Locker is a Store that can keep others from swapping a record for a moment. Without
// it a process that is far away may never win a swap of a record that others, which are
// near, change all the time.
type Locker interface {
	Store

	// Change stores what f makes of the record, unless f returns false, and nobody else
	// changes the record in between. It returns what Swap returns, which is false also
	// if there is no record, or if f returned false. The record must become free soon
	// if this process, or its network, stops in the middle.
	Change(ctx context.Context, key string, f func(Record) (Record, bool)) (Record, bool, error)
}

// A Batcher is a Store that can carry out several requests in one round trip, or in a
// few. Renewals use it.
type Batcher interface {
	Store

	// ReadAll returns what Read would return for each key. The keys differ.
	ReadAll(ctx context.Context, keys []string) ([]Record, error)

	// SwapAll carries out swaps of records that exist, each by itself, and reports of
	// each whether it was done. It may say of one that it was not, although it was: then
	// it is tried again. The keys differ. If the same round trips tell the store's clock,
	// it returns that, too, and otherwise the zero time.
	SwapAll(ctx context.Context, swaps []Exchange) (done []bool, now time.Time, err error)
}

// An Exchange is one swap of several; see [Store].Swap.
type Exchange struct {
	Key       string
	Old, Next Record
}

// A Lister is a Store that can list its records. Without it there is no List.
type Lister interface {
	Store

	// List returns the records that have a value, and whose key begins with prefix, by
	// key. The prefix begins with a byte that is not 255.
	List(ctx context.Context, prefix string) (map[string]Record, error)
}

// A Sweeper is a Store that can delete what is no longer needed. Without it, one small
// record of each name stays for ever.
type Sweeper interface {
	Store

	// Sweep deletes the records without a value whose version is below a limit, and
	// returns how many these were.
	Sweep(ctx context.Context, below uint64) (int, error)
}

// A Scanner is a Sweeper that can find old records which still have a value. Without it, a
// record stays for ever if its last holder died.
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

	// MaxConns returns how many connections there can be, or 0 if there is no limit. Besides
	// renewals, the provider keeps one request less than that in flight, but 4 at least.
	MaxConns() int

	// Reserve asks the store to keep a connection for renewals, from its next request until
	// Unreserve has been called as often as Reserve. It does no I/O. An error says why the
	// store cannot do that, and what to change; the provider reports it once, as a
	// [core.EventDegraded], and calls Unreserve all the same.
	Reserve() error

	// Unreserve undoes one call of Reserve.
	Unreserve()
}

// A Diagnoser is a Store that can find out why its requests get no reply. The provider asks
// it when a renewal is slow, and the answer becomes part of the error if the hold is lost.
type Diagnoser interface {
	Store

	// Diagnose returns the cause and its remedy, or nil if it finds none.
	Diagnose(ctx context.Context) error
}

// IsRenewal reports whether ctx belongs to a request that renews leases.
func IsRenewal(ctx context.Context) bool { return ctx.Value(renewalKey{}) != nil }

type renewalKey struct{}

// An Examiner is a Store that knows what may be wrong with it.
type Examiner interface {
	Store

	// Examine returns facts and warnings, as [core.Checker] describes them.
	Examine(ctx context.Context) (*core.Report, error)
}
