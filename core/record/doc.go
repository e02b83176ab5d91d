// Package record makes locks, reader-writer locks and semaphores from any store that can
// read one record, replace it if it has not changed, and report the time: see [Store],
// and package recordtest, which tests an implementation. Most databases
// can do that, and it needs no session.
//
// # What a hold depends on
//
// Each object is one record, with the attempts that hold it and those that wait. Every change
// is a function of the record and the store's time, and a compare-and-swap stores its result;
// state.go has all these functions. A hold is a lease, which the provider renews after each
// third of its duration. The failures, and what follows from each:
//
//   - The process dies: its holds expire after their lease. So do its places in the queue, whose lease is at most 30 s.
//   - The process is paused, or loses the network: the handle is lost before the lease expires
//     in the store, because the process counts the lease on its own clock, from before the
//     request that started it.
//   - A reply is lost: the swap may have happened, or may still happen later. The process
//     retries as the same attempt. If it gives up, it removes the attempt, or at least changes
//     the version, after which the delayed swap fails.
//   - The store is briefly unreachable: holds last until their lease expires, and waits continue.
//   - A lagging replica serves reads: reads decide nothing, only swaps do. A read that returns
//     an older version than the process has seen before is not trusted.
//
// Fencing tokens are versions of the record. They are at least the store's time in
// microseconds, and ahead of it by no more than a request takes. So they also grow if the
// record was deleted in between, or lost for longer than that.
//
// # What can break exclusion
//
// The store must keep what it has confirmed. If a failover loses the last swaps, an object
// may be held twice until the former holder's next renewal. A store that loses them only when it
// restarts can be [Forgetful].
//
// If the store's clock is set forward, valid leases appear to have expired. A process that has
// read the clock before detects a jump that is longer than its requests take, and then expires
// no entry for one lease and a second. A process that has just started cannot detect the jump,
// nor can one that sent no request while the clock was set back and then corrected. Such a
// process may admit a second holder, until the first holder's next renewal. If the clock is set
// back, the holds of dead processes last longer, by one lease at most.
//
// In both cases fencing tokens distinguish the holders.
//
// # Which callers rely on the clock
//
// A store with several servers, such as Kubernetes or MongoDB, has an [InexactClock]. There a hold expires once it
// has been seen unrenewed for its whole lease, whatever any clock shows. Holders and waiters add up the times for
// which they have watched the hold in [Record].Timers, so none of them has to live that long. A waiter follows a
// dead holder at most one lease after it has first seen that holder's last renewal. A waiter that is killed
// leaves its own entry, which the next one must watch in the same way.
//
// Two kinds of callers would give up before that. They also get a dead holder's lock once the store's clock shows
// that the lease and the allowed skew (clock_skew) have passed since the last renewal:
//
//   - a TryAcquire, unless it is a part of a wait ([driver.AsWait]);
//   - a wait of less than a lease, once it has only a third of the lease or a second left, and has seen no renewal.
//
// Inspect, Break and the status of a job use the rule of a TryAcquire, but show a dead holder while somebody waits
// for its lock.
//
// If the servers' clocks differ or jump by more than the skew, these two callers can get a lock that is held. The
// first holder notices at its next renewal. Waiters can then also lose their places in the queue. If the clocks
// differ by more than [Options].Retention, the sweep of unused records can free a held lock.
//
// On a [Metered] store, every caller takes a lock at once if both the store's clock and its own put the end of the lease
// more than five minutes and the skew back. That can end a live hold only if the holder's server is so far behind both. With a
// skew of 24 hours, long waits watch every holder of the last day.
//
// If you cannot trust the clocks, wait without a deadline, or for two leases. A wait of just one lease may end
// just before the server grants the lock; the next wait then gets it. What counts is the time that is left when the
// call asks the server for that lock: after the earlier locks of AcquireAll, and after the waiters ahead of it in
// the same process.
//
// The first token of a new record is ahead of the time by the resolution and the skew (see [AdjustableSkew]), and
// so above the tokens of a deleted predecessor. Tokens may go back only if a record is deleted by hand and the
// clocks differ by more than that, or right after its creation, within the resolution plus their actual difference.
//
// # Load
//
// A provider keeps a bounded number of acquires and releases in flight; the others wait inside
// the process, for as long as the store replies. Renewals do not wait there. See [Pool] for stores
// whose connections are shared, and [ElasticPool] for those that should keep few.
//
// # Pauses
//
// A record takes about one swap in a round trip, and the nearest process wins. So processes sometimes delay
// a request. No pause affects exclusion. A crowd is more than 8 holders and waiters, and the times are for a lease of 15 s.
//
//   - Backoff, after the second lost swap in a row, protects the server and the renewals. An acquire waits for up to
//     64 ms, and a release or a renewal for 2 ms. In a crowd, an acquire waits for up to one swap for each holder and
//     waiter, or two on a slow store, and at most half a lease; a release for up to 500 ms if the server is loaded.
//   - Renewal priority protects a holder whose renewal is a second late, on a busy record. All changes pause, up to three
//     times for a second, or 2.5 s if round trips are long, and longer while late holders keep succeeding. On a [Locker] the holder
//     locks the record instead. Others pause there only if the store is too slow for all holders to do that, or if
//     there are more than 6 holders and several processes are late.
//     Where a [Metered] store limits writes, a pause lasts for four of them, and at most a sixth of the lease. Releases there never pause.
//   - Quiet windows let a starved, distant process acquire or release, unless the store is a Locker. A crowd that keeps losing
//     swaps pauses for 300 ms every 4 s. On any other busy record, processes pause for 300 ms every 12 s, unless they have
//     used a try or a timeout below 3 s in the last minute. Without a crowd only new waits do so, for 600 ms if they would queue.
//   - A pause after a win protects the others from the winner of a swap, if a round trip takes more than 60 ms. On a contended
//     object with several holders, a process waits for eight round trips between a swap and its next acquire.
//   - A pause after a release protects the overflow waiters of a [Watcher]. A process that releases to a queue which has stood
//     still, and waits again before that queue is empty, first sleeps for up to 20 times [Options].Poll or a third of the lease.
//   - Waiter backoff protects the server from a moving queue of more than 8 waiters, with more than 20 holders and waiters in all.
//     A waiter far from the front sleeps without a watch for half of its expected wait, and at most 1.5 s.
//
// A call with a deadline spends at most a third of its time on the pauses that protect other processes. The exception
// is the last two pauses for a late holder, unless the store is a Locker: an acquire can fail there if its timeout is
// below half of a pause.
//
// # Waiting
//
// Waiters poll the record: the first one after an eighth of the time for which the object
// has been held, within bounds that [Options].Poll sets, and those behind it less often. So a
// lock that changes hands quickly is handed over quickly, and idle waiters cost little. Near its deadline a
// waiter polls more often; see [driver.LimitPause].
//
// If the store is a [Watcher], waiters do not poll, except after a waiter backoff. A release writes the next grant, and
// the event carries the record, so the waiter holds the object without another request.
//
// Without [Options].FIFO, only the first waiters of a long queue are in the record, and so in Inspect: 128 if they
// poll, 64 if they watch, and 4 of those once the queue of a lock or a semaphore stands still. The overflow waiters follow
// in about their order of arrival. On a [Metered] store only the first waiter is in the record.
package record
