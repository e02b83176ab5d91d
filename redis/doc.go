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
// or after a third of the time until the caller's deadline.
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
// when the other keys are already gone, and its value, if it has one, 400 days after it was written.
//
// With Options.RawNames the key of a Lock is its name, as in redsync and redislock.
//
// List then shows a Lock only if a process of this package holds it, waits for it, or has acquired it within
// Options.TokenRetention. Without RawNames, "%", "{" and "}" in a name are escaped, and a long name
// is hashed.
//
// # Eviction
//
// On a server with a maxmemory limit and a volatile maxmemory-policy, holds have a copy
// without a TTL, and values have no TTL. These are keys that such a server never evicts. With an allkeys policy, the server grants
// only while it has evicted nothing for a lease; see Options.AllowEviction. A replica that accepts
// writes grants nothing. A provider reads these settings with INFO, before its first script and
// then about once a minute. If INFO is denied or omits the policy, it assumes a master with a
// volatile policy, and [Provider.Check] warns of that.
//
// With a volatile policy, a holder that dies leaves its copy until the name is used again, or until
// a busy provider finds it; each scans 10,000 keys of each server once a minute. The copies of
// core.HoldFor and core.Export are listed in namespace:sweep:{exports}, and removed when their time has
// ended, by their provider or by a later one. That needs no SCAN. A queue may be
// evicted: its waiters queue again within 5 s, and others may overtake them until then. A value
// that was written before the policy was set keeps its TTL until it is next read or written.
//
// With an allkeys policy, each acquire costs the server an INFO stats. The wait is the provider's
// lease, or the lock's if longer. It counts from when any process first saw the server's count of
// evicted keys, which may be long after the eviction. The observer gets core.EventDegraded, and
// later core.EventRecovered.
//
// # Permissions
//
// [ACL] returns the rules for a user that can do all of this and nothing else. Without the
// permissions for channels, waiters poll, and the observer gets an event. Scripts that may not call
// TIME read the clock by PEXPIRETIME, to the millisecond.
//
// # Logs
//
// A [core.Observer] receives the provider's events; its comment says what is logged without
// one. The driver, go-redis, logs to standard error when a connection fails. Its logger
// is global, so this package leaves it alone; a program can change it with the driver's
// SetLogger, or with Disable in the driver's logging package.
package redis
