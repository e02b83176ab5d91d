package distlock

import "github.com/distlock/distlock-go/core"

// What a program works with. These are aliases: a distlock.Lock is a core.Lock,
// and errors match the sentinels of both packages.
type (
	// A Lock is a mutual-exclusion lock with a name, shared by every process that uses the
	// same backend. Acquire waits until its context ends; TryAcquire fails with [ErrNotAcquired]
	// if the lock is held. The context limits only the wait. Locks are not reentrant; see [Reentrant] and [core.Lock].
	//
	//	Name() string
	//	Acquire(ctx context.Context) (Handle, error)
	//	TryAcquire(ctx context.Context) (Handle, error)
	//
	// In a terminal: go doc -all distlock-go/core Lock
	Lock = core.Lock

	// An RWLock is a lock that any number of readers or a single writer can hold. A waiting
	// writer blocks later readers, and a reader cannot upgrade. See [core.RWLock].
	//
	//	Name() string
	//	AcquireRead(ctx context.Context) (Handle, error)
	//	TryAcquireRead(ctx context.Context) (Handle, error)
	//	AcquireWrite(ctx context.Context) (Handle, error)
	//	TryAcquireWrite(ctx context.Context) (Handle, error)
	//
	// In a terminal: go doc -all distlock-go/core RWLock
	RWLock = core.RWLock

	// A Semaphore admits up to Limit holders at a time. It is a [Lock], of which each
	// acquire takes one permit; [Permits] takes several. See [core.Semaphore].
	//
	//	Name() string
	//	Limit() int
	//	Acquire(ctx context.Context) (Handle, error)
	//	TryAcquire(ctx context.Context) (Handle, error)
	//
	// In a terminal: go doc -all distlock-go/core Semaphore
	Semaphore = core.Semaphore

	// A Handle is one hold on a lock, which lasts until Release or until it is lost. Done is
	// closed then, and Err says why. Token grows with each hold of the name, so that a resource
	// can reject the late write of a former holder. See [core.Handle].
	//
	//	Name() string
	//	Token() uint64
	//	Done() <-chan struct{}
	//	Err() error
	//	Release(ctx context.Context) error
	//
	// In a terminal: go doc -all distlock-go/core Handle
	Handle = core.Handle

	// A Composite is the handle to several locks that AcquireAll returns; see
	// [core.Composite].
	//
	//	Handle
	//	Handles() []Handle
	//
	// In a terminal: go doc -all distlock-go/core Composite
	Composite = core.Composite

	// A Provider is a connection to one backend, and makes its locks by name, without I/O. A
	// program needs one, for all goroutines. Close releases what it holds. See [core.Provider].
	//
	//	LockProvider
	//	RWLockProvider
	//	SemaphoreProvider
	//	io.Closer
	Provider = core.Provider

	// A LockProvider makes locks by name; see [core.LockProvider].
	//
	//	NewLock(name string) Lock
	//
	// In a terminal: go doc -all distlock-go/core LockProvider
	LockProvider = core.LockProvider

	// An RWLockProvider makes reader-writer locks by name, as a LockProvider makes locks;
	// see [core.RWLockProvider].
	//
	//	NewRWLock(name string) RWLock
	//
	// In a terminal: go doc -all distlock-go/core RWLockProvider
	RWLockProvider = core.RWLockProvider

	// A SemaphoreProvider makes semaphores by name, as a LockProvider makes locks; see
	// [core.SemaphoreProvider].
	//
	//	NewSemaphore(name string, limit int) Semaphore
	//
	// In a terminal: go doc -all distlock-go/core SemaphoreProvider
	SemaphoreProvider = core.SemaphoreProvider

	// An Error records a failed operation and the lock that it was for, as
	// [io/fs.PathError] does for files; see [core.Error].
	//
	//	Op string
	//	Name string
	//	Err error
	//	Error() string
	//	Unwrap() error
	//
	// In a terminal: go doc -all distlock-go/core Error
	Error = core.Error

	// A BackendError says why a backend cannot be used, and what to do; see [core.BackendError].
	//
	//	Class core.ErrorClass
	//	Err error
	//	Fix string
	//	Option core.Option
	//	Error() string
	//	Unwrap() error
	//	Is(target error) bool
	//
	// In a terminal: go doc -all distlock-go/core BackendError
	BackendError = core.BackendError

	// A HeldError is the form that ErrNotAcquired takes where the backend knows who holds
	// the lock; see [core.HeldError].
	//
	//	Holder Holder
	//	Error() string
	//	Is(target error) bool
	//
	// In a terminal: go doc -all distlock-go/core HeldError
	HeldError = core.HeldError

	// A DoneError is the form that ErrDone takes; see [core.DoneError].
	//
	//	Slot time.Time
	//	Error() string
	//	Is(target error) bool
	//
	// In a terminal: go doc -all distlock-go/core DoneError
	DoneError = core.DoneError
)

// The value that a holder stores with a lock.
type (
	// A Value is a short text that a holder stores with its Lock, such as the progress of a
	// job or the address of a leader; see [core.Value].
	//
	//	Text string
	//	Token uint64
	Value = core.Value

	// Word is the former name of [Value].
	//
	//	Text string
	//	Token uint64
	//
	// Deprecated: Use [Value], which is the same type.
	Word = core.Value

	// A WordReader is a Lock that supports [ReadValue]. For authors of backends and wrappers: [core.WordReader].
	//
	//	ReadWord(ctx context.Context) (Value, error)
	//
	// In a terminal: go doc -all distlock-go/core WordReader
	WordReader = core.WordReader

	// A WordWriter is a Handle that supports [WriteValue]. For authors of backends and wrappers: [core.WordWriter].
	//
	//	WriteWord(ctx context.Context, text string) error
	//
	// In a terminal: go doc -all distlock-go/core WordWriter
	WordWriter = core.WordWriter
)

type (
	// An Election is an Elect that can be asked who leads, by this process and by others;
	// see [core.Election].
	//
	//	Lock() Lock
	//	Leading() Handle
	//	Leader(ctx context.Context) (Value, error)
	//	Run(ctx context.Context, fn func(ctx context.Context) error) error
	//	Watch(ctx context.Context, interval time.Duration) iter.Seq2[Value, error]
	//
	// In a terminal: go doc -all distlock-go/core Election
	Election = core.Election

	// A PartitionGroup shares partitions of work evenly among replicas; see [core.PartitionGroup].
	//
	//	Run(ctx context.Context, fn func(ctx context.Context, partition string) error) error
	//	SetPartitions(partitions []string) error
	//	Holder(ctx context.Context, partition string) (holder Holder, held bool, err error)
	//	Members(ctx context.Context) ([]GroupMember, error)
	//
	// In a terminal: go doc -all distlock-go/core PartitionGroup
	PartitionGroup = core.PartitionGroup

	// A GroupMember is a member of a partition group, as the backend has it; see [core.GroupMember].
	//
	//	Owner Owner
	//	State string
	//	Partitions int
	GroupMember = core.GroupMember

	// PartitionCounts describe one member in an event; see [core.PartitionCounts].
	//
	//	Listed int
	//	Running int
	//	Failing int
	PartitionCounts = core.PartitionCounts
)

// MaxValue is the longest text of a [Value], in bytes.
const MaxValue = core.MaxValue

// MaxWord is the former name of [MaxValue].
//
// Deprecated: Use [MaxValue].
const MaxWord = core.MaxValue

// The optional methods of a provider, and their results.
type (
	// An Inspector is a provider that supports [Inspect] and [List]. For authors of backends and wrappers: [core.Inspector].
	//
	//	Inspect(ctx context.Context, name string) ([]Status, error)
	//	List(ctx context.Context, prefix string) ([]Status, error)
	//
	// In a terminal: go doc -all distlock-go/core Inspector
	Inspector = core.Inspector

	// A Breaker is a provider that supports [Break]. For authors of backends and wrappers: [core.Breaker].
	//
	//	Break(ctx context.Context, kind Kind, name string) (int, error)
	//
	// In a terminal: go doc -all distlock-go/core Breaker
	Breaker = core.Breaker

	// A HoldBreaker is a Breaker that supports [BreakHolds]. For authors of backends and wrappers: [core.HoldBreaker].
	//
	//	BreakHolds(ctx context.Context, kind Kind, name string, shown ...Holder) (int, error)
	//
	// In a terminal: go doc -all distlock-go/core HoldBreaker
	HoldBreaker = core.HoldBreaker

	// A Checker is a provider that supports [Check]. For authors of backends and wrappers: [core.Checker].
	//
	//	Check(ctx context.Context) (*Report, error)
	//
	// In a terminal: go doc -all distlock-go/core Checker
	Checker = core.Checker

	// A Report is what Check found out about a working backend; see [core.Report].
	//
	//	Facts map[string]string
	//	Warnings []string
	//	Advice []string
	//	Warnf(format string, args ...any)
	//
	// In a terminal: go doc -all distlock-go/core Report
	Report = core.Report

	// A Status is what the backend knows of one object; see [core.Status].
	//
	//	Name string
	//	Kind Kind
	//	Limit int
	//	Holders []Holder
	//	Waiters []Waiter
	Status = core.Status

	// A Kind is one of the three primitives; see [core.Kind].
	Kind = core.Kind

	// A Holder is one hold on a lock, as the backend sees it; see [core.Holder].
	//
	//	Owner Owner
	//	Shared bool
	//	Token uint64
	//	Since time.Time
	//	Until time.Time
	//	ID string
	//	SilentSince time.Time
	Holder = core.Holder

	// A Waiter is one place in the queue for a lock, as the backend sees it; see
	// [core.Waiter].
	//
	//	Owner Owner
	//	Shared bool
	//	Since time.Time
	Waiter = core.Waiter

	// An Owner describes who holds a lock or waits for it; see [core.Owner].
	//
	//	Program string
	//	Host string
	//	PID int
	//	String() string
	//
	// In a terminal: go doc -all distlock-go/core Owner
	Owner = core.Owner

	// An Activity is what a provider holds and waits for at one moment; see
	// [core.Activity].
	//
	//	Backend string
	//	Holds []Use
	//	Waits []Use
	//	Stall time.Duration
	//	LongestWait() time.Duration
	//	Holding(name string) bool
	//	Stalled() time.Duration
	//
	// In a terminal: go doc -all distlock-go/core Activity
	Activity = core.Activity

	// A Use is one hold of a provider, or one acquire that is in progress; see [core.Use].
	//
	//	Kind Kind
	//	Name string
	//	Shared bool
	//	Token uint64
	//	Since time.Time
	//	Err error
	//	Standby bool
	Use = core.Use
)

// Observers and their events.
type (
	// An Observer receives the events of a provider's locks: the only hook for
	// metrics, traces and logs; see [core.Observer].
	//
	//	Observe(ctx context.Context, e Event)
	//
	// In a terminal: go doc -all distlock-go/core Observer
	Observer = core.Observer

	// An ObserverFunc is a function that is an Observer; see [core.ObserverFunc].
	//
	//	Observe(ctx context.Context, e Event)
	//
	// In a terminal: go doc -all distlock-go/core ObserverFunc
	ObserverFunc = core.ObserverFunc

	// An Event is something that happened to a lock; see [core.Event].
	//
	//	Type EventType
	//	Backend string
	//	Kind Kind
	//	Name string
	//	Shared bool
	//	Token uint64
	//	Duration time.Duration
	//	Err error
	//	Slot time.Time
	//	Attempt int
	//	Partitions PartitionCounts
	Event = core.Event

	// An EventType says what happened; see [core.EventType].
	EventType = core.EventType
)

type (
	// Terms say how long the holds of one lock last; see [core.Terms].
	//
	//	Lease time.Duration
	//	MaxHold time.Duration
	Terms = core.Terms
)

// The optional methods of locks and handles.
type (
	// Termed is what a Lock or an RWLock implements that can have terms of its own. For authors of backends and wrappers:
	// [core.Termed].
	//
	//	WithTerms(t Terms) L
	//
	// In a terminal: go doc -all distlock-go/core Termed
	Termed[L any] = core.Termed[L]

	// An Exporter is a Handle whose hold can be transferred to another process. For authors of backends and wrappers:
	// [core.Exporter].
	//
	//	Export(ctx context.Context) (text string, err error)
	//
	// In a terminal: go doc -all distlock-go/core Exporter
	Exporter = core.Exporter

	// An Importer is a Lock that can take over a hold of another process. For authors of backends and wrappers:
	// [core.Importer].
	//
	//	Import(ctx context.Context, text string) (Handle, error)
	//
	// In a terminal: go doc -all distlock-go/core Importer
	Importer = core.Importer

	// A FixedHolder is a Lock that can be held for a fixed time. For authors of backends and wrappers:
	// [core.FixedHolder].
	//
	//	HoldFor(ctx context.Context, d time.Duration) error
	//
	// In a terminal: go doc -all distlock-go/core FixedHolder
	FixedHolder = core.FixedHolder

	// An Identity tells which object a Lock refers to, so that AcquireAll can put locks
	// into one order and find the same one twice. For authors of backends and wrappers: [core.Identity].
	//
	//	Backend string
	//	Kind Kind
	//	Name string
	//	Provider any
	Identity = core.Identity

	// An Identified lock knows its identity. For authors of backends and wrappers: [core.Identified].
	//
	//	Identity() Identity
	//
	// In a terminal: go doc -all distlock-go/core Identified
	Identified = core.Identified

	// A Gated semaphore has a gate, a private lock for collecting several permits.
	// For authors of backends and wrappers: [core.Gated].
	//
	//	Gate() Lock
	//
	// In a terminal: go doc -all distlock-go/core Gated
	Gated = core.Gated
)

// The sentinels that every error matches, by [errors.Is].
var (
	ErrNotAcquired = core.ErrNotAcquired
	ErrLost        = core.ErrLost
	ErrReleased    = core.ErrReleased
	ErrClosed      = core.ErrClosed
	ErrDeadlock    = core.ErrDeadlock
	ErrInvalid     = core.ErrInvalid
	ErrDone        = core.ErrDone
	ErrUnavailable = core.ErrUnavailable
)

// The kinds of objects.
const (
	KindLock      = core.KindLock
	KindRWLock    = core.KindRWLock
	KindSemaphore = core.KindSemaphore
)

// The types of events; package core describes each.
const (
	EventAcquired       = core.EventAcquired
	EventNotAcquired    = core.EventNotAcquired
	EventWaiting        = core.EventWaiting
	EventReleased       = core.EventReleased
	EventLost           = core.EventLost
	EventAbandoned      = core.EventAbandoned
	EventRenewed        = core.EventRenewed
	EventRenewFailed    = core.EventRenewFailed
	EventGiveBackFailed = core.EventGiveBackFailed
	EventHandedOver     = core.EventHandedOver
	EventLimitMismatch  = core.EventLimitMismatch
	EventDegraded       = core.EventDegraded
	EventRecovered      = core.EventRecovered
	EventProbeFailed    = core.EventProbeFailed
	EventGroupChanged   = core.EventGroupChanged
	EventGroupLeft      = core.EventGroupLeft
)
