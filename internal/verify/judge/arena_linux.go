package judge

import (
	"fmt"
	"math"
	"math/bits"
	"os"
	"runtime"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Actors is the maximum number of participants. An actor is one goroutine of one process, and
// is one bit in the sets of an [Arena].
const Actors = 64

// Now stands for the end time of a condition that has not ended yet.
const Now = math.MaxInt64

const maxCases = 1 << 20 // The arena's file is sparse, so unused cases cost nothing.

// An Arena is the memory that the processes share. It outlives any of them.
type Arena struct {
	Stop                atomic.Uint32
	Settling            atomic.Uint32 // 1: fault injection is over, but its effects may last
	FaultsOver          atomic.Uint32 // 1: fault injection is over, and no operation may fail any more
	RenewalTested       atomic.Uint32 // 1: a hold that outlasts its lease has begun since FaultsOver
	Patient             atomic.Uint32 // 1: each wait must last longer than a lease
	Cases               atomic.Uint32
	MaxToken            atomic.Uint64 // the greatest token so far
	MaxExclusiveToken   atomic.Uint64 // the greatest token of an exclusive hold
	Epoch               atomic.Uint64 // odd while a process is being killed
	Inside              atomic.Uint64 // actors in the critical section
	Waiting             atomic.Uint64 // actors that are acquiring
	Entered             atomic.Int64  // when an actor last entered the critical section
	Tokenless           atomic.Uint64 // holds without a token, which were released at once
	Shared              atomic.Uint64 // the actors of Inside that are readers
	Double              atomic.Uint64 // the actors of Inside that have two permits
	Holds               atomic.Uint64
	OwnLeases           atomic.Uint64 // holds with a lease duration of their own
	PrunedFences        atomic.Uint64 // rows that PruneFences has deleted
	Numbers             atomic.Uint64 // the last number that was given to a value or a leader
	Losses              atomic.Uint64 // holds whose handle reported a loss when the actor left
	StaleTokens         atomic.Uint64 // tokens that were not greater than all earlier ones
	Failed              ErrorCounter  // acquires that failed unexpectedly
	RefusedAfterFaults  ErrorCounter  // operations that were refused after the faults had ended
	LostAfterFaults     ErrorCounter  // holds that began after the faults had ended, and were lost
	Leaked              ErrorCounter  // resources that a process leaked
	Refused             atomic.Uint64 // acquires that a backend refused
	Written             Register      // the guarded resource
	Pauses              atomic.Uint64 // holders that were paused for longer than their lease
	PausesUnnoticed     atomic.Uint64 // of these, those whose handle still reported holding the lock afterwards
	MaxResumeDelay      atomic.Int64  // the longest time, in nanoseconds, from a resume until the loss was reported
	MaxResumeRunTime    atomic.Int64  // the same, counting only the time in which the process was scheduled
	Partitions          atomic.Uint64 // holders that were cut off from their servers for longer than a hold survives
	PartitionsUnnoticed atomic.Uint64 // of these, those whose handle still reported holding the lock afterwards
	PartitionOverlaps   atomic.Uint64 // of these, those that were still inside when a later holder had entered
	MaxPartitionOverdue atomic.Int64  // the most nanoseconds by which such a holder's loss was reported after its deadline
	MaxOverlapDelay     atomic.Int64  // the longest time until a loss was reported to a holder that was not alone inside
	MaxLossOverdue      atomic.Int64  // the most by which any other loss was reported after its deadline
	LastEarlyExpiry     atomic.Int64  // when a server last ended leases early; see package torture
	LastServerFault     atomic.Int64  // when a fault last affected a server, or [Now]

	ResumedAt     [Actors]atomic.Int64 // when an actor's process was last resumed after a pause longer than its lease
	PausedFor     [Actors]atomic.Int64 // the length of that pause, in nanoseconds
	EnteredBy     [Actors]atomic.Int64 // when an actor called the acquire of its latest hold
	CutOff        [Actors]atomic.Int64 // since when an actor's process is cut off from its servers; 0: it is not
	CutOffChecked [Actors]atomic.Int64 // the CutOff for which the handle was checked after the loss had to be known
	ReconnectedAt [Actors]atomic.Int64 // when the process was last reconnected to its servers

	Exported Mailbox

	firstCase [Actors]atomic.Uint32 // the first case that an actor answers in its latest critical section
	cases     [maxCases]Case
}

// A Case is a possible violation: the conflicting actors that an actor found inside when it
// entered. The case gets its number before the actors are read. So an actor that enters after
// that read starts at a later case, and never answers for an earlier hold.
type Case struct {
	State    atomic.Uint32 // changes once, from caseDraft
	Actors   atomic.Uint64 // the actors that were inside; 0: no conflict
	Answered atomic.Uint64 // actors that have reported whether they hold
	Lost     atomic.Uint64 // actors that have reported that they do not hold
}

const (
	caseDraft     = iota // The entering actor is still reading who is inside.
	caseOpened           // Actors is final.
	caseCancelled        // The entering actor must read again, for a new case.
)

// settle returns the final actors of the case. It cancels a draft, whose author may be paused or dead. So no
// case can name an actor that has already passed over it.
func (c *Case) settle() uint64 {
	c.State.CompareAndSwap(caseDraft, caseCancelled)
	if c.State.Load() == caseCancelled {
		return 0
	}
	return c.Actors.Load()
}

// OpenArena maps the arena in a file, which must have room for it.
func OpenArena(path string) (*Arena, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size := int(unsafe.Sizeof(Arena{}))
	if err := f.Truncate(int64(size)); err != nil {
		return nil, err
	}
	mem, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("map the arena: %w", err)
	}
	return (*Arena)(unsafe.Pointer(&mem[0])), nil
}

// Close unmaps the memory. The file keeps its contents.
func (a *Arena) Close() error {
	return unix.Munmap(unsafe.Slice((*byte)(unsafe.Pointer(a)), unsafe.Sizeof(*a)))
}

// Enter records that an actor has entered the critical section, and opens a case if that
// conflicts with other actors. limit is the number of permits, of which the actor has one or
// two. Readers do not conflict with each other. Enter returns the first case for [Arena.Answer].
func (a *Arena) Enter(actor int, shared bool, permits, limit int) (first uint32) {
	me := uint64(1) << actor
	first = a.Cases.Load()
	a.firstCase[actor].Store(first)
	mark(&a.Shared, me, shared)
	mark(&a.Double, me, permits == 2)
	a.Inside.Or(me)
	for {
		i := a.Cases.Add(1) - 1
		if i >= maxCases || a.open(i, a.conflict(me, shared, limit)) {
			return first
		}
	}
}

// conflict returns the actors inside, if they conflict with the actor me, and otherwise 0.
func (a *Arena) conflict(me uint64, shared bool, limit int) uint64 {
	inside, readers := a.snapshot()
	if shared {
		inside &^= readers
		limit = 0
	}
	if bits.OnesCount64(inside)+bits.OnesCount64(inside&a.Double.Load()) > limit {
		return inside | me
	}
	return 0
}

// open publishes the draft numbered i. It reports false if one of the actors might never answer that case.
func (a *Arena) open(i uint32, actors uint64) bool {
	c := &a.cases[i]
	for actor := range Actors {
		if actors&(1<<actor) != 0 && a.firstCase[actor].Load() > i {
			c.State.Store(caseCancelled)
		}
	}
	c.Actors.Store(actors)
	return c.State.CompareAndSwap(caseDraft, caseOpened)
}

func mark(actors *atomic.Uint64, actor uint64, on bool) {
	if on {
		actors.Or(actor)
	} else {
		actors.And(^actor)
	}
}

// snapshot returns the actors that are inside, and the readers. It retries while a process
// is being killed, or if one was killed during the read.
func (a *Arena) snapshot() (inside, readers uint64) {
	for {
		epoch := a.Epoch.Load()
		inside, readers = a.Inside.Load(), a.Shared.Load()
		if epoch&1 == 0 && a.Epoch.Load() == epoch {
			return inside, readers
		}
		runtime.Gosched()
	}
}

// BeginKill marks the interval in which a process is being killed.
func (a *Arena) BeginKill() (done func()) {
	a.Epoch.Add(1)
	return func() { a.Epoch.Add(1) }
}

// Awaits reports whether a verdict depends on an answer of one of the actors. After BeginKill, a result of
// false stays valid until done is called: earlier drafts are cancelled here, and later ones wait in snapshot.
func (a *Arena) Awaits(actors uint64) bool {
	for i := range min(a.Cases.Load(), maxCases) {
		c := &a.cases[i]
		if actors&c.settle()&^c.Answered.Load() != 0 && c.Lost.Load() == 0 {
			return true
		}
	}
	return false
}

// Answer reports the state of an actor's hold to each case that involves the actor, starting
// at the case numbered from, and returns the number of the next case. held is called after
// the case was opened, because an earlier result would prove nothing.
func (a *Arena) Answer(actor int, from uint32, held func() bool) (next uint32) {
	me := uint64(1) << actor
	n := min(a.Cases.Load(), maxCases)
	for i := from; i < n; i++ {
		c := &a.cases[i]
		for wait := 0; c.State.Load() == caseDraft && wait < 1000; wait++ {
			runtime.Gosched()
		}
		if c.settle()&me == 0 {
			continue
		}
		if !held() {
			c.Lost.Or(me)
		}
		c.Answered.Or(me)
	}
	return n
}

// Leave records that an actor has left the critical section.
func (a *Arena) Leave(actor int) { a.Inside.And(^(uint64(1) << actor)) }

// Kill records that actors were killed, and so are outside.
func (a *Arena) Kill(actors uint64) {
	a.Inside.And(^actors)
	a.Waiting.And(^actors)
}

// RecordToken records a token, and reports whether it is great enough: greater than all
// earlier tokens or, for a shared hold, than those of all exclusive holds.
func (a *Arena) RecordToken(token uint64, shared bool) bool {
	if shared {
		fine := token > a.MaxExclusiveToken.Load()
		raise(&a.MaxToken, token)
		return fine
	}
	raise(&a.MaxExclusiveToken, token)
	return raise(&a.MaxToken, token)
}

// Raise sets w to v if v is greater.
func Raise(w *atomic.Int64, v int64) {
	for was := w.Load(); v > was && !w.CompareAndSwap(was, v); was = w.Load() {
	}
}

// raise sets w to v if v is greater, and reports whether it was.
func raise(w *atomic.Uint64, v uint64) bool {
	for {
		was := w.Load()
		if v <= was {
			return false
		}
		if w.CompareAndSwap(was, v) {
			return true
		}
	}
}

// ErrorCounter counts unexpected errors, and keeps the text of the first.
type ErrorCounter struct {
	n     atomic.Uint64
	first [4096]byte
}

// Add counts an error.
func (c *ErrorCounter) Add(err error) {
	if c.n.Add(1) == 1 {
		copy(c.first[:len(c.first)-1], err.Error())
	}
}

// Count returns the number of errors.
func (c *ErrorCounter) Count() uint64 { return c.n.Load() }

// First returns the text of the first error.
func (c *ErrorCounter) First() string { return unix.ByteSliceToString(c.first[:]) }

// Verdict counts the cases: those in which every actor reported holding, those in which a
// actor reported a loss, and those that lack an answer.
func (a *Arena) Verdict() (violations, explained, open int) {
	for i := range min(a.Cases.Load(), maxCases) {
		c := &a.cases[i]
		switch {
		case c.State.Load() != caseOpened, c.Actors.Load() == 0:
		case c.Lost.Load() != 0:
			explained++
		case c.Answered.Load() == c.Actors.Load():
			violations++
		default:
			open++
		}
	}
	return violations, explained, open
}
