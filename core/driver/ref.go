package driver

import (
	"github.com/distlock/distlock-go/core"
)

// A Ref is the program's reference to an engine. The provider has it, and so has each lock that the Ref has made.
// The backend's goroutines refer only to the engine, so the garbage collector can tell when the program has
// dropped the provider.
//
// That never ends a hold or a wait: an acquire keeps its lock reachable, and the provider is closed only after
// its last hold. The engine must not lead to the Ref even during a hold: GODEBUG=checkfinalizers=1 would end the program.
// The provider's other methods that send requests must defer a runtime.KeepAlive of the provider.
type Ref struct {
	engine   *Engine
	provider core.LockProvider
}

// NewLock is [Engine.NewLock] for a lock that keeps the provider open.
func (r *Ref) NewLock(name string, c Claimer) core.Lock {
	l := r.engine.NewLock(name, c).(*lockMode)
	l.setRef(r)
	return l
}

// NewRWLock is [Engine.NewRWLock] for a lock that keeps the provider open.
func (r *Ref) NewRWLock(name string, read, write Claimer) core.RWLock {
	l := r.engine.NewRWLock(name, read, write).(*rwlock)
	l.read.setRef(r)
	l.write.setRef(r)
	return l
}

// NewSemaphore is [Engine.NewSemaphore] for a semaphore that keeps the provider open.
func (r *Ref) NewSemaphore(name string, limit int, c Claimer) core.Semaphore {
	s := r.engine.NewSemaphore(name, limit, c).(*semaphore)
	s.setRef(r)
	return s
}
