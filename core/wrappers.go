package core

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"
)

// unwrapTo returns v, or the first value that v wraps, that implements T. See "Wrappers"
// in the package comment.
func unwrapTo[T any](v any) (T, bool) {
	for {
		if t, ok := v.(T); ok {
			return t, true
		}
		switch w := v.(type) {
		case interface{ Unwrap() Lock }:
			v = w.Unwrap()
		case interface{ Unwrap() RWLock }:
			v = w.Unwrap()
		case interface{ Unwrap() Semaphore }:
			v = w.Unwrap()
		case interface{ Unwrap() Handle }:
			v = w.Unwrap()
		case interface{ Unwrap() Provider }:
			v = w.Unwrap()
		case interface{ Unwrap() LockProvider }:
			v = w.Unwrap()
		default:
			var none T
			return none, false
		}
	}
}

// optional is unwrapTo with an error that matches errors.ErrUnsupported and names the
// missing method.
func optional[T any](v any, method string) (T, error) {
	t, ok := unwrapTo[T](v)
	if !ok {
		return t, fmt.Errorf("%w: a %T has no %s; a wrapper needs an Unwrap method", errors.ErrUnsupported, v, method)
	}
	return t, nil
}

// An Identity tells which object a [Lock] refers to, so that [AcquireAll] can
// put locks into one order and find the same one twice. Equal identities mean
// the same object.
type Identity struct {
	Backend  string // as in [Event]
	Kind     Kind   // "" if Name is a key that several kinds or names share
	Name     string
	Provider any // tells providers of one process apart; must be comparable
}

// An Identified lock knows its identity, as the locks of every backend do. A wrapper should
// forward the method or have an Unwrap method; otherwise its lock is identified by name only.
type Identified interface {
	Identity() Identity
}

// identityOf returns the identity of v, or an identity with only kind and name if v is not
// [Identified].
func identityOf(v any, kind Kind, name string) Identity {
	if id, ok := unwrapTo[Identified](v); ok {
		return id.Identity()
	}
	return Identity{Kind: kind, Name: name}
}

// An engine is what the providers that are built on core/driver offer to this package.
type engine interface {
	Observer
	Owner() Owner
	Locks() LockProvider
	WriteInterval() time.Duration
	Expiry() (lease time.Duration, watched bool)
	Shared(key any, create func() any) any
}

// engineOf returns the engine of the provider that has made lock.
func engineOf(lock Lock) (engine, bool) {
	e, ok := identityOf(lock, "", "").Provider.(engine)
	return e, ok
}

// sharedBy returns the one T under key that the users of the provider of lock have in common, or a
// new one if that provider has no engine.
func sharedBy[T any](lock Lock, key any, create func() T) T {
	if e, ok := engineOf(lock); ok {
		return e.Shared(key, func() any { return create() }).(T)
	}
	return create()
}

// compare gives identities the same order in every process. It ignores
// Provider, which has a meaning in one process only.
func (id Identity) compare(other Identity) int {
	return cmp.Or(
		strings.Compare(id.Name, other.Name),
		strings.Compare(string(id.Kind), string(other.Kind)),
		strings.Compare(id.Backend, other.Backend),
	)
}
