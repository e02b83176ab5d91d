package script

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"unicode/utf8"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// maxNameLength is the greatest length at which an escaped name is used in keys as it is.
// A longer name is cut, and its hash added.
const maxNameLength = 256

// Keys are the keys of one object. They have one hash tag, and so one hash slot of a
// cluster:
//
//	namespace:{name}      the state of a Lock: its holder's attempt ID, as SET NX PX makes it
//	namespace:{name}:rw   the state of an RWLock: a set of holders with deadlines
//	namespace:{name}:sem  the state of a Semaphore, likewise
//	namespace:{name}:gate the state of the gate of a Semaphore, like that of a Lock
//	state:q               the queue
//	state:f               the register of fencing tokens
//	state:w               the processes that wait
//	state:g               the guard of the state, on a server that evicts
//	state:import:f        the attempt IDs of the last exported holds that were imported
//	state:word            the value of a Lock
//	state:seq:word        the hold that wrote it last, and the number of that write
//
// With a HashTag option, namespace:{tag}{name} takes the place of namespace:{name}. For the keys
// of a raw name, see raw.go.
type Keys [4]string

const (
	StateKey = iota
	QueueKey
	TokenKey
	WaitersKey
)

// KindGate is the kind of the gates of semaphores: see driver.Gated. No user names it.
const KindGate core.Kind = "gate"

// suffix returns the end of the state key of an object of that kind.
func suffix(kind core.Kind) string {
	switch kind {
	case core.KindRWLock:
		return ":rw"
	case core.KindSemaphore:
		return ":sem"
	case KindGate:
		return ":gate"
	default:
		return ""
	}
}

// A Keyspace is where the keys of a provider are.
type Keyspace struct {
	Namespace string
	HashTag   func(name string) string // or nil
	Raw       bool                     // the state key of a Lock is its name
}

// Keys returns the keys of an object.
func (k Keyspace) Keys(kind core.Kind, name string) Keys {
	if k.Raw && kind == core.KindLock && !driver.IsInternalName(name) {
		return k.KeysOf(name)
	}
	tag := ""
	if k.HashTag != nil {
		if custom := k.HashTag(name); custom != "" {
			tag = escape(custom) + "}{"
		}
	}
	return k.KeysOf(k.Namespace + ":{" + tag + escape(name) + "}" + suffix(kind))
}

// ValueKey returns the key of the value that belongs to the state of a Lock.
func (k Keyspace) ValueKey(state string) string { return k.base(state) + ":word" }

// WriteSeqKey returns the key of the sequence number of the last write to ValueKey.
func (k Keyspace) WriteSeqKey(state string) string { return k.base(state) + ":seq:word" }

// ImportedKey returns the key of the attempt IDs that imports have replaced. It expires like the fencing token.
func (k Keyspace) ImportedKey(state string) string { return k.base(state) + ":import:f" }

// GuardKey returns the key of the guard that belongs to a state.
func (k Keyspace) GuardKey(state string) string { return k.base(state) + GuardSuffix }

// GuardSuffix is the end of the key of a guard.
const GuardSuffix = ":g"

// ScratchKey returns a key that exists only within a script, for a script whose only other key has
// no TTL; see expiry_clock.lua. The two share their hash tag.
func ScratchKey(other string) string { return other + ":clock" }

// KeysOf returns the keys that belong to a state.
func (k Keyspace) KeysOf(state string) Keys {
	base := k.base(state)
	all := base + ":q" + base + ":f" + base + ":w" // One allocation serves all three keys, which have the same length.
	n := len(base) + len(":q")
	return Keys{state, all[:n], all[n : 2*n], all[2*n:]}
}

// Pattern returns a pattern, for SCAN, of the state keys of all objects whose names have
// that prefix, and maybe of others.
func (k Keyspace) Pattern(prefix string) string {
	if k.HashTag != nil || k.Raw {
		return k.Namespace + ":{*"
	}
	return k.Namespace + ":{" + globEscape.Replace(escaper.Replace(prefix)) + "*"
}

var globEscape = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`, `]`, `\]`)

// escape maps names one to one to strings without braces, of bounded length. A brace
// in a name would otherwise end the hash tag, and give two keys of one object two
// hash slots. Only a hashed name contains "%#", which marks the hash.
func escape(name string) string {
	escaped := escaper.Replace(name)
	if len(escaped) <= maxNameLength {
		return escaped
	}

	// Keep a readable beginning, which ends neither within a UTF-8 character nor within an escape such as %7B.
	cut := 64
	for cut > 0 && !utf8.RuneStart(escaped[cut]) {
		cut--
	}
	lastEscape := strings.LastIndexByte(escaped[:cut], '%')
	if lastEscape >= 0 && lastEscape+len("%7B") > cut {
		cut = lastEscape
	}
	sum := sha256.Sum256([]byte(name))
	return escaped[:cut] + "%#" + hex.EncodeToString(sum[:])
}

var (
	escaper   = strings.NewReplacer("%", "%25", "{", "%7B", "}", "%7D")
	unescaper = strings.NewReplacer("%25", "%", "%7B", "{", "%7D", "}")
)

// Unprefixed returns a key that the server has reported, without the prefix that a hook of the
// user's client may have added.
func (k Keyspace) Unprefixed(key string) string {
	return key[max(0, strings.Index(key, k.Namespace+":{")):]
}

// ParseState returns the object whose state key is key. If its name was hashed, name
// is only the part of it that the key contains.
func (k Keyspace) ParseState(key string) (kind core.Kind, name string, ok bool) {
	kind, name, ok = k.parseNamespaced(key)
	if !k.Raw {
		return kind, name, ok
	}
	// With raw names, the key of a user's Lock is its name, even if it looks like a key of the namespace.
	usersLock := kind == core.KindLock && !driver.IsInternalName(name)
	if !ok || usersLock {
		return core.KindLock, key, true
	}
	return kind, name, ok
}

// StateOf returns the state key of the object to which a key in the namespace belongs, if the key
// shows that the object may be in use. A raw name is known only by its other keys.
func (k Keyspace) StateOf(key string) (state string, ok bool) {
	if rawName, isRaw := k.rawState(key); isRaw {
		return rawName, true
	}
	state = strings.TrimSuffix(strings.TrimSuffix(key, ":q"), GuardSuffix)
	_, _, ok = k.parseNamespaced(state)
	return state, ok
}

// parseNamespaced parses a state key of the form namespace:{name}suffix or namespace:{tag}{name}suffix. The suffix
// tells the kind of the object.
func (k Keyspace) parseNamespaced(key string) (kind core.Kind, name string, ok bool) {
	rest, inNamespace := strings.CutPrefix(key, k.Namespace+":{")
	escapedName, kindSuffix, hasBrace := strings.CutLast(rest, "}")
	if !inNamespace || !hasBrace {
		return "", "", false
	}
	if _, afterTag, hasTag := strings.Cut(escapedName, "}{"); hasTag {
		escapedName = afterTag
	}
	for _, kind := range []core.Kind{core.KindLock, core.KindRWLock, core.KindSemaphore, KindGate} {
		if suffix(kind) == kindSuffix {
			return kind, unescaper.Replace(escapedName), true
		}
	}
	return "", "", false
}

// NewProviderID returns 96 random bits: two providers never have the same.
func NewProviderID() string {
	var b [12]byte
	_, _ = rand.Read(b[:]) // It never fails.
	return hex.EncodeToString(b[:])
}

// ProviderOf returns the provider of a holder, and whether the holder is an attempt ID of this protocol
// rather than the value of another program.
func ProviderOf(holder string) (providerID string, isDistlock bool) {
	providerID, seq, _ := strings.Cut(holder, "|")
	return providerID, isNumber(providerID, 16) && isNumber(seq, 36)
}

// isNumber reports whether s consists of one or more lower-case digits of that base.
func isNumber(s string, base int) bool { return s != "" && strings.Trim(s, base36[:base]) == "" }

const base36 = "0123456789abcdefghijklmnopqrstuvwxyz"

// ParseRecord returns the provider, the number and the mode of a waiter's record in a queue.
func ParseRecord(record string) (providerID, seq, mode string) {
	providerID, rest, _ := strings.Cut(record, "|")
	seq, rest, _ = strings.Cut(rest, "|")
	mode, _, _ = strings.Cut(rest, "|")
	return providerID, seq, mode
}
