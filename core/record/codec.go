package record

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/option"
)

// format is the first byte of a value. A later release that changes the encoding must use
// another number, and must keep writing this format until all processes can read the new one.
const format = 1

// minEntrySize is the length of the shortest entry: its id and six numbers.
const minEntrySize = 14

var errFormat = errors.New("the record was not written by this version of distlock: a newer version or another program wrote it")

// encode returns the record of a state. A state without entries and lock value has an empty Value.
//
//	format, name, text and token of the lock's value, number of entries, and for each:
//	id, token, limit, since, expires, lease, number of the owner, and the owner itself if
//	it is new
//
// Numbers are varints. Tokens and times are differences to the version, which is close to
// them; the lease is in milliseconds.
func (s *state) encode(version uint64) Record {
	r := Record{Version: version}
	if len(s.entries) == 0 && s.value == (core.Value{}) {
		return r
	}
	b := appendText([]byte{format}, s.name)
	b = appendText(b, s.value.Text)
	b = appendToken(b, s.value.Token, version)
	b = binary.AppendUvarint(b, uint64(len(s.entries)))
	owners := make(map[core.Owner]int)
	for _, e := range s.entries {
		b = binary.BigEndian.AppendUint64(b, e.id)
		b = appendToken(b, e.token, version)
		b = binary.AppendUvarint(b, e.limit+1) // unlimited becomes 0
		b = binary.AppendVarint(b, e.since-int64(version))
		b = binary.AppendVarint(b, e.expires-int64(version))
		b = binary.AppendUvarint(b, uint64(e.lease/1000))
		n, known := owners[e.owner]
		if !known {
			n = len(owners)
			owners[e.owner] = n
		}
		b = binary.AppendUvarint(b, uint64(n))
		if !known {
			b = appendText(appendText(b, e.owner.Program), e.owner.Host)
			b = binary.AppendVarint(b, int64(e.owner.PID))
		}
	}
	r.Value = b
	return r
}

// decode returns the state of a record, or errFormat. For the format, see state.encode.
func decode(r Record) (*state, error) {
	s := &state{version: r.Version, maxIssued: r.Version}
	if len(r.Value) == 0 {
		return s, nil
	}
	d := decoder{rest: r.Value[1:], bad: r.Value[0] != format}
	s.name = d.text()
	s.value = core.Value{Text: d.text(), Token: d.token(r.Version)}
	count := d.uvarint()
	mostThatFit := uint64(len(d.rest) / minEntrySize) // A damaged count must not cause a huge allocation.
	s.entries = slices.Grow(s.entries, int(min(count, mostThatFit)))
	var owners []core.Owner
	for range count {
		e := d.entry(r.Version)
		ownerIndex := d.uvarint()
		if ownerIndex == uint64(len(owners)) { // An owner is spelled out where it first occurs.
			owners = append(owners, core.Owner{Program: d.text(), Host: d.text(), PID: int(d.varint())})
		}
		if d.bad || ownerIndex >= uint64(len(owners)) {
			return nil, errFormat
		}
		e.owner = owners[ownerIndex]
		s.entries = append(s.entries, e)
	}
	if d.bad || len(d.rest) > 0 {
		return nil, errFormat
	}
	return s, nil
}

// A decoder consumes the fields of an encoded record, one after the other.
type decoder struct {
	rest []byte // what has not been consumed yet
	bad  bool   // a field was missing or invalid
}

// fail marks the input as damaged, and discards the rest.
func (d *decoder) fail() {
	d.rest = nil
	d.bad = true
}

// entry consumes an entry up to its owner. Tokens and times are stored relative to the record's version.
func (d *decoder) entry(version uint64) (e entry) {
	e.id = d.id()
	e.token = d.token(version)
	e.limit = d.uvarint() - 1 // 0 becomes unlimited
	e.since = d.varint() + int64(version)
	e.expires = d.varint() + int64(version)
	leaseMillis := d.uvarint()
	if leaseMillis > uint64(option.Lease(nil).Max.Milliseconds()) {
		d.fail()
	}
	e.lease = int64(leaseMillis) * 1000
	return e
}

func (d *decoder) take(n uint64) []byte {
	if n > uint64(len(d.rest)) {
		d.fail()
		return nil
	}
	b := d.rest[:n]
	d.rest = d.rest[n:]
	return b
}

func (d *decoder) uvarint() uint64 {
	x, n := binary.Uvarint(d.rest)
	if n <= 0 {
		d.fail()
		return 0
	}
	d.rest = d.rest[n:]
	return x
}

func (d *decoder) varint() int64 {
	x := d.uvarint()
	return int64(x>>1) ^ -int64(x&1)
}

func (d *decoder) text() string { return string(d.take(d.uvarint())) }

func (d *decoder) id() uint64 {
	if b := d.take(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

// token returns 0 for none.
func (d *decoder) token(version uint64) uint64 {
	age := d.uvarint()
	if age == 0 {
		return 0
	}
	return version - age + 1
}

func appendToken(b []byte, token, version uint64) []byte {
	if token == 0 {
		return append(b, 0)
	}
	return binary.AppendUvarint(b, version-token+1)
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}
