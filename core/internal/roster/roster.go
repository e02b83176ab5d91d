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
	Alive  IDs // those, and the members that stand by because they are stopping or seem broken
	Listed IDs // those, and the departed members that may still hold partitions

	Wanted uint32 // the sum of the partitions that members have asked for

	List     Hash // of the newest list of partitions
	WithList IDs  // the active members that are known to have that list

	Current, Previous Offers
	Dropped           uint32 // the number of the last offer that is in neither of them
}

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

// StandBy lists a live member without a share.
func (r *Roster) StandBy(id int) {
	r.Depart(id)
	r.Alive.Add(id)
	r.Listed.Add(id)
}

// CanSpare reports whether at least half of the live members are active without this one.
func (r *Roster) CanSpare(id int) bool {
	without := *r
	without.StandBy(id)
	return 2*without.Active.Len() >= without.Alive.Len()
}

// Depart marks a member as departed.
func (r *Roster) Depart(id int) {
	r.Active.Remove(id)
	r.Alive.Remove(id)
	r.WithList.Remove(id)
}

// HasOneList reports whether all active members are known to have the same list.
func (r *Roster) HasOneList() bool { return r.WithList == r.Active }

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
}

const (
	firstPause = time.Second
	maxPause   = time.Minute

	// forgetAfter is the time without a failure after which the count begins again.
	forgetAfter = 5 * time.Minute
)

// Add counts a failure.
func (f *Failures) Add(now time.Time) {
	if now.Sub(time.Unix(f.Last, 0)).Abs() > forgetAfter {
		f.Count = 0
	}
	f.Count++
	f.Last = now.Unix()
}

// Pause returns for how long the partition does not run after its last failure.
func (f *Failures) Pause() time.Duration {
	doublings := min(max(f.Count, 1)-1, 10)
	return min(firstPause<<doublings, maxPause)
}

// Stored is one of the values of a group.
type Stored interface{ Roster | Report | Failures }

const formatPrefix = "g1 "

// ErrFormat is the error of [Decode].
var ErrFormat = errors.New("the stored state of the group is damaged, or has a newer format; upgrade this program, or use another name for the group")

// Encode returns v as the text of a value.
func Encode[T Stored](v T) string {
	b, _ := binary.Append(nil, binary.BigEndian, v) // Types of a fixed size always encode.
	return formatPrefix + base64.RawStdEncoding.EncodeToString(b)
}

// Decode is the inverse of [Encode]. It returns the zero value for an empty text, and with an error.
func Decode[T Stored](text string) (v T, err error) {
	if text == "" {
		return v, nil
	}
	encoded, known := strings.CutPrefix(text, formatPrefix)
	b, err := base64.RawStdEncoding.DecodeString(encoded)
	if !known || err != nil || len(b) < binary.Size(v) {
		return v, ErrFormat
	}
	_, err = binary.Decode(b, binary.BigEndian, &v)
	return v, err
}
