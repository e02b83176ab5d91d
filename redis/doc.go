// Package redis keeps locks, reader-writer locks and semaphores in Redis or
// Valkey: on one server, on a master and its replicas under Sentinel, or in a
// cluster. It needs Redis 6.0 or later.
//
//	p, err := redis.Open(ctx, "redis://localhost:6379", nil)
//	if err != nil {
//		return err
//	}
//	defer p.Close()
//	err = core.Do(ctx, p.NewLock("nightly-report"), report)
//
// The manual has the URLs, the setup of the server, and all cases in which a lock can have two holders:
// https://github.com/distlock/distlock-go/blob/main/docs/backends/redis.md
//
// # Costs
//
// An uncontended acquire costs one round trip, and so does its release. Waiters queue on the
// server, in order of arrival across all processes. The release that hands the lock to a
// waiter also notifies that waiter, so a hand-over takes one round trip, from the release to
// the waiter. Waiters do not poll while notifications arrive; a process with waiters sends
// one keep-alive request per lock every five seconds.
//
// Concurrent calls share a pipeline. They run in a goroutine of the provider, so that a caller
// can return as soon as its context ends. On a network without latency this makes a call about
// a fifth slower, so with a provider made by [Open], a single caller sends its call from its own
// goroutine as long as the server replies within 3 ms.
//
// # Guarantees
//
// A hold has a lease of 15 s that is renewed every 5 s. The handle's Done channel closes
// before the server can give the lock to another holder, whatever the network does, as long
// as the clocks of client and server run at the same rate to within 1 %. Three cases are not
// covered, because Redis gives no guarantee for them. First, a failover may promote a
// replica that has not received the lock; Options.Failover covers this case and the third.
// Second, Redis measures a lease by the server's wall clock, so setting that clock forward
// makes leases expire early. Setting it back makes them longer, and lets the server execute
// an acquire that arrives after its cancellation, which blocks others for at most one lease
// duration, by the server's clock.
//
// Third, a server that crashes and restarts with older data, or with none, has lost holds
// and may grant those locks again. After a reconnect the provider checks all its holds, so
// their holders learn of the loss as soon as the server replies.
//
// In all these cases the later holder has the greater fencing token. A resource that
// remembers the greatest token and refuses smaller ones therefore refuses the earlier
// holder. A token is the server's time in microseconds, or the last token plus one if
// that is greater, so tokens also grow when the data is lost.
//
// # Connections
//
// When a connection is closed, reset or dropped, the provider reconnects without returning an
// error, also after a failover behind one address. A request without a reply is retried after 2 s,
// or after a third of the time until the caller's deadline. Two kinds of request can fail instead: a Break,
// whose retry could end the next hold too, and a request that a node of a cluster has redirected. Even
// then, Acquire goes on waiting, and a released lock becomes free.
//
// After SENTINEL FAILOVER, the old master accepts writes for about ten more seconds. A provider
// made by [Open] switches as soon as one sentinel has seen the new master, and repeats its latest
// releases there. A lock that was granted in the second before that may be granted again; its first
// holder is notified at once.
//
// # Several servers
//
// A [RedLock] keeps its locks on a majority of several independent servers, and works
// while a minority of them is down. Its documentation proves why its holds exclude
// each other, explains what a restart without data would break and what prevents
// that, and says which criticism of the algorithm remains true.
//
// # Keys
//
// A Lock is a plain string key, namespace:{name}, as SET NX PX creates it. A program that
// locks this key with SET NX PX and the holders of the Lock exclude each other, but that
// program does not queue. All keys of a lock have the same hash tag. The keys of an unused
// lock expire: its fencing token and its list of imported holds after Options.TokenRetention,
// when the other keys are already gone, and its value, if it has one, 400 days after it was written, so that
// a yearly job remembers its last run.
//
// With Options.RawNames the key of a Lock is its name, as in redsync and redislock.
// List then shows a Lock only if a process of this package holds it, waits for it, or has acquired it within
// Options.TokenRetention. Without RawNames, "%", "{" and "}" in a name are escaped, and a long name
// is hashed.
//
// # Eviction
//
// The manual says what each maxmemory-policy means for locks. A provider reads the policy and the server's role
// with INFO, before its first script and then about once a minute. If INFO is denied or omits the policy, the
// provider assumes a master with a volatile policy, and [Provider.Check] warns of that.
//
// With a memory limit and a volatile policy, values and a copy of each hold have no TTL, and so are never evicted.
// A holder that dies leaves its copy until the name is used again, or until a busy provider finds it; each scans
// 10,000 keys of each server once a minute. The copies of core.HoldFor and core.Export are listed in
// namespace:sweep:{exports}, and removed when their time has ended, by their provider or by a later one. That needs
// no SCAN, and can delay Close by a second. A queue may be evicted: its waiters queue again within 5 s, and others
// may overtake them until then. A value that was written before the policy was set keeps its TTL until it is next
// read or written.
//
// With an allkeys policy, each acquire costs the server an INFO stats. After an eviction Acquire waits, and
// TryAcquire fails with the reason [Evicting]. That lasts for the provider's lease, or the longest with which the
// provider has recently used the name, so give a lock the same lease in all processes. The time counts from when
// any process first saw the server's count of evicted keys, which may be long after the eviction. The observer gets
// core.EventDegraded, and later core.EventRecovered.
//
// A server that has nothing left to evict refuses acquires, but still renews and releases holds.
//
// # Permissions
//
// [ACL] returns the rules for a user that can do all of this and nothing else. Without the
// permissions for channels, waiters poll, and the observer gets an event.
//
// Where scripts may not call TIME, they read the clock from a key's expiry. That needs no option, but Redis 7
// or Valkey, and +pexpiretime in addition to redis.ACL. This clock has only milliseconds: a fencing token can
// repeat if the server evicts the last one within the millisecond of its grant.
//
// # Logs
//
// A [core.Observer] receives the provider's events; its comment says what is logged without
// one. The driver, go-redis, logs to standard error when a connection fails. Its logger
// is global, so this package leaves it alone; a program can change it with the driver's
// SetLogger, or with Disable in the driver's logging package.
//
// # Rare cases
//
// Resharding. Acquires and releases wait while their hash slot is being moved. A held lock is still renewed, unless
// its key was evicted. A permit or a reader-writer hold is lost if the move keeps its keys apart for two
// thirds of a lease.
//
// Break. The holder is usually notified at once, and otherwise at its next renewal, within 5 s by default.
//
// A request that a proxy delivers after a connection reset can block a free lock for up to 5 s. If its process
// has closed the provider or exported the hold by then, it blocks the lock for a lease, and the exported text
// may work although the hold was broken.
//
// Memory. Each name takes 140 to 250 bytes for Options.TokenRetention after its last use, and up to 400 more after
// imports.
//
// A waiter's new hold survives an outage of only about half of Options.Claim until its first renewal, which is
// sent at once.
//
// # Rare cases on RedLock
//
// A restarted server gives no vote for one lease even if it has kept its data. If its clock is set back, that can
// take ten leases.
//
// If a server evicts a name's last token within a lease of its grant, the next token can be the same or smaller.
// After a later eviction, tokens grow if the servers' clocks agree. Concurrent permits may have tokens out of
// order.
//
// Waiters queue at one server. If that server does not reply for about 300 ms, they move to the next one and may
// change places, and a reader of another process may pass a waiting writer. A reader with a deadline waits for half
// of its time at most, but at least 100 ms.
package redis
