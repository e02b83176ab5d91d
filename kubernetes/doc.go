// Package kubernetes keeps locks in Lease objects of a Kubernetes cluster. A program in a pod needs no
// other server, only a Role for leases in one namespace:
//
//	locks, err := kubernetes.Open(ctx, "kubernetes:", nil)
//
// A program that already has a *rest.Config passes it to [New]. Package record has the protocol.
//
// # What a hold depends on
//
// Each lock, reader-writer lock or semaphore is one Lease. Its annotations have the holders, the queue and
// the value, and its spec shows the first holder. Every change is a write that the API server applies only
// if the resourceVersion is unchanged. etcd keeps what the API server has confirmed, so holds and fencing
// tokens survive restarts and failovers of both. A hold is lost if the API server is unreachable for most
// of its lease, and the handle reports that before anybody else can acquire.
//
// A waiter watches the Lease. The release writes the next grant, so the waiter needs no further request.
//
// An acquire and its release take two requests, and one more read after the process has been idle
// for a lease or another process has used the lock. Before a process creates its first Lease, it
// checks the Role by a dry run. A waiting process has one watch for each object, and sends two to
// four requests in each lease.
//
// # Clocks
//
// A waiter takes the lock of a dead holder once it has seen no renewal for a whole lease, on its own
// monotonic clock. That depends on no machine's time of day. Short-lived processes add up the times for
// which they have watched, in an annotation.
//
// A process that tries only once, like a CronJob, cannot watch for that long. It relies on the Date header
// of the API server's replies, and takes the lock when the lease has been over for [Options].ClockSkew:
// by default about 47 s after the last renewal. Exclusion then requires that the clocks of the API servers,
// and of proxies that write that header, differ by no more than ClockSkew and jump by no more than that.
// A wait whose deadline comes before the end of the lease does the same.
//
// # client-go
//
// A lock whose name is a valid object name, of up to 207 bytes, uses the Lease of that name. It then
// excludes a leader election of client-go on the same Lease, and the other way round, so a program can
// move over one replica at a time. client-go does not queue and has no fencing tokens. Only waiters take over
// from a dead client-go leader, once they have together watched it for its lease duration.
//
// Inspect shows a client-go leader by its identity, and Break ends its hold. List shows it only if
// this package has written that Lease before.
//
// All other objects get a Lease whose name ends in ".distlock".
//
// # Connections
//
// The provider has its own connection, with the credentials, proxy, dialer and transport wrappers of the
// rest.Config. QPS, Burst, RateLimiter and Timeout do not apply, so a renewal never waits behind the
// program's other requests. The provider does wait when the server sends Retry-After, and
// keeps its connection unless the server goes on rejecting everything.
//
// After a request has failed, or has taken an eighth of the lease, later requests and all watches use a new
// connection, which a balancer can give to a healthier API server. With a Transport in the rest.Config, the
// connections are the program's, and the provider cannot do that.
//
// The provider runs a login plugin itself, one at a time. A call that waits for the plugin ends with its context.
//
// The plugin's credentials are kept until they expire or are rejected. Close kills a plugin that
// still runs. A plugin that cannot prompt on a terminal is also killed after 5 minutes, or after
// the lease if that is longer.
//
// # Errors
//
// The error of a denied request matches fs.ErrPermission. If the same verb was allowed before,
// waits retry for 30 s first, because an API server that is starting denies everything for a
// moment. A login plugin that fails counts as a denied request. An untrusted certificate and a
// plugin that is not installed end a wait at once. In a namespace that is missing or being deleted,
// no Lease can be created, and the error matches errors.ErrUnsupported.
//
// With a Role that names its Leases in resourceNames, Inspect leaves out a semaphore or
// reader-writer lock of the same name that the Role does not allow.
package kubernetes
