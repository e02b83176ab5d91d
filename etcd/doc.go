// Package etcd provides distributed locks, reader-writer locks and semaphores on etcd 3.4.23 and later.
//
//	p, err := etcd.Open(ctx, "etcd://10.0.0.1,10.0.0.2,10.0.0.3", nil)
//	p, err := etcd.New(client, nil) // over the application's own *clientv3.Client
//
// Everything that decides who holds a lock is committed by a majority of the members. So a lock is
// never granted twice and fencing tokens never go back, also across a failover, as long as the cluster
// keeps its data. The manual has the exceptions, the URLs and the setup of the server:
// https://github.com/distlock/distlock-go/blob/main/docs/backends/etcd.md
//
// # What a hold rests on
//
// Each attempt writes one key, attached to an etcd lease that the provider renews. The keys of an
// object are its queue, in the order in which etcd created them. If the process dies, is paused or
// loses the network, the lease expires and etcd deletes the keys. The provider counts the lease from
// before it sent the last successful renewal, so the handle reports the loss before anybody else can
// hold. A hold survives an outage that ends before that, and an election of about half a lease. A hold
// whose lease was revoked is reported as lost at once, and one whose key was deleted at the next renewal,
// within a third of the lease.
//
// In every version of etcd, a leader that was paused may revoke the leases that it knew when it resumes.
// So after each election the provider moves its keys to a new lease, before it counts a renewal.
//
// # Which cluster is used
//
// A member that has lost its disk can come back as a cluster of its own, which would grant every lock again. A
// provider therefore uses only the cluster that more than half of its endpoints belong to, and distlock doctor
// names any other endpoint. If that cluster's revisions go back or its ID changes, as after a restore, all holds
// are lost and all waits start again.
//
// Without such a majority, a running process keeps its cluster: after a restore, it works again once most of its
// endpoints are up. A new process without a majority refuses to work if the endpoints disagree, or if a cluster of
// one replies and the others are silent.
//
// The wrong cluster can still go unnoticed in these cases:
//
//   - The process has only one endpoint, such as a load balancer.
//   - The process is new, and the other endpoints refuse connections.
//   - The cluster has grown from one member, and that member comes back alone with its original flags, and so with
//     the cluster's ID. A process detects that member by its smaller revision, and may miss it once the revision
//     has caught up.
//
// # Keys and requests
//
// A process has one etcd lease for each lease duration in use. Each attempt is a key
// NAMESPACE/KIND/NAME/ID on that lease. A process reuses its IDs, because etcd visits every deleted
// key of a lock until the next compaction. Without raw names, each lease also has the empty key
// NAMESPACE/lease/ID, which its process watches to learn of a revocation; with raw names it learns
// of one at its next renewal. A value is the key NAMESPACE/value/NAME/, which never expires.
//
// An acquire and a release are one request each, and concurrent requests of one process share a
// transaction. A renewal is three requests in two round trips
// for all holds of a process, and writes nothing. A
// provider from a URL with several members opens one more connection, to the leader, for its
// writes. A client passed to [New] asks the members in turn, which is slower. If a firewall drops all of its
// connections silently, such a client reconnects only by its own DialKeepAliveTime, which can be too late for a hold.
//
// # Tokens and waiting
//
// A fencing token is a revision of etcd. Waiters of all processes are served in order of arrival.
// They learn of a release by a watch, so a hand-over costs only the request of the release.
//
// While the limit of a semaphore is being raised, processes with the new limit queue behind waiters
// that still have the old one. The additional permits are used once those waiters have been served.
//
// # Sharing locks with concurrency.Mutex
//
// With [Options].RawNames, a Lock excludes a concurrency.Mutex and "etcdctl lock" of the same name.
//
// # Rare cases
//
// A cancelled acquire whose request arrives late can block the lock for up to 0.4 leases.
//
// An exported hold that nobody imports ends after one to two leases.
package etcd
