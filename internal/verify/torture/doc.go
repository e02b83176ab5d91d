// Package torture runs worker processes that compete for the locks, reader-writer locks and
// semaphores of one backend, through the unchanged library. A controller kills and pauses the
// workers, and kills, pauses and disconnects their servers. Each process reaches the servers
// through proxies of its own, so one holder can be cut off while its rivals go on and take its
// locks. Under Sentinel and on a Redis Cluster, which send addresses to their clients, there are
// no proxies.
//
// An actor is one goroutine of a worker. A run consists of rounds, each with new servers, a fault
// phase and a recovery phase.
//
// # Operations
//
// The processes acquire, try and release. They also take several permits at once, give
// holds a lease of their own, write and read values, export holds that other processes
// import, run jobs by core.Once and core.Job, and campaign in elections, on every backend that can.
// On the backends with large drivers the controller also ends holds by core.Break.
//
// [DefaultConfig] has the load and the fault rates of each backend, which depend on its lease.
//
// Lasting slowness has a run of its own, with the default leases and timeouts: see [SlowRun].
//
// Partitions need processes that live for longer, so they have a run of their own: see [Group].
//
// # Settings
//
// Each process picks its settings from those that the documentation allows: a URL or a
// client of its own, the driver, a small pool that its own queries keep busy, the isolation
// level, the login, a pooler. What all processes must agree on, and what a server is
// started with, is picked for each round. The report counts the holds of each setting, and
// [Config].Settings fixes some.
//
// One setting of a round is whether any fault removes data. Only in the other rounds is it
// checked that no value goes back and that no job runs again.
//
// # What is checked
//
// The judge (package judge) is in memory that all processes share, and not in the lock server.
// Half of the killed and paused processes are in a critical section. A process that has yet to
// answer the judge about an overlap is not killed, so every overlap gets a verdict. The checks are:
//
//   - No two critical sections overlap while both handles report holding. If the server ends a
//     session, the notification takes time, and the handle has [WorkerConfig].Bound for it. If a
//     lease expires, the handle has no time, unless the server forgot its leases or its clock
//     was stepped: then the next renewal must report the loss.
//   - No token is smaller than an earlier one, and the resource accepts no late write after a
//     later holder has written.
//   - With [Config].Fence, fenced transactions on a real database commit in the order of their tokens,
//     each sees the earlier ones, and only a later holder's commit makes Fence refuse one. The processes also call
//     PruneFences, which must keep recent rows; with [Config].FenceClockJumps it deletes them, and the order must still hold.
//   - The handle of a process that was paused for longer than its lease reports the loss when
//     the process resumes, and promptly.
//   - The handle of a partitioned process reports the loss once the hold cannot have been
//     renewed, before others acquire.
//   - Every loss is reported soon after the fault that may have caused it.
//   - No acquire fails, or waits for ever, without a fault to explain it.
//   - With end_silent_sessions, PostgreSQL frees the locks of a paused or partitioned process by itself.
//   - Others overtake a paused waiter, unless it is shown as a holder.
//   - A process that runs while a master is replaced acquires again.
//
// In the recovery phase every acquire must succeed, and no hold may be lost. That and the checks of
// durations need a machine that keeps up: see [Timing] and [Report.Verdict].
//
// Then all processes exit, and leftovers on the
// servers and in the processes are counted. Package history checks the histories that the
// processes have recorded; it also has the rules for values, imports, jobs and leaders.
//
// A Go program reads the wall clock without the C library, so only the clocks of servers can be
// stepped (package clockshift). The tests of core/driver cover a client's own clock.
package torture
