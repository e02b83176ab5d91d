package history

import (
	"fmt"
	"os"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Now returns CLOCK_MONOTONIC in nanoseconds: one clock for all processes of a
// machine, which nobody can set.
func Now() int64 {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		panic(err) // The kernel has this clock.
	}
	return ts.Nano()
}

// A Recorder records the operations of one process. What it has written survives the
// process, however that ends. Its methods may be called by several goroutines at once and
// cost no system call except to read the clock.
type Recorder struct {
	mem     []byte
	page    *header
	entries []entry
}

// A header begins the file.
type header struct {
	magic    uint64
	capacity uint64
	used     atomic.Uint64 // entries taken; more than capacity if some were dropped
	killed   atomic.Int64  // the time passed to MarkKilled
	closed   atomic.Uint32 // 1: the process has ended by itself
	assured  atomic.Uint32 // 1: actors have assured their holds
	_        [24]byte

	assuredAt [maxActors]atomic.Int64 // by the actor's number: see Assure
}

// maxActors bounds the numbers of the actors that may use [Recorder.Assure].
const maxActors = 64

const magic = 0x6469737468697374

// An entry is one operation. Its state is stored after the fields that it marks as valid.
type entry struct {
	state   atomic.Uint32 // see entryBegun
	action  Action
	shared  bool
	outcome Outcome
	permits uint8
	object  uint32
	actor   uint32
	call    int64
	ret     int64
	token   uint64
	value   uint64
	from    uint64
	until   int64
}

const (
	entryBegun uint32 = 1 + iota // the fields passed to Begin are valid
	entryEnded                   // all fields are valid
)

const (
	headerSize = int(unsafe.Sizeof(header{}))
	entrySize  = int(unsafe.Sizeof(entry{}))
)

// Create makes the file, which must not exist, with room for capacity operations. The file
// is sparse.
func Create(path string, capacity int) (*Recorder, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if err := f.Truncate(int64(headerSize + capacity*entrySize)); err != nil {
		return nil, err
	}
	r, err := mapFile(f, unix.PROT_READ|unix.PROT_WRITE)
	if err != nil {
		return nil, err
	}
	r.page.capacity = uint64(capacity)
	r.page.magic = magic
	return r, nil
}

func mapFile(f *os.File, prot int) (*Recorder, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	size := int(info.Size())
	if size < headerSize || (size-headerSize)%entrySize != 0 {
		return nil, fmt.Errorf("history: %s is no record", f.Name())
	}
	mem, err := unix.Mmap(int(f.Fd()), 0, size, prot, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("map %s: %w", f.Name(), err)
	}
	r := &Recorder{mem: mem, page: (*header)(unsafe.Pointer(&mem[0]))}
	if n := (size - headerSize) / entrySize; n > 0 {
		r.entries = unsafe.Slice((*entry)(unsafe.Pointer(&mem[headerSize])), n)
	}
	return r, nil
}

// A Ticket is an operation that has begun.
type Ticket struct{ s *entry }

// Begin records that an operation is about to be called. It ignores the Call, Return and
// Outcome of op. The object and the actor must be less than 1<<32.
func (r *Recorder) Begin(op Op) Ticket {
	s := r.entry(op)
	if s == nil {
		return Ticket{}
	}
	s.call = Now()
	s.state.Store(entryBegun)
	return Ticket{s}
}

// End records that the operation has returned. token is that of an acquired hold, or 0.
func (r *Recorder) End(t Ticket, outcome Outcome, token uint64) {
	if t.s == nil {
		return
	}
	t.s.ret = Now()
	t.s.outcome = outcome
	if token != 0 {
		t.s.token = token
	}
	t.s.state.Store(entryEnded)
}

// EndRead records that a [ReadValue] or a [ReadLeader] has returned.
func (r *Recorder) EndRead(t Ticket, outcome Outcome, token, value uint64) {
	if t.s != nil {
		t.s.value = value
	}
	r.End(t, outcome, token)
}

// Note records a complete operation, such as [Lost]. Call defaults to now, and Return to
// Call.
func (r *Recorder) Note(op Op) {
	s := r.entry(op)
	if s == nil {
		return
	}
	if op.Call == 0 {
		op.Call = Now()
	}
	if op.Return == 0 {
		op.Return = op.Call
	}
	s.call, s.ret, s.outcome = op.Call, op.Return, op.Outcome
	s.state.Store(entryEnded)
}

// Assure records that the current hold of an actor, whose number is less than 64, was valid
// at the given time. A killed process records nothing more, and may have lost its holds
// without having had the time to notice. If it has called Assure at all, each hold may
// have ended right after it was last assured, or after its acquire was called.
func (r *Recorder) Assure(actor uint64, at int64) {
	r.page.assuredAt[actor].Store(at)
	r.page.assured.Store(1)
}

// entry returns the next free entry, or nil if the file is full, which [Read] reports.
func (r *Recorder) entry(op Op) *entry {
	n := r.page.used.Add(1)
	if n > uint64(len(r.entries)) {
		return nil
	}
	s := &r.entries[n-1]
	s.action, s.shared, s.token = op.Action, op.Shared, op.Token
	s.permits, s.value, s.from, s.until = uint8(op.Permits), op.Value, op.From, op.Until
	s.object, s.actor = uint32(op.Object), uint32(op.Actor)
	return s
}

// Close records that the process exits normally, so that only the holds that it has
// released are free, and unmaps the file. No other method may be called afterwards.
func (r *Recorder) Close() error {
	r.page.closed.Store(1)
	return unix.Munmap(r.mem)
}

// MarkKilled records in the file of another process, which will not close it, the last
// time at which its holds were certainly valid. For a healthy process that is [Now], just
// before the signal is sent. If the process, its server or its network was stopped or cut
// off earlier, and it may not have noticed yet, it is the time of that fault.
func MarkKilled(path string, at int64) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	r, err := mapFile(f, unix.PROT_READ|unix.PROT_WRITE)
	if err != nil {
		return err
	}
	r.page.killed.Store(at)
	return unix.Munmap(r.mem)
}
