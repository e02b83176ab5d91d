// Package record makes locks, reader-writer locks and semaphores from any store that can
// read one record, replace it if it has not changed, and tell the time: see [Store], which
// takes about 100 lines, and package recordtest, which proves them. Most databases can do
// that, and it needs no session.
//
// # What a hold rests on
//
// Each object is one record, with the attempts that hold it and those that wait. Every change
// is a function of the record and the store's time, which a compare-and-swap makes happen;
// state.go has all of them. A hold is a lease, which the provider renews after each third
// of it. So whatever goes wrong:
//
//   - The process dies: its holds, and its places in the queue, lapse after their lease.
//   - It is paused, or loses the network: the handle is lost before the lease ends in the
//     store, because the process counts it from before the request that began it, and by
//     itself.
//   - A reply is lost: the swap may have happened, or may still happen later. The process
//     tries again as the same attempt. If it gives up, it removes the attempt, or at least
//     changes the version, after which the late swap fails.
//   - The store is away for a moment: holds stand for as long as their lease, and waits go on.
//   - Reads are answered by a replica that is behind: they decide nothing, because only a swap
//     does. Once a read has returned less than was seen before, it is not believed.
//
// Fencing tokens are versions of the record. They are at least the store's time in
// microseconds, and ahead of it by no more than a request takes. So they also grow if the
// record was deleted in between, or lost for longer than that.
//
// # What can break exclusion
//
// The store must keep what it has confirmed. If a failover forgets the last swaps, an object
// may be held twice until the former holder's next renewal.
//
// If the store's clock is set forward, leases seem to be over that are not. A process that
// has seen the clock before notices, if that is by more than its requests take, and lets
// nobody lapse for the length of a lease and a second. One that has just started cannot know,
// nor can one that has asked nothing while the clock was set back and then right. It may let
// in a second holder, until the first one's next renewal. If the clock is set back, holds of dead processes last longer, by one lease at most.
//
// In both cases fencing tokens tell the holders apart.
//
// # Load
//
// A provider keeps a bounded number of acquires and releases in flight; the others wait inside
// the process, for as long as the store answers. Renewals do not wait there. See [Pool] for stores
// whose connections are shared.
//
// # Waiting
//
// Waiters look at the record: the first one after an eighth of the time for which the object
// has been held, within bounds that [Options].Poll sets, and those behind it less often. So a
// lock that changes hands quickly is passed on quickly, and idle waiters cost little.
package record
