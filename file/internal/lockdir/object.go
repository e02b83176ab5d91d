package lockdir

import (
	"crypto/sha256"
	"encoding/base32"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/distlock/distlock-go/core"
)

// The suffixes of an object's files:
//
//	.lock  .rw    the file that holders lock; it has the token counter
//	.word         the value of a lock, created by the first write
//	.gate         the gate of a lock or reader-writer lock, created by the first waiter
//	.sem          the gate and the token counter of a semaphore
//	.sem.0 ...    its permits: the files that its holders lock
const (
	LockSuffix  = ".lock"
	RWSuffix    = ".rw"
	SemSuffix   = ".sem"
	GateSuffix  = ".gate"
	ValueSuffix = ".word"
)

// KindGate is the kind of a semaphore's second gate, which driver.Gated returns: a waiter for
// several permits holds it while it collects them. That gate has the files of a lock, under a hash
// that no lock's name produces. So List omits it, and GC removes its files like any others.
const KindGate core.Kind = "gate"

// An Object is a lock, reader-writer lock or semaphore, with the names of its files.
type Object struct {
	Kind core.Kind
	Name string
	Main string // the file with the name, the token counter and the gated flag
	Gate string // the file that the next waiter locks; for a semaphore, Main
}

// NewObject returns the object of that kind and name.
func NewObject(kind core.Kind, name string) Object {
	suffix := LockSuffix + GateSuffix
	switch kind {
	case core.KindSemaphore:
		suffix = SemSuffix
	case core.KindRWLock:
		suffix = RWSuffix + GateSuffix
	}
	var buf [64]byte // Many programs make an object for each acquire, so the names share one allocation.
	gate := string(append(appendBaseName(buf[:0], kind, name), suffix...))
	return Object{kind, name, strings.TrimSuffix(gate, GateSuffix), gate}
}

// KindOf returns the kind of object whose main file has that name, or "".
func KindOf(file string) core.Kind {
	return map[string]core.Kind{LockSuffix: core.KindLock, RWSuffix: core.KindRWLock, SemSuffix: core.KindSemaphore}[filepath.Ext(file)]
}

// Guess returns the object of a main file that cannot be read. Unless the file's name shows the object's whole
// name, it stands in for that. ok is false for a file that seems to be one of distlock's internal locks, or no
// lock file.
func Guess(file string) (o Object, ok bool) {
	readable := file[:max(0, strings.LastIndexByte(file, '-'))]
	o = NewObject(KindOf(file), readable)
	if o.Main != file {
		o = Object{Kind: o.Kind, Name: file, Main: file, Gate: file}
	}
	return o, OwnFiles().MatchString(file) && !strings.HasPrefix(file, "_distlock_")
}

// MayHavePrefix reports whether the name of a file's object may begin with prefix.
func MayHavePrefix(file, prefix string) bool {
	return strings.HasPrefix(file, string(appendReadable(nil, prefix)))
}

// SemaphoreOf returns the main file of the semaphore if file is one of its permits.
func SemaphoreOf(file string) (main string, ok bool) {
	base, _, ok := strings.Cut(file, SemSuffix+".")
	return base + SemSuffix, ok
}

// OwnFiles matches the names of the files that the backend creates, except the high-water file.
func OwnFiles() *regexp.Regexp {
	return regexp.MustCompile(`^[a-z0-9_-]{1,20}-[a-z2-7]{32}\.(lock|rw|sem)(\.gate|\.word|\.[0-9]+)?(\.tmp-[A-Z2-7]{8})?$|^distlock\.ledger\.tmp-[A-Z2-7]{8}$|^check-[A-Z2-7]{8}$`)
}

// Permit returns the file of one permit. It does not depend on the limit, so
// that processes with different limits compete for the same permits.
func (o Object) Permit(i int) string { return o.Main + "." + strconv.Itoa(i) }

// appendBaseName maps an object's name to a file name: a readable prefix, and 160 bits of
// SHA-256 over kind and name. Two names share a file only if the hashes collide. The
// result is valid on every file system, whatever the name: it has at most 53 characters,
// is lower case, has no dot, and has a dash, which no Windows device name has.
func appendBaseName(b []byte, kind core.Kind, name string) []byte {
	sum := sha256.Sum256(append(append(append(make([]byte, 0, 128), kind...), 0), name...))
	return encoding.AppendEncode(append(appendReadable(b, name), '-'), sum[:20])
}

//nolint:gochecknoglobals // An alphabet that nobody changes.
var encoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// appendReadable appends the start of a name, for people who list the directory.
func appendReadable(b []byte, name string) []byte {
	const maxLen = 20
	start := len(b)
	for _, r := range name {
		if len(b)-start == maxLen {
			break
		}
		switch {
		case 'a' <= r && r <= 'z', '0' <= r && r <= '9':
			b = append(b, byte(r))
		case 'A' <= r && r <= 'Z':
			b = append(b, byte(r-'A'+'a'))
		case r == '-' && len(b) > start: // Commands would take a leading dash for an option.
			b = append(b, '-')
		default:
			b = append(b, '_')
		}
	}
	return b
}
