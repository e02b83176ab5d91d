// Package core defines the locks, reader-writer locks and semaphores that every distlock
// backend provides, and the functions that work on any of them.
//
// Most programs need only these names:
//
//   - Get locks by name: a [Provider], from the package of a backend
//   - Run a function under a lock: [Do], or [TryDo] to skip it if the lock is held
//   - Limit the wait, not the work: [Within]
//   - Acquire and release yourself: [Lock], [Handle]
//   - Let several holders in: [RWLock], [Semaphore]
//   - Run a job once on many hosts: [NewJob]
//   - Choose a leader: [Elect]
//   - Share partitions among replicas: [NewPartitionGroup]
//   - Decide whether to try again: [Retryable]
//
// A program asks a [Provider] for a [Lock], an [RWLock] or a [Semaphore] by name, acquires it,
// and gets a [Handle]:
//
//	h, err := provider.NewLock("invoice:42").Acquire(ctx)
//	if err != nil {
//		return err
//	}
//	defer h.Release(ctx)
//
// [Do] wraps these lines around a function. Users of the same name, the same kind of primitive
// and the same backend compete with each other, in one process or in several. A Lock, an
// RWLock and a Semaphore of the same name are different objects.
//
// # Waiting
//
// The context of an acquire limits only the wait: once a lock is held, cancelling that context
// does not release the lock. The waiters of one process are served in order of arrival. Among
// processes the backend decides the order, and its documentation says whether that is the
// order of arrival. A waiting writer blocks later readers; those of other providers may still
// enter while a reader of the writer's own provider holds the lock. A cancelled wait returns at
// once and leaves nothing behind: a lock that was granted at the same moment is released.
//
// Locks are not reentrant: acquiring a lock that the same goroutine already holds waits like
// any other acquire. If the acquire's context has that hold, as inside [Do], the wait is reported after a second
// and in the error of its timeout. [Reentrant] lets a helper use its caller's hold instead.
//
// # What a hold guarantees
//
// A [Handle] never claims a lock that it knows it may have lost. If the backend grants leases
// (Redis, tables), [Handle.Done] is closed before anyone else can be granted the lock. If the
// backend ties a hold to a session or a file (PostgreSQL, files), Done is closed as soon as
// the loss can be detected. A hold can still end at any moment without a release: the server
// fails over, an operator breaks the lock, or the process is paused for longer than its lease.
// So a handle reports what was true when it was asked. The hold may have ended by the time a
// write reaches its resource, and no lock service can prevent that (Kleppmann, "How to do
// distributed locking", 2016).
//
// That leaves two kinds of use. Where a lock saves work (two replicas would send the same
// report), a handle is enough. Where a lock guards correctness, the resource itself must
// reject the late writer, by [Handle.Token]. The fencing token grows strictly with each hold
// of a name. A resource that remembers the highest token it has seen, and rejects any write
// with a lower one, cannot be changed by a former holder once it has seen the token of the
// current holder:
//
//	UPDATE account SET balance = $1, token = $2 WHERE id = $3 AND token <= $2
//
// So a holder whose write depends on a read sends its token first, and reads afterwards:
//
//	UPDATE account SET token = $1 WHERE id = $2 AND token <= $1 RETURNING balance
//
// # Errors
//
// Every error matches one of the sentinels below, or the error of a context that has ended;
// use [errors.Is]. Except for [ErrReleased], errors are an [*Error], which has the name of the
// lock, or several of them, joined. An acquire that failed because the lock is held elsewhere
// matches [ErrNotAcquired]. An acquire that could not reach its backend matches
// [ErrUnavailable] and not ErrNotAcquired, even if a deadline ended it before any reply came.
// [Retryable] reports whether a retry may help then, and [Explain] returns the class and the fix.
//
// # Wrappers
//
// Functions such as [ReadValue], [Inspect], [Once], [HandleOf] and [Export] need optional methods. To keep
// them working through your own wrapper around a lock, a handle or a provider, give the
// wrapper an Unwrap method that returns the wrapped [Lock], [RWLock], [Semaphore], [Handle],
// [Provider] or [LockProvider]:
//
//	func (l tracedLock) Unwrap() core.Lock { return l.Lock }
//
// [WithTerms] is the exception, because its result would bypass the wrapper. Call WithTerms
// first and wrap its result.
//
// # How long a release may take
//
// On PostgreSQL's advisory locks the limit is about ping_timeout, and the connection then ends with all its
// holds. If a long server_timeout has raised that limit, a release without a deadline returns after 13 s.
// On Redis and RedLock it is ReleaseTimeout, by default 5 s, or up to twice the option timeout behind
// requests that hang. If neither is set, they grow as on the following backends.
//
// On etcd, SQL tables, Kubernetes, MongoDB, DynamoDB and buckets it is 5 s by default, and grows to at most half the lease while
// the server replies slowly. On Cloud Storage and R2, which take one write a second, it is half the lease, from 5 s
// up to 30 s. Close waits as long.
//
// The provider retries an unconfirmed release in the background, and Close waits for those retries. If a Redis
// server does not reply, Close takes about 10 s.
//
// # Errors that backends classify differently
//
// With PostgreSQL's advisory locks, a new acquire also ends if the provider has never reached the server, or
// reaches only a standby. SQL tables, Kubernetes and MongoDB class an error that they do not recognize, such
// as a full disk, as "not ready".
//
// A disagreement about TLS that begins during a wait may be reported as an outage.
package core
