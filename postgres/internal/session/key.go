package session

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strconv"
)

// A Key is the key of an advisory lock. PostgreSQL has two spaces of them, one
// of 64-bit numbers and one of pairs of 32-bit numbers, and both belong to the
// database: the same key in two databases is two locks.
type Key struct {
	Value int64 // the pair's first number in the high half
	Pair  bool
}

// Int64Key returns the key that pg_advisory_lock(k) takes.
func Int64Key(k int64) Key { return Key{Value: k} }

// PairKey returns the key that pg_advisory_lock(high, low) takes.
func PairKey(high, low int32) Key {
	return Key{Value: int64(high)<<32 | int64(uint32(low)), Pair: true}
}

// Halves returns the two numbers of a pair, and whether k is one.
func (k Key) Halves() (high, low int32, ok bool) {
	return int32(k.Value >> 32), int32(k.Value), k.Pair
}

// String returns the arguments of pg_advisory_lock: "42" or "1, 2".
func (k Key) String() string {
	if high, low, ok := k.Halves(); ok {
		return fmt.Sprintf("%d, %d", high, low)
	}
	return strconv.FormatInt(k.Value, 10)
}

// arguments returns the arguments of pg_advisory_lock as SQL, with their types.
func (k Key) arguments() string {
	if high, low, ok := k.Halves(); ok {
		return fmt.Sprintf("'%d'::int4, '%d'::int4", high, low)
	}
	return fmt.Sprintf("'%d'::int8", k.Value)
}

// space returns the objsubid of the key in pg_locks.
func (k Key) space() string {
	if k.Pair {
		return "2"
	}
	return "1"
}

// Hash returns the first 64 bits, big-endian, of SHA-256 over the parts, with a zero byte
// between them.
func Hash(parts ...string) int64 {
	joined := make([]byte, 0, 128) // Most names fit, and need no allocation.
	for i, part := range parts {
		if i > 0 {
			joined = append(joined, 0)
		}
		joined = append(joined, part...)
	}
	sum := sha256.Sum256(joined)
	return int64(binary.BigEndian.Uint64(sum[:]))
}
