package record

import (
	"cmp"
	"hash/fnv"
	"slices"
	"strconv"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// This file translates between the entries of a state and Record.Holder, which other programs read and write.

// externalToken makes the entry of an external holder count as a holder. It is never shown or stored.
const externalToken = 1

// importHolder records the holder that the store has returned. If that is another program's, it becomes
// an exclusive entry before ours, with defaultLease if it states none.
//
// Our holders stay, because the other program may not have waited for their leases: a late release of
// client-go empties the holder, whoever that is. A holder beside an external one is lost at its next renewal,
// and releases its entry afterwards. So an external write never lets one of our attempts in before the handle
// of another has ended.
func (s *state) importHolder(h PublicHolder, defaultLease time.Duration) {
	s.published = h
	if h.Foreign && h.Identity != "" {
		if h.Lease <= 0 {
			h.Lease = defaultLease
		}
		id := fnv.New64a()
		id.Write([]byte(h.Identity))
		s.entries = slices.Insert(s.entries, 0, entry{
			id: id.Sum64(), token: externalToken, limit: exclusive, external: true, owner: core.Owner{Program: h.Identity},
			since: h.Acquired.UnixMicro(), expires: h.Renewed.Add(h.Lease).UnixMicro(), lease: h.Lease.Microseconds(),
		})
	}
	if s.holders() > 0 {
		s.publishedLease = s.entries[0].leaseID()
	}
}

// heldByOther reports whether another program holds the object.
func (s *state) heldByOther() bool { return len(s.entries) > 0 && s.entries[0].external }

// holdID returns the core.Holder.ID of a holder. An external one has no token.
func (e *entry) holdID() string {
	if e.external {
		return "foreign-" + strconv.FormatUint(e.id^uint64(e.since), 36)
	}
	return driver.TokenID(e.token)
}

// toRecord returns the record of the state, with its first holder. The entry of an external holder is not stored.
//
// Other programs notice a renewal only by a change of Renewed, which they may compare at the resolution
// of the store's clock. So each renewal advances it by at least that much.
func (s *state) toRecord(version uint64, resolution time.Duration) Record {
	if s.holders() == 0 {
		return s.encode(version)
	}
	own, e, h := *s, s.entries[0], s.published
	if e.external {
		own.entries = s.entries[1:]
	} else if e.leaseID() != s.publishedLease || h.Identity == "" {
		h = PublicHolder{
			Identity: cmp.Or(e.owner.Host, "distlock") + "_" + strconv.FormatUint(e.id, 36),
			Acquired: time.UnixMicro(e.since), Renewed: time.UnixMicro(e.expires - e.lease), Lease: time.Duration(e.lease) * time.Microsecond,
		}
		if least := s.published.Renewed.Add(resolution); h.Identity == s.published.Identity && h.Renewed.Before(least) {
			h.Renewed = least
		}
	}
	r := own.encode(version)
	r.Holder = h
	return r
}
