package postgres

import (
	"cmp"
	"crypto/fips140"
	"crypto/sha1"
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/postgres/internal/holds"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A KeyScheme determines how names are mapped to advisory lock keys. Processes exclude each other
// only if they use the same scheme and namespace on the same database.
type KeyScheme int

const (
	// Hashed is the default: 64 bits of SHA-256 over the namespace, the kind of
	// the primitive and the name. Two of a million names collide with a
	// probability of 3 in 100 million; they would then exclude each other, which
	// costs time and never safety.
	Hashed KeyScheme = iota

	// Medallion is the scheme of the .NET library madelson/DistributedLock, so that services that
	// use either library exclude each other: a lock, and a reader-writer lock, have the key that
	// PostgresAdvisoryLockKey(name, allowHashing: true) returns. As in that library, a lock and a
	// reader-writer lock of the same name are one object. The namespace is not used. Semaphores,
	// which that library lacks, are Hashed.
	Medallion

	// Raw takes the name itself as the key, as decimal "42" for
	// pg_advisory_lock(42) or "1,2" for pg_advisory_lock(1, 2). Any other name is
	// not valid. A lock and a reader-writer lock of the same key are one object.
	// The namespace is not used. Semaphores are Hashed.
	Raw

	// HashText has the keys of pg_advisory_lock(hashtext(name)), and is otherwise like Raw. The key has
	// 32 bits, so two of 10,000 names collide with a probability of 1 %; they are then one lock, with one value.
	//
	// The key is computed in this process, as a little-endian server does for a database in UTF-8. A provider
	// refuses to connect to any other; the functions for transactions do not check that.
	HashText

	// HashTextExtended is like HashText, with the 64 bits of hashtextextended(name, 0).
	HashTextExtended
)

// defaultNamespace is the default of Options.Namespace.
const defaultNamespace = "distlock"

// LockKey returns the key of the lock of that name, in a namespace (empty: the
// default), by the scheme [Hashed]. Any other program that takes it by
// pg_advisory_lock excludes this library's holders of the lock.
func LockKey(namespace, name string) int64 {
	return hashKey(namespace, core.KindLock, name, "")
}

// kindGate is the kind of the lock under which several permits of a semaphore are taken at once.
// No user's object has that kind, so none has its keys.
const kindGate core.Kind = "gate"

// hashedKeys returns the keys of an object by the scheme Hashed.
func hashedKeys(namespace string, kind core.Kind, name string) holds.Keys {
	k := holds.Keys{
		Data: session.Int64Key(hashKey(namespace, kind, name, "")),
		Flag: hashKey(namespace, kind, name, "flag"),
	}
	if kind != core.KindLock {
		k.Gate = hashKey(namespace, kind, name, "gate")
	}
	if kind == core.KindSemaphore {
		k.Limits = int32(hashKey(namespace, kind, name, "limit") >> 32)
	}
	return k
}

// keys returns the advisory keys of an object in the configured scheme, or an error that matches core.ErrInvalid
// if the name is not valid there.
func (o *Options) keys(kind core.Kind, name string) (holds.Keys, error) {
	alwaysHashed := kind == core.KindSemaphore || kind == kindGate
	if o.Keys == Hashed || alwaysHashed {
		return hashedKeys(o.Namespace, kind, name), nil
	}
	// A lock and a reader-writer lock of one name have the same key, so their other keys follow from that alone.
	key, err := compatibleKey(o.Keys, name)
	return holds.Keys{
		Data: key,
		Gate: hashKey(o.Namespace, "key", key.String(), "gate"),
		Flag: hashKey(o.Namespace, "key", key.String(), "flag"),
	}, err
}

// compatibleKey returns the key of a name in one of the schemes of other programs, which are all but Hashed.
func compatibleKey(scheme KeyScheme, name string) (session.Key, error) {
	if driver.IsInternalName(name) {
		return medallionKey(name), nil // The name of an internal lock is not a number, and needs a 64-bit hash.
	}
	switch scheme {
	case Medallion:
		return medallionKey(name), nil
	case HashText:
		return session.Int64Key(int64(HashTextOf(name))), nil
	case HashTextExtended:
		return session.Int64Key(hashTextExtended(name)), nil
	case Raw:
		return rawKey(name)
	default:
		return session.Key{}, errclass.Invalid("there is no key scheme %d", scheme)
	}
}

// hashKey returns the key of a part of an object. Only the name may contain a zero byte, so no two
// inputs are the same bytes.
func hashKey(namespace string, kind core.Kind, name, part string) int64 {
	return session.Hash(cmp.Or(namespace, defaultNamespace), string(kind), name, part)
}

// medallionKey is PostgresAdvisoryLockKey of madelson/DistributedLock: up to 9
// ASCII characters are packed into a pair; 16 hexadecimal digits are a number,
// and 8,8 a pair; anything else is hashed.
func medallionKey(name string) session.Key {
	if k, ok := asciiKey(name); ok {
		return k
	}
	if k, ok := hexKey(name); ok {
		return k
	}
	var sum [sha1.Size]byte // The hash names a lock, and protects nothing.
	fips140.WithoutEnforcement(func() { sum = sha1.Sum([]byte(name)) })
	return session.Int64Key(int64(binary.LittleEndian.Uint64(sum[:])))
}

// asciiKey returns Medallion's key for a name of up to 9 ASCII characters, and false for any other name. From the
// highest bit, the key has 7 bits for each character, then one 0 bit, and then 1 bits as padding.
func asciiKey(name string) (session.Key, bool) {
	const longest = 9
	if len(name) > longest {
		return session.Key{}, false
	}
	var packed uint64
	for _, c := range []byte(name) {
		if c >= 0x80 {
			return session.Key{}, false
		}
		packed = packed<<7 | uint64(c)
	}
	packed <<= 1 // the 0 bit
	paddingBits := 64 - 7*len(name) - 1
	padding := uint64(1)<<paddingBits - 1
	packed = packed<<paddingBits | padding
	return session.Key{Value: int64(packed), Pair: true}, true
}

// hexKey reads 16 hexadecimal digits, or 8 and 8 with a comma.
func hexKey(name string) (session.Key, bool) {
	digits := name
	pair := false
	if len(name) == 17 && name[8] == ',' {
		digits = name[:8] + name[9:]
		pair = true
	}
	if len(digits) != 16 || strings.ContainsAny(digits, "+-_") {
		return session.Key{}, false
	}
	n, err := strconv.ParseUint(digits, 16, 64)
	return session.Key{Value: int64(n), Pair: pair}, err == nil
}

// rawKey reads "42" or "1,2". It accepts each number in one form only.
func rawKey(name string) (session.Key, error) {
	invalid := errclass.Invalid(`with raw keys a name must be a decimal int64, or two int32 as "1,2"`)
	high, low, pair := strings.Cut(name, ",")
	if !pair {
		n, err := strconv.ParseInt(name, 10, 64)
		if err != nil || strconv.FormatInt(n, 10) != name {
			return session.Key{}, invalid
		}
		return session.Int64Key(n), nil
	}
	h, err1 := strconv.ParseInt(high, 10, 32)
	l, err2 := strconv.ParseInt(low, 10, 32)
	if err1 != nil || err2 != nil || fmt.Sprintf("%d,%d", h, l) != name {
		return session.Key{}, invalid
	}
	return session.PairKey(int32(h), int32(l)), nil
}

// keyPrefix begins the names that List returns.
const keyPrefix = "key "

// parseKeyName parses a name that List returns.
func parseKeyName(name string) (session.Key, bool) {
	digits, ok := strings.CutPrefix(name, keyPrefix)
	key, err := rawKey(strings.Replace(digits, ", ", ",", 1))
	return key, ok && err == nil
}
