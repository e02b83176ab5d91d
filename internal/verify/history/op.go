package history

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
)

// An Op is one operation on one object, as its caller saw it.
type Op struct {
	// Object is the number of the object in the caller's own list.
	Object int

	// Actor identifies the caller: one goroutine of one process. Each acquire of an actor
	// returns before its next one is called.
	Actor uint64

	Action Action

	// Shared says that an acquire is a reader's. The end of a hold does not
	// repeat it.
	Shared bool

	// Call and Return are times in nanoseconds on one clock, CLOCK_MONOTONIC where several
	// processes take part ([Now]). Return is [Never] if the operation never returned.
	Call, Return int64

	Outcome Outcome

	// Token is the fencing token of a hold that was acquired, or with which a [Resource]
	// was written to. Of a hold of several permits it is that of the permit that was
	// acquired last. Other uses are described with each [Action].
	Token uint64

	// Permits is how many permits of a semaphore an acquire takes at once, up to
	// 255. 0 means 1. The end of a hold does not repeat it.
	Permits int

	// Value is a number that stands for the text of a value, for the name of a
	// leader, or for the slot of a job. 0 stands for the empty text. A later slot
	// has a greater number.
	Value uint64

	// From is the token of the exported hold that an [Import] takes over.
	From uint64

	// Until is the time before which the lease cannot expire that an acquire or an
	// [Export] starts: its Call, plus the lease, less a margin for the clocks.
	// Before that time the hold must not be lost, and it keeps others out even if
	// its process has crashed. 0 promises nothing, which is right where a server
	// may lose a hold.
	Until int64
}

// Never is the Return of an operation that never returned.
const Never = math.MaxInt64

// An Action is what an operation does.
type Action uint8

const (
	// Acquire waits for the object. Unless it is OK it has no hold.
	Acquire Action = iota
	// Try does not wait. In a strict history it may be Refused only for a reason.
	Try
	// Release ends the actor's hold. If it is OK the actor must have had one.
	Release
	// Lost says that the actor's hold has ended by itself, at Call or later. It means
	// nothing if the actor has no hold, so it may be recorded more than once.
	Lost
	// Crash says that the actor's process was alive until Call. What it held
	// becomes free at Call or later.
	Crash
	// Write is a write to a [Resource] that checks tokens.
	Write

	// Export hands over the actor's hold, whose token is Token. If it is OK the actor has no
	// hold any more, and the lock stays held until Until or until an Import of it is
	// called. Otherwise it changes nothing.
	Export
	// Import is an acquire that takes over the exported hold From. At most one is
	// OK for each Export, and no other hold comes between the two.
	Import

	// WriteValue writes Value under the hold whose token is Token. A hold writes
	// one value at a time, and none twice. It is Refused if the hold was known to
	// have ended before the call; if it is Gone it may have been written before
	// the hold ended.
	WriteValue
	// ReadValue returns a Value, and the Token of the hold that wrote it. It needs
	// no hold.
	ReadValue

	// Once is a whole call of core.Once for the slot Value. It is OK if the error
	// is nil, and Refused if the slot was done already; see [OutcomeOfOnce]. The
	// hold is recorded apart from it, as any other. If Permits is above 0 it is a
	// call of a core.Job with that limit of attempts, and Shared makes it a Force.
	// From is its retry delay in nanoseconds.
	Once
	// Job is the run of the function within the same actor's Once, for the slot
	// Value under the hold Token. It is OK if the function did its work, and did not
	// find its time limit exceeded.
	Job

	// Campaign is an acquire by an election that announces Value as the leader. It
	// is OK, and returns, when the leader's function begins. The term ends as any
	// hold does.
	Campaign
	// ReadLeader returns the Value and the Token of a leader, or 0 for nobody. A value that
	// core.Election.Watch yields is such a read, called when the loop began to wait for the value.
	ReadLeader

	// ResetJob is a whole call of core.Job.Reset.
	ResetJob
	// ReadRun is a call of core.Job.Status. It returns the Token of the last run, or
	// 0 if the status has none, and as Value how that run has ended; see [EndOfRun].
	// With Shared it is one run that core.Job.History has returned.
	ReadRun
	// PauseJob is a call of core.Job.Pause, for longer than the history lasts.
	PauseJob
	// ResumeJob is a call of core.Job.Resume.
	ResumeJob
	// SkipJob is a whole call of core.Job.Skip, by a clock that shows the slot Value.
	SkipJob
)

var actionNames = [...]string{
	Acquire: "acquire", Try: "try", Release: "release", Lost: "lost", Crash: "crash", Write: "write",
	Export: "export", Import: "import", WriteValue: "write value", ReadValue: "read value",
	Once: "once", Job: "job", Campaign: "campaign", ReadLeader: "read leader",
	ResetJob: "reset job", ReadRun: "read run", PauseJob: "pause job", ResumeJob: "resume job", SkipJob: "skip job",
}

// Acquires reports whether the action begins a hold if it is OK.
func (a Action) Acquires() bool { return a == Acquire || a == Try || a == Import || a == Campaign }

// ends reports whether the action may end a hold.
func (a Action) ends() bool { return a == Release || a == Lost || a == Crash || a == Export }

// granted reports whether the operation has begun a hold.
func (op Op) granted() bool { return op.Action.Acquires() && op.Outcome == OK }

// An Outcome is the result of an operation, as far as its caller knows.
type Outcome uint8

const (
	// Unknown: it may have happened, or may happen yet. An acquire of unknown
	// outcome may hold for a while, and ends by itself.
	Unknown Outcome = iota
	// OK: it has happened.
	OK
	// Refused: it has not happened. The object was held, or the write's token
	// was too old.
	Refused
	// Gone, of a release: the hold had ended before, at some time since it was acquired.
	// It is the weakest thing that a release can say, so where the backend promises to
	// report a loss, record a Lost with its time first.
	Gone
)

// OutcomeOf returns what an error of the library says about an acquire or a
// release.
func OutcomeOf(err error) Outcome {
	switch {
	case err == nil:
		return OK
	case errors.Is(err, core.ErrLost):
		return Gone
	case errors.Is(err, core.ErrNotAcquired), errors.Is(err, core.ErrInvalid):
		return Refused
	}
	return Unknown
}

// OutcomeOfOnce returns what an error of core.Once says.
func OutcomeOfOnce(err error) Outcome {
	switch {
	case err == nil:
		return OK
	case errors.Is(err, core.ErrDone):
		return Refused
	}
	return Unknown
}

// A Kind selects the rules of an object.
type Kind uint8

const (
	// Lock has at most one holder.
	Lock Kind = iota
	// RWLock has readers, or one writer.
	RWLock
	// Semaphore has at most Object.Limit holders.
	Semaphore
	// Resource accepts a write if no write with a greater token came before, and
	// refuses it otherwise.
	Resource
)

// Tokens says what is expected of the fencing tokens of an object.
type Tokens uint8

const (
	// NoTokens: nothing.
	NoTokens Tokens = iota
	// Fencing: the token of an exclusive hold is greater than that of any
	// exclusive hold before it, and so is that of a shared hold or a permit. It
	// is what a resource needs that is written to under exclusive holds.
	Fencing
	// Following: each token is greater than all that had been returned before its acquire
	// was called, and no two are the same. Concurrent acquires may get their tokens in any
	// order, whichever was granted first.
	Following
	// Increasing: each token is greater than all before it.
	Increasing
)

// An Object is what a history is about.
type Object struct {
	Name   string
	Kind   Kind
	Limit  int // of a Semaphore
	Tokens Tokens

	// Strict says that a Try that was refused must have found the object held.
	// It is for histories without waiters, because a free lock may be kept for
	// one; and for short ones, because what is unknown may then explain what is
	// seen, and every explanation must be tried.
	Strict bool

	// LosesValues says that the servers may lose a confirmed value, as in a
	// failover. Then an older value or leader may come back and a job may run
	// again, but nothing may be read that was never written.
	LosesValues bool
}

// ByObject sorts operations by their object.
func ByObject(ops []Op) map[int][]Op {
	m := make(map[int][]Op)
	for _, op := range ops {
		m[op.Object] = append(m[op.Object], op)
	}
	return m
}

// String describes an operation in one line, with its times in microseconds.
func (op Op) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "actor %s: %s", actorName(op.Actor), op.what())
	if op.Return == Never {
		fmt.Fprintf(&b, " [%s, ...)", micros(op.Call))
	} else {
		fmt.Fprintf(&b, " [%s, %s]", micros(op.Call), micros(op.Return))
	}
	return b.String()
}

// what describes an operation without its actor and times.
func (op Op) what() string {
	s := actionNames[op.Action]
	if op.Action == Once && op.Permits > 0 {
		s = map[bool]string{false: "Job.Run", true: "Job.Force"}[op.Shared]
		op.Permits, op.Shared = 0, false
	}
	if op.Permits > 1 {
		s += fmt.Sprintf(" %d permits", op.Permits)
	}
	if op.From != 0 {
		s += fmt.Sprintf(" from token %d", op.From)
	}
	if op.Shared {
		s += " shared"
	}
	if op.Action != Lost && op.Action != Crash {
		s += " -> " + [...]string{Unknown: "unknown", OK: "ok", Refused: "refused", Gone: "gone"}[op.Outcome]
	}
	if op.Token != 0 {
		s += fmt.Sprintf(" token %d", op.Token)
	}
	if op.Value != 0 {
		s += fmt.Sprintf(" value %d", op.Value)
	}
	if op.Until != 0 {
		s += " lease until " + micros(op.Until)
	}
	return s
}

// actorName includes the process, if [Read] has numbered the actors.
func actorName(actor uint64) string {
	if process := actor >> 32; process > 0 {
		return fmt.Sprintf("%d.%d", process, actor&math.MaxUint32)
	}
	return fmt.Sprint(actor)
}

func micros(ns int64) string { return fmt.Sprintf("%.3fµs", float64(ns)/float64(time.Microsecond)) }
