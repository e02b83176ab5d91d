// Package roster has what a core.PartitionGroup stores, and how shares follow from that. It does no I/O.
//
// All of it is advice on how many partitions a member should take, and which are worth a try. Exclusion depends on
// none of it, so any value may be outdated, lost or restored from a backup.
//
// Format 1 of a value is "g1 " and then, in base64 without padding, the fields of a [Roster], a [Report] or
// [Failures] in their order, big-endian. Readers ignore bytes after the last field.
package roster

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"strings"
	"time"
)

// A Roster is the one value that all members of a group read and change. Its counters may wrap around.
type Roster struct {
	Active IDs // the members among which the partitions are shared
	Alive  IDs // those, and the members that have no share because they are stopping, seem broken or may be in a crash loop
	Listed IDs // those, and the departed members that may still hold partitions

	Wanted uint32 // the sum of the partitions that members have asked for

	List     Hash // of the newest list of partitions
	WithList IDs  // the active members that are known to have that list

	Current, Previous Offers
	Dropped           uint32 // the number of the last offer that is in neither of them

	// FailingAt is when a partition was last found to keep failing, as Unix time in seconds. It saves the members of a
	// healthy group the reads of [Failures]. It is left out if it is 0, and members of f154effc ignore and drop it.
	FailingAt uint32
}

// optionalBytes is the size of Roster.FailingAt, and of Failures.CallSeconds.
const optionalBytes = 4

// Offers are the partitions that members have released during a few seconds. Offers are numbered from 1.
type Offers struct {
	Last       uint32 // the number of the last offer
	Partitions Filter
}

// Activate adds a member with that list, or updates its entry. The list becomes the newest if it is new to the
// member, or if nobody has the newest any more. Otherwise members with different lists would keep writing.
func (r *Roster) Activate(id int, list Hash, isNew bool) {
	r.Active.Add(id)
	r.Alive.Add(id)
	r.Listed.Add(id)
	r.WithList.Remove(id)
	if replaces := isNew || r.WithList.Len() == 0; replaces && list != r.List {
		r.List = list
		r.WithList = IDs{}
	}
	if list == r.List {
		r.WithList.Add(id)
	}
}

// Deactivate lists a live member without a share.
func (r *Roster) Deactivate(id int) {
	r.Depart(id)
	r.Alive.Add(id)
	r.Listed.Add(id)
}

// Depart marks a member as departed.
func (r *Roster) Depart(id int) {
	r.Active.Remove(id)
	r.Alive.Remove(id)
	r.WithList.Remove(id)
}

// AllHaveSameList reports whether all active members are known to have the same list.
func (r *Roster) AllHaveSameList() bool { return r.WithList == r.Active }

// Checks returns which offered partitions the member has to check, and about how many members check each. Members
// with the same list divide that work, so that each partition has at least three of them, if there are so many.
func (r *Roster) Checks(id int) (checks func(Hash) bool, checkers int) {
	if !r.WithList.Has(id) {
		return func(Hash) bool { return true }, r.Active.Len()
	}
	parts := Hash(max(r.WithList.Len()/3, 1))
	own := Hash(r.WithList.rank(id, 0)) % parts
	return func(h Hash) bool { return h%parts == own }, r.WithList.Len() / int(parts)
}

// Offer announces released partitions. With rotate it first drops the previous offers.
func (r *Roster) Offer(partitions Filter, rotate bool) {
	if rotate {
		r.Dropped = r.Previous.Last
		r.Previous = r.Current
		r.Current.Partitions = Filter{}
	}
	r.Current.Last++
	r.Current.Partitions.Merge(partitions)
}

// OffersSince returns at least the partitions of the offers after the one with the number seen. complete is
// false if some of those were dropped, or if the roster is older than that offer.
func (r *Roster) OffersSince(seen uint32) (partitions Filter, complete bool) {
	unseen := r.Current.Last - seen
	if unseen > 0 {
		partitions = r.Current.Partitions
	}
	if unseen > r.Current.Last-r.Previous.Last {
		partitions.Merge(r.Previous.Partitions)
	}
	return partitions, unseen <= r.Current.Last-r.Dropped
}

// Departed returns the listed members that are not alive.
func (r *Roster) Departed() IDs {
	departed := r.Listed
	for id := range r.Alive.All() {
		departed.Remove(id)
	}
	return departed
}

// Share returns how many of n partitions the member should hold, and the sum of the shares before it. The
// member counts as active. The shares add up to n and differ by at most one. A join raises nobody's share, and a
// departure lowers nobody's, so no partition moves between two members that both stay.
//
// The hash of the group's name orders the members, so that the same replicas do not get the larger shares of all groups.
func (r *Roster) Share(id, n int, group Hash) (share, before int) {
	active := r.Active
	active.Add(id)
	members := active.Len()
	rank := active.rank(id, group)
	share = n / members
	before = rank*share + min(rank, n%members)
	if rank < n%members {
		share++
	}
	return share, before
}

// A Report is the value of a member's own lock. The others read it when the member has departed.
type Report struct {
	Heartbeat  uint32 // changes with each write
	Partitions Filter // that the member holds, is about to try, or has to try again
}

// Failures is the value that counts how often the function of one partition has returned by itself, on any member.
type Failures struct {
	Count uint32 // in a row
	Last  int64  // Unix time in seconds, by the clock of the member

	// The last two fields are left out if both are 0, and members up to 205c77fe ignore and drop them.
	EarlierSeconds uint16 // if the last calls have failed quickly, the length of the failed call before those
	CallSeconds    uint16 // the length of the last failed call, up to maxHang
}

const (
	firstPause = time.Second
	maxPause   = time.Minute

	panicCount = 7 // the first with maxPause

	// maxHang covers the 127 s after which Linux gives up connecting. Without a limit, a call that has failed after
	// a day of work would put the next day in doubt.
	maxHang = 150 * time.Second

	// A call that fails within quickFailure, as behind a circuit breaker, does not show that calls have stopped hanging.
	// With GoodWork, this covers any mix of failures under a timeout of a minute. More would count rare errors as a row.
	quickFailure = 20 * time.Second
)

// FailingCount is the number of failures in a row from which a partition keeps failing.
const FailingCount = 3

// GoodWork is by how much a call must outlast [Failures.Hang], for the count to begin again. A function that has
// failed at once, and now waits for the usual timeout of 30 s, does not reach it.
const GoodWork = 45 * time.Second

// Hang returns for how long a recent failed call may have hung. Nothing tells a call that hangs from one that works,
// so that much of the next call proves nothing.
func (f *Failures) Hang() time.Duration { return seconds(max(f.CallSeconds, f.EarlierSeconds)) }

func seconds(n uint16) time.Duration { return time.Duration(n) * time.Second }

// inARow returns the count, or 0 after good work. A time far ahead comes from a wrong clock.
func (f *Failures) inARow(now time.Time) uint32 {
	if now.Sub(time.Unix(f.Last, 0)).Abs() > f.Pause()+f.Hang()+GoodWork {
		return 0
	}
	return f.Count
}

// Add counts the failure of a call of that length.
func (f *Failures) Add(now time.Time, length time.Duration) {
	f.Count = f.inARow(now) + 1
	f.Last = now.Unix()
	earlier := f.Hang()
	f.EarlierSeconds = 0
	// A call of maxHang was probably work, which an ordinary outage has ended.
	if f.Count > 1 && length < quickFailure && earlier < maxHang {
		f.EarlierSeconds = uint16(earlier / time.Second)
	}
	f.CallSeconds = uint16(min(length, maxHang) / time.Second)
}

// AddPanic counts a failure that ends a process, and so gets the longest pause.
func (f *Failures) AddPanic(now time.Time) {
	f.Add(now, 0)
	f.Count = max(f.Count, panicCount)
}

// KeepsFailing reports whether the partition has failed several times in a row, and has done no good work since.
func (f *Failures) KeepsFailing(now time.Time) bool {
	return f.Count >= FailingCount && f.inARow(now) != 0
}

// RestOfPause returns how much of the pause is left. Whatever the clocks say, that is at most the whole pause.
func (f *Failures) RestOfPause(now time.Time) time.Duration {
	end := time.Unix(f.Last+1, 0).Add(f.Pause()) // Last is rounded down.
	return min(max(end.Sub(now), 0), f.Pause())
}

// Pause returns for how long the partition does not run after its last failure. The pause prevents a busy loop, so the
// time of the failed call counts toward it.
func (f *Failures) Pause() time.Duration {
	doublings := min(max(f.Count, 1)-1, 10)
	return max(min(firstPause<<doublings, maxPause)-seconds(f.CallSeconds), firstPause)
}

// Stored is one of the values of a group.
type Stored interface{ Roster | Report | Failures }

const formatPrefix = "g1 "

// ErrFormat is the error of [Decode].
var ErrFormat = errors.New("the stored state of the group is damaged, or has a newer format; upgrade this program, or use another name for the group")

// omitsLastField reports whether v ends with an optional field that is 0.
func omitsLastField(v any) bool {
	switch v := v.(type) {
	case Roster:
		return v.FailingAt == 0
	case Failures:
		return v.Hang() == 0
	}
	return false
}

// Encode returns v as the text of a value.
func Encode[T Stored](v T) string {
	b, _ := binary.Append(nil, binary.BigEndian, v) // Types of a fixed size always encode.
	if omitsLastField(v) {
		b = b[:len(b)-optionalBytes]
	}
	return formatPrefix + base64.RawStdEncoding.EncodeToString(b)
}

// Decode is the inverse of [Encode]. It returns the zero value for an empty text, and with an error.
func Decode[T Stored](text string) (v T, err error) {
	if text == "" {
		return v, nil
	}
	encoded, known := strings.CutPrefix(text, formatPrefix)
	b, err := base64.RawStdEncoding.DecodeString(encoded)
	if omitsLastField(v) { // v is still zero, so this asks whether its type has an optional field.
		b = append(b, make([]byte, optionalBytes)...)
	}
	if !known || err != nil || len(b) < binary.Size(v) {
		return v, ErrFormat
	}
	_, err = binary.Decode(b, binary.BigEndian, &v)
	return v, err
}
