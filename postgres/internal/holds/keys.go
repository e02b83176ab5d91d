// Package holds keeps track of what this process holds on each session, and makes single
// attempts. It never waits for a lock.
//
// An [Object] reserves room on a [LockSession] of the [Pool], and gets a [Claim] there. A
// [Listener] learns of releases, for callers that have to wait.
package holds

import (
	"math"

	"github.com/distlock/distlock-go/postgres/internal/session"
)

// Keys are the advisory keys of one object. Only Data depends on the key scheme; the others are
// used only by this library.
type Keys struct {
	Data   session.Key // the lock itself; of a semaphore, permit 0
	Gate   int64       // the turnstile of a reader-writer lock, or the gate of a semaphore; 0 if there is none
	Flag   int64       // the notify flag: a session holds it shared to be notified of releases
	Limits int32       // of a semaphore; see LimitKey
}

// Permit returns the key of permit i. Permits are numbered from 0 to below the limit. The keys do not depend on
// the limit, so processes with different limits share their permits, and there are never more
// holders than the largest limit.
func (k Keys) Permit(i int64) session.Key { return session.Int64Key(k.Data.Value ^ i) }

// permitNumber is the inverse of Permit.
func (k Keys) permitNumber(key session.Key) int64 { return key.Value ^ k.Data.Value }

// IsPermit reports whether key is a permit of the semaphore.
func (k Keys) IsPermit(key session.Key) bool {
	return !key.Pair && uint64(key.Value^k.Data.Value) <= math.MaxInt32
}

// LimitGate returns the gate for one limit of a semaphore. A waiter moves there when it leaves the
// main gate to waiters with a larger limit, for whom there may be room. Nobody with the same limit
// overtakes it there either. The main gate is that of the limit 0.
func (k Keys) LimitGate(limit int) session.Key { return session.Int64Key(k.Gate ^ int64(limit)) }

// IsLimitGate reports whether key is a gate of the semaphore.
func (k Keys) IsLimitGate(key session.Key) bool {
	return !key.Pair && uint64(key.Value^k.Gate) <= math.MaxInt32
}

// LimitKey returns the key by which a session advertises that it uses the limit.
//
// Processes may use different limits for one semaphore during a rollout. A permit does not reveal
// under which limit it was taken, so each session that uses a semaphore holds this key, shared.
// All limit keys of a semaphore have the same first number, and the second contains the limit, so
// pg_locks shows which limits are in use. The key is a pair, which no Hashed lock is. For the
// other schemes, half of the second number is a checksum that distinguishes it from a lock.
//
// This is only a hint, and no guarantee depends on it. It costs no round trip: the session takes
// the key with its first attempt, and unlocks it some seconds after the last, in place of a ping.
func (k Keys) LimitKey(limit int) session.Key {
	limit = min(limit, maxAdvertisedLimit)
	const golden = 0x9e3779b97f4a7c15 // Knuth's multiplicative hashing
	checksum := uint32((uint64(uint32(k.Limits))<<16 | uint64(limit)) * golden >> 48)
	return session.PairKey(k.Limits, int32(checksum<<16|uint32(limit)))
}

// maxAdvertisedLimit is advertised in place of any larger limit.
const maxAdvertisedLimit = math.MaxUint16

// IsLimitKey reports whether a key that is held shared advertises a limit. It mistakes a reader's
// pair for one with a probability of 1 in 65536.
func IsLimitKey(key session.Key) bool {
	first, second, _ := key.Halves()
	limit := int(second & maxAdvertisedLimit)
	return limit > 0 && key == Keys{Limits: first}.LimitKey(limit)
}
