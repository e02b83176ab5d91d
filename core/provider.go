package core

import "io"

// A LockProvider makes locks by name. Making one does no I/O and cannot fail: a
// name or limit that is not valid is reported by the first acquire, with an
// error that matches [ErrInvalid].
//
// A name is any non-empty UTF-8 of up to 64 KiB. Names that differ in a single
// byte are different names, on every backend.
type LockProvider interface {
	NewLock(name string) Lock
}

// An RWLockProvider makes reader-writer locks by name, as a [LockProvider] makes
// locks.
type RWLockProvider interface {
	NewRWLock(name string) RWLock
}

// A SemaphoreProvider makes semaphores by name, as a [LockProvider] makes locks.
// The limit must be at least 1.
type SemaphoreProvider interface {
	NewSemaphore(name string, limit int) Semaphore
}

// A Provider is a backend: it offers every primitive. Ask for the narrowest
// interface that will do; most code needs only a [LockProvider].
//
// Close ends the provider. Waiting acquires and later ones fail with
// [ErrClosed]. Handles that are still held are lost, with ErrClosed as the
// cause, and are released on the backend. Close gives these releases about 5 s in all, and returns no
// error for those that fail: such a hold ends with its lease or its session. Close waits for the
// provider's background work, and closes what the provider itself opened. Closing again does nothing.
//
// The garbage collector closes a provider of distlock that holds nothing, once the program refers neither to
// it nor to its locks. That may take minutes, during which its connections stay open, so prefer one
// provider for the whole program.
type Provider interface {
	LockProvider
	RWLockProvider
	SemaphoreProvider
	io.Closer
}
