package session

import "encoding/binary"

// The binary format of an array, as the server's array_send writes it, has the number of
// dimensions, a flag for nulls, the element type, and for each dimension its length and lower
// bound; then each element with its size.
const (
	arrayLengthAt   = 12
	arrayHeaderSize = 20

	oidInt8 = 20
	oidInt4 = 23
)

// anyOpcode makes encodeArray include all ops.
const anyOpcode Opcode = 0

// encodeArray returns a PostgreSQL array of int4 or int8, as oid says, in binary format. It has a value for each op
// with the opcode only, or for all ops if that is anyOpcode.
func encodeArray(oid uint32, ops []*Op, only Opcode, value func(*Op) int64) []byte {
	const maxElementSize = 4 + 8
	b := make([]byte, 0, arrayHeaderSize+maxElementSize*len(ops))
	// The header: one dimension, no nulls, the element type, the length (set below), and the lower bound.
	for _, v := range [...]uint32{1, 0, oid, 0, 1} {
		b = binary.BigEndian.AppendUint32(b, v)
	}
	length := uint32(0)
	for _, o := range ops {
		if only != anyOpcode && o.Code != only {
			continue
		}
		length++
		// Each element begins with its size in bytes.
		if oid == oidInt4 {
			b = binary.BigEndian.AppendUint32(b, 4)
			b = binary.BigEndian.AppendUint32(b, uint32(value(o)))
		} else {
			b = binary.BigEndian.AppendUint32(b, 8)
			b = binary.BigEndian.AppendUint64(b, uint64(value(o)))
		}
	}
	binary.BigEndian.PutUint32(b[arrayLengthAt:], length)
	return b
}

// A columnReader decodes the binary columns of a row, and remembers whether any was malformed.
type columnReader struct {
	row [][]byte
	err error
}

// bytes returns column i, or nil for null.
func (r *columnReader) bytes(i int) []byte {
	if i >= len(r.row) {
		r.err = errReply
		return nil
	}
	return r.row[i]
}

// int reads an int4 or int8, or null as 0.
func (r *columnReader) int(i int) int64 { return r.decodeInt(r.bytes(i)) }

func (r *columnReader) decodeInt(b []byte) int64 {
	switch len(b) {
	case 0:
		return 0
	case 4:
		return int64(int32(binary.BigEndian.Uint32(b)))
	case 8:
		return int64(binary.BigEndian.Uint64(b))
	}
	r.err = errReply
	return 0
}

// array reads a one-dimensional array of int4 or int8, or null as empty.
func (r *columnReader) array(i int) (values []int64) {
	b := r.bytes(i)
	// An array begins with its number of dimensions. An empty one has none, and so no length.
	isEmpty := len(b) == arrayLengthAt && binary.BigEndian.Uint32(b) == 0
	if b == nil || isEmpty {
		return nil
	}
	hasOneDimension := len(b) >= arrayHeaderSize && binary.BigEndian.Uint32(b) == 1
	if !hasOneDimension {
		r.err = errReply
		return nil
	}
	length := binary.BigEndian.Uint32(b[arrayLengthAt:])
	elements := b[arrayHeaderSize:]
	for range length {
		element, rest, ok := cutElement(elements)
		if !ok {
			r.err = errReply
			return nil
		}
		values = append(values, r.decodeInt(element))
		elements = rest
	}
	return values
}

// cutElement splits off the first element of an array: four bytes with its size, and an integer of that size.
func cutElement(b []byte) (element, rest []byte, ok bool) {
	if len(b) < 4 {
		return nil, nil, false
	}
	size := int(binary.BigEndian.Uint32(b))
	b = b[4:]
	isInteger := size == 4 || size == 8
	if !isInteger || len(b) < size {
		return nil, nil, false
	}
	return b[:size], b[size:], true
}
