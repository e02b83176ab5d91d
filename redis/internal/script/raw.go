package script

import (
	"strconv"
	"strings"
)

// With raw names the state key of a Lock is its name, as in redsync and redislock. Its other keys
// stay in the namespace, and begin with
//
//	namespace:{tag}{name}:raw
//
// where the name is escaped but never cut, and the tag puts them into the hash slot of the state key. A
// raw name that is a state key of the namespace has the other keys of that state, so it is one lock
// with processes that do not use raw names.
const rawSuffix = "}:raw"

// base returns how the other keys of a state begin.
func (k Keyspace) base(state string) string {
	if !k.Raw {
		return state
	}
	if _, _, ok := k.parseNamespaced(state); ok {
		return state
	}
	return k.Namespace + ":{" + tagFor(state) + "}{" + escaper.Replace(state) + rawSuffix
}

// rawState returns the raw name whose queue, register of fencing tokens or guard is key.
func (k Keyspace) rawState(key string) (state string, ok bool) {
	for _, end := range []string{":q", ":f", GuardSuffix} {
		if rest, found := strings.CutSuffix(key, rawSuffix+end); found && k.Raw {
			return unescaper.Replace(rest[strings.LastIndexByte(rest, '{')+1:]), true
		}
	}
	return "", false
}

// tagFor returns a hash tag that has the same hash slot as key. A cluster hashes what stands between the first {
// and the next }, or the whole key if that is nothing.
func tagFor(key string) string {
	_, rest, _ := strings.Cut(key, "{")
	if tag, _, closed := strings.Cut(rest, "}"); closed && tag != "" {
		return tag
	}
	if !strings.Contains(key, "}") {
		return key
	}

	// The whole key is hashed, but it cannot be a tag, because it contains a }. So search a number with the same
	// hash slot. Every slot has one below 110,000, and the search takes a millisecond or so.
	want := hashSlot([]byte(key))
	var digits [20]byte
	for n := int64(0); ; n++ {
		if tag := strconv.AppendInt(digits[:0], n, 10); hashSlot(tag) == want {
			return string(tag)
		}
	}
}

// hashSlot returns the hash slot of a hash tag: its CRC-16/XMODEM, modulo 16384. go-redis does not export it.
func hashSlot(tag []byte) uint16 {
	var crc uint16
	for _, b := range tag {
		crc ^= uint16(b) << 8
		for range 8 {
			crc = crc<<1 ^ crc>>15*0x1021
		}
	}
	return crc % 16384
}
