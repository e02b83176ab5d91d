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

// decode returns the state of a record, or errFormat.
func decode(r Record) (*state, error) {
	s := &state{version: r.Version, maxIssued: r.Version}
	if len(r.Value) == 0 {
		return s, nil
	}
	d := decoder{b: r.Value[1:], bad: r.Value[0] != format}
	s.name = d.text()
	s.value = core.Value{Text: d.text(), Token: d.token(r.Version)}
	var owners []core.Owner
	n := d.uvarint()
	s.entries = slices.Grow(s.entries, int(min(n, uint64(len(d.b)/minEntrySize))))
	for ; n > 0 && !d.bad; n-- {
		e := entry{id: d.id(), token: d.token(r.Version), limit: d.uvarint() - 1}
		e.since, e.expires = d.varint()+int64(r.Version), d.varint()+int64(r.Version)
		ms := d.uvarint()
		d.bad = d.bad || ms > uint64(option.Lease(nil).Max.Milliseconds())
		e.lease = int64(ms) * 1000
		o := d.uvarint()
		if o == uint64(len(owners)) {
			owners = append(owners, core.Owner{Program: d.text(), Host: d.text(), PID: int(d.varint())})
		}
		if d.bad || o >= uint64(len(owners)) {
			return nil, errFormat
		}
		e.owner = owners[o]
		s.entries = append(s.entries, e)
	}
	if d.bad || len(d.b) > 0 {
		return nil, errFormat
	}
	return s, nil
}

// A decoder consumes fields from the front of b. It sets bad if a field is missing.
type decoder struct {
	b   []byte
	bad bool
}

func (d *decoder) take(n uint64) []byte {
	if n > uint64(len(d.b)) {
		d.b, d.bad = nil, true
		return nil
	}
	b := d.b[:n]
	d.b = d.b[n:]
	return b
}

func (d *decoder) uvarint() uint64 {
	x, n := binary.Uvarint(d.b)
	if n <= 0 {
		d.b, d.bad = nil, true
		return 0
	}
	d.b = d.b[n:]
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
