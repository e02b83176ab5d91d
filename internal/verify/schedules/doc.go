// Package schedules runs the real engine of the library under faults that a seed
// decides, in virtual time, and judges what its users saw.
//
// A schedule has a few nodes, each an engine (core/driver) or a provider (core/memory) of
// its own, with a few actors (goroutines) each that acquire, hold, write to a guarded
// resource and release, for random times, with contexts that end at random moments. They
// also acquire several permits at once, and with lease durations of their own. The value
// of a lock serves one purpose in each schedule: holders write and read it, and export
// their holds to other nodes; or the actors run jobs; or they take part in an
// election, whose leader each node follows with Election.Watch. Holders also nest holds in
// their own, with core.Reentrant.
//
// Between the nodes and the one server is a network that loses requests and replies,
// delays them past any timeout, reorders them and delivers them twice, the copy late.
// (core/memory has no way to be sent a request twice.) Meanwhile a fault injector cuts
// nodes off, crashes them, restarts the server with its data and without, and sets its
// clock back; and the server's clock goes a little faster or slower than theirs.
// In one schedule of three, logins are refused for periods. That must not end an acquire or
// a campaign that has found a holder.
//
// Redis and RedLock are the library's own clients, whose scripts the servers of package
// simredis run. Each server has a clock of its own, and several may be cut off, down,
// restarted or set back at once. The servers of a cluster are its masters: the object's
// hash slot moves from one to the other, and at times they all refuse to serve.
//
// The client of core/record shares a table in memory: its swaps are lost, delayed and
// duplicated, and its clock is set back and ahead. The provider of sqldb reaches the same
// table through database/sql and a simulated driver, where a commit may also fail after
// its rows were returned. Most nodes of core/record also have watches, whose events are lost,
// delayed and duplicated. With the backend Inexact, each request reads one of several rounded
// clocks that disagree; in some schedules by minutes, and then no acquire may trust them.
// On all these tables, jobs and groups swap their internal values without a hold, and take one after a conflict.
//
// What the actors saw must be a legal history of the object and of the resource
// (internal/verify/history). Besides, a call must return when its context ends, Close must
// be bounded, nothing may stay behind on the server once the network is healthy, and a
// waiter must be served even if no notification arrives, and however many faults it has
// waited through. And a waiter with the raised limit of a semaphore must not have to wait
// for one with the former limit.
//
// Some schedules end with a fleet: holders and waiters crash, and processes that each live for a
// fraction of a lease must get all that the dead had, within a stated time.
//
// A crowd is a schedule without faults, in which many nodes keep the object busy while more distant
// ones hold it for long. There no hold may be lost, and no call may fail. On core/record, a second crowd
// follows, whose nodes each acquire only once, and a third, whose acquires have short timeouts.
//
// A slow schedule has no faults either, and the default timeouts. From some moment on, every reply is as late as the manual
// allows. No hold may be lost, and every acquire must succeed.
//
// A long queue is a schedule of core/record with faults and a dozen nodes, which reaches its rules for crowds.
//
// A metered schedule is one of Inexact whose store refuses writes that come too quickly. Its queues are short.
// In some, all nodes crash, and their successors come when the holders are long dead.
//
// In a schedule of a group, each node is a member of one core.PartitionGroup. Beside the faults above, members
// join, leave, change their lists and have functions that fail or return late. The faults come in phases, and after
// each the group must come to rest with all partitions, in even shares if the lists are the same. Then comes
// an incident of the work, such as a panic or a crash loop, in which a stated part of the healthy work must keep running.
//
// A seed fixes the faults and the times; which of two goroutines runs first at one
// instant is left to the Go scheduler, so a seed that fails may need several runs to
// fail again.
package schedules
