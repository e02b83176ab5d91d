// Package postgres provides distributed locks, reader-writer locks and semaphores on PostgreSQL
// advisory locks. It requires PostgreSQL 13 or later, and locking needs no table.
//
//	p, err := postgres.Open(ctx, "postgres://app@db/app", nil)
//	if err != nil {
//		return err
//	}
//	defer p.Close()
//	err = core.Do(ctx, p.NewLock("invoice:42"), func(ctx context.Context) error {
//		...
//	})
//
// Locks belong to one database: the same name in two databases of a server, or in two namespaces
// (Options.Namespace), is two different locks. Programs that must exclude each other must connect
// to the same database.
//
// The manual has the URLs, the timeouts, the number of connections, and all cases in which a lock can have two
// holders: https://github.com/distlock/distlock-go/blob/main/docs/backends/postgres.md
//
// # Lifetime of a hold
//
// A hold is an advisory lock of a session, which is one connection and the server process behind
// it. It lasts until it is released or the session ends: there is no lease that could expire
// while the process is paused. The provider opens its own connections, and never takes one from
// the application's pool.
//
// When a session ends, all of its holds are lost together, and their handles report that immediately. If the
// network silently drops packets, the client gives up (Options.PingInterval and PingTimeout) before the server
// frees the locks (Options.ServerTimeout). The silent connection stays open until its holders have released their
// handles, or until that time, because closing it could free the locks while their work is still stopping.
//
// A process that was paused for more than two thirds of Options.ServerTimeout checks its session
// with the server when it resumes. Handle.Err blocks until the reply, at most for
// Options.PingTimeout. The hold survives if only the process was stopped. It is lost if the whole
// machine was suspended and the server has ended the session. Fencing tokens protect against
// writes that the holder makes before it notices the loss: see [Fence].
//
// # Waiting
//
// An acquire that finds the lock held waits in the server's own queue and is woken by the
// release. Waits that are shorter than one slice (Options.WaitSlice, 5 s) are served in order of
// arrival. After each slice a waiter moves to the end of the queue, so longer waits are served in
// no particular order. Each process has one entry in the server's queue for a name, so processes
// take turns; callers within a process queue locally. A waiting writer blocks later readers.
//
// The standby of an election, a job or core.Once listens for the release instead, and polls about once a second in
// case the holder has crashed. A new standby lets earlier ones go first, for up to a second. One that has lost the lock
// to others three times joins the server's queue for a slice, and each further time for twice as long. Every
// 10 s it also reads pg_locks, to notice transactions that pass the lock among themselves without a notification.
//
// A WaitSlice above your longest wait gives strict order. But a waiting statement delays VACUUM, and a holder that
// runs CREATE INDEX CONCURRENTLY then hangs. A process also loses its place when its last caller gives up, and once
// at the deadline of the callers that it had when it joined.
//
// If the process that is the first waiter for a semaphore or a reader-writer lock is stopped, the
// server ends its session Options.PingInterval + 3 s (or + a PingTimeout that is set; 3 s at least) after its last
// statement, which may itself wait for another slice, and the next waiter is served. The stopped
// process queues again when it resumes. If the server grants it the lock before that timeout, it
// is treated like any paused holder.
//
// A release takes the lock for the next waiter of its process in the same statement. After at least
// 8 such hand-overs and 100 ms, the process leaves the lock free for 5 ms, so that TryAcquire
// elsewhere can succeed. A release sends NOTIFY to standbys, and to processes that have waited 15 ms for a
// semaphore, or that wait for more than Options.MaxWaiters names; a lock whose waiters all queue at
// the server sends none. The server commits notifying transactions one at a time, including your application's.
//
// # Costs
//
// Without contention, an acquire and a release are one round trip each, and concurrent callers share statements and
// round trips. A hold uses one entry of the server's lock table, and shares a connection with other holds
// (Options.HoldsPerSession).
//
// # Dropped connections
//
// A load balancer may drop connections without a reset. Acquires move to a new connection when a
// reply is late (see Options.PingTimeout), so a deadline of 1 s is enough.
// Holds on the old connection are lost. An acquire that
// was waiting at the server reconnects after WaitSlice + PingTimeout. If only the reply was lost,
// the server keeps that lock for up to ServerTimeout, and until then TryAcquire reports the lost
// connection instead of a holder.
//
// # Deadlocks
//
// The server detects deadlocks between sessions, but a session here acts for many holders. So two
// programs that wait for each other's locks wait until a context ends. Take several locks with
// core.AcquireAll, which always acquires them in the same order.
//
// # Poolers and standbys
//
// Behind a pooler in transaction mode, such as PgBouncer, session locks give no mutual exclusion.
// Such connections are refused ([ErrPooler]), and so are standbys ([ErrStandby]) and two writable
// hosts ([ErrTwoPrimaries]). [AcquireTx] takes a lock for the rest of a transaction, which works
// behind any pooler.
//
// The provider contacts all hosts in parallel, so a host that hangs delays only the first
// connection, by at most 1 s. Once a process has seen a new primary, it rejects the old one by its
// timeline. Two addresses of the same server are accepted. RDS Proxy cannot cancel a statement, so
// the connection of a cancelled wait is closed there.
//
// # Permissions
//
// Locks and tokens work without pg_sleep. If the role may not call another function that an acquire
// needs, the error matches fs.ErrPermission and names the function, except for pg_backend_pid. The
// table of values belongs to the owner of the schema or the database if the connecting role is a
// member of that owner, and otherwise to the role that created it. On a server with PostgREST it is
// closed to that layer's callers; see [github.com/distlock/distlock-go/core/pgschema.Object].
//
// # The fields of pgx's configuration
//
// The provider uses: Host, Port, Fallbacks, Database, User, Password, OAuthTokenProvider, KerberosSrvName,
// KerberosSpn, RequireAuth, ChannelBinding, TLSConfig, SSLNegotiation, SSLCertMode, MinProtocolVersion,
// MaxProtocolVersion, MaxProtocolMessageBodyLen, DialFunc, LookupFunc, ConnectTimeout, BeforeConnect,
// AfterConnect, AfterNetConnect, ValidateConnect, BeforeClose, Tracer.
//
// The provider partly overrides: RuntimeParams.
//
// The provider translates what a pool from pgxpool.New2 keeps in Connect2String, Connect2Options, New2Options, as
// [NewFromPool] describes.
//
// The provider uses, except for acquires and releases: OnNotice, OnNotification, OnPgError,
// BuildContextWatcherHandler, BuildFrontend.
//
// The provider ignores: DefaultQueryExecMode, StatementCacheCapacity, DescriptionCacheCapacity, PrepareConn,
// BeforeAcquire, AfterRelease, ShouldPing, MaxConns, MinConns, MinIdleConns, MaxConnLifetime,
// MaxConnLifetimeJitter, MaxConnIdleTime, HealthCheckPeriod, PingTimeout.
//
// # Rare cases
//
// A failover may lose the last value, even with synchronous standbys.
//
// If a context ends during the round trip that takes a free lock, and the process is then paused, it releases
// that lock only when it runs again.
//
// end_silent_sessions sets idle_session_timeout in the provider's own sessions, so processes with and without
// it can share locks. A dead waiter may still be granted the lock within its wait_slice, and then keeps it for
// server_timeout. The option does not cover AcquireTx, or a machine that dies halfway through sending a
// request.
//
// PgBouncer 1.18 in session mode can crash after a cancelled wait (bad client state). Pgpool-II 4.3 is tested
// with one server; with standbys, turn load_balance_mode off.
//
// # The token sequence
//
// If roles have only USAGE on the token sequence, its migration must commit within 10 minutes, and a crash
// while over 16 connections wait for the disk can set tokens back. So can a crash after SET UNLOGGED.
//
// Above 3,900 granting statements a second, or after the clock is set back, distlock doctor prints the line
// "sequence". A crash can then set tokens back by about a second, if over 128 connections were waiting for the
// disk, or the clock has just caught up when the first connection arrives.
//
// While doctor prints that line, dropping or renaming the sequence sets tokens back. Otherwise, this is safe
// while programs run:
//
//	BEGIN;
//	SET LOCAL statement_timeout = '5s';
//	ALTER SEQUENCE public.distlock_token NO CYCLE; -- blocks acquires
//	SELECT pg_sleep_until(to_timestamp((last_value + 256) / 1e6)) FROM public.distlock_token;
//	DROP SEQUENCE public.distlock_token;
//	COMMIT;
package postgres
