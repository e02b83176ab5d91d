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
		s.entries = slices.Insert(s.entries, 0, externalEntry(h, defaultLease))
	}
	if s.holders() > 0 {
		s.publishedLease = s.entries[0].leaseID()
	}
}

// externalEntry returns the exclusive entry that represents another program's hold. It has defaultLease if that
// program states no lease.
func externalEntry(h PublicHolder, defaultLease time.Duration) entry {
	if h.Lease <= 0 {
		h.Lease = defaultLease
	}
	id := fnv.New64a()
	id.Write([]byte(h.Identity))
	return entry{
		id:       id.Sum64(),
		token:    externalToken,
		limit:    exclusive,
		external: true,
		owner:    core.Owner{Program: h.Identity},
		since:    h.Acquired.UnixMicro(),
		expires:  h.Renewed.Add(h.Lease).UnixMicro(),
		lease:    h.Lease.Microseconds(),
	}
}

// hasExternalHolder reports whether another program holds the object.
func (s *state) hasExternalHolder() bool { return len(s.entries) > 0 && s.entries[0].external }

// holdID returns the core.Holder.ID of a holder. An external one has no token.
func (e *entry) holdID() string {
	if e.external {
		return "foreign-" + strconv.FormatUint(e.id^uint64(e.since), 36)
	}
	return driver.TokenID(e.token)
}

// toRecord returns the record of the state, with its first holder. The entry of an external holder is not stored.
func (s *state) toRecord(version uint64, resolution time.Duration) Record {
	if s.holders() == 0 {
		return s.encode(version)
	}
	stored := *s
	if s.hasExternalHolder() {
		stored.entries = s.entries[1:]
	}
	r := stored.encode(version)
	r.Holder = s.publicHolder(resolution)
	return r
}

// publicHolder describes the first holder of s for other programs. resolution is that of the store's clock.
func (s *state) publicHolder(resolution time.Duration) PublicHolder {
	first := &s.entries[0]
	alreadyPublished := first.leaseID() == s.publishedLease && s.published.Identity != ""
	if first.external || alreadyPublished {
		return s.published
	}
	h := PublicHolder{
		Identity: cmp.Or(first.owner.Host, "distlock") + "_" + strconv.FormatUint(first.id, 36),
		Acquired: time.UnixMicro(first.since),
		Renewed:  time.UnixMicro(first.expires - first.lease),
		Lease:    first.duration(),
	}
	// Other programs notice a renewal only by a change of Renewed, which they may compare at the resolution
	// of the store's clock. So each renewal advances it by at least that much.
	isRenewal := h.Identity == s.published.Identity
	if least := s.published.Renewed.Add(resolution); isRenewal && h.Renewed.Before(least) {
		h.Renewed = least
	}
	return h
}
