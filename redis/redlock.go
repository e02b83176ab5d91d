package redis

import (
	"context"
	"fmt"
	"runtime"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/redis/internal/redlock"
)

// A RedLock makes locks, reader-writer locks and semaphores that live on several
// independent Redis servers, and that work while a minority of them is down. It
// implements core.Provider, core.Inspector, core.Breaker and core.Checker.
//
// # Why a hold excludes all others
//
// A hold has the votes of more than half of all servers, counting those that are down. Any
// two majorities have a server in common, and a server gives its vote to one holder at a
// time, so there is one holder. The same goes for an RWLock: while a server votes for a
// writer it votes for nobody else, so a writer's majority and a reader's majority have a
// server in common that would have refused one of them. A Semaphore cannot count permits on
// each server: with three servers of two permits each, three holders could have two votes
// each. Instead its permits are numbered, and each of them is a mutex decided by majority, so
// there are no more holders than permits. While processes use different limits, the number of
// permits is the largest limit. A server also refuses an acquire whose limit is already used
// up by the votes that the server has given. So a process with a smaller limit can exceed
// that limit, though never the largest, only while some servers lack votes that other
// servers have given.
//
// A vote expires with its lease. The lease of a hold is counted from before its first
// request was sent, less 1 % for clock drift. The hold ends when its remaining votes are no
// longer a majority, and only a majority can renew it. Delays, in the network or in this
// process, therefore make a hold end early, never late. Every attempt has its own
// identifier, and a message that releases a vote names its attempt, so a late message cannot
// release the vote of another attempt.
//
// A server that restarts without its data, or with older data, would vote a second time
// while its first vote still counts. Each server therefore keeps a guard: a key without an
// expiry that holds the server's run ID, as INFO reports it. A server without a guard, or
// with the guard of another run, gives no vote for one lease duration; by then every vote
// that it may have lost has expired. It still renews the votes that it has. So it does not
// matter whether and how the servers persist their data. But the user needs the permission
// for INFO, which [ACL] grants: without that permission, a process trusts any guard that it
// finds, and a server that loads an old snapshot can break exclusion. Processes that share
// locks must use the same Lease, because a restarted server waits for the Lease of the first
// process that contacts it.
//
// The processes must also use the same servers: a majority of a, b and c need not have a
// server in common with a majority of a, b and d. To replace a server, stop it permanently,
// and then start the new one, empty, under the same name: it votes after one lease duration,
// like a server that has lost its data. To change the number of servers, stop all programs
// first.
//
// The project's tests search all states of a small model of these rules. The search
// finds no violation, and it finds one as soon as any rule is left out.
//
// # Limitations
//
// Martin Kleppmann has criticized the algorithm ("How to do distributed locking",
// 2016). He is right that no lock with a lease protects a resource by itself: a
// holder that is paused between checking its handle and writing may write when the lock
// already has another holder. A handle is correct at the moment when it is checked, but it
// cannot be checked at the moment when the write arrives. Where that matters, let the
// resource compare fencing tokens, and refuse a token that is smaller than one it has seen.
//
// He also objects that RedLock has no such tokens. This one does. A token is stored
// on a majority of the servers before the hold begins. Each attempt gets a greater
// token than its majority had stored, and any later majority has a server that stored
// it. This depends on no clock, with two exceptions: a token counter that was unused for
// TokenRetention, or that was lost with the data of its server, restarts from the current
// time. In both cases tokens keep growing as
// long as the servers' clocks agree to within a quarter of the lease. The same holds for a
// counter that was evicted, unless it had been used within the last lease.
//
// The permits of a Semaphore are separate mutexes, and a server that has voted for one
// permit, and generated its token, may not yet have voted for another. So if several
// permits are acquired at the same time, one that was granted later, after another
// holder's release, may have the smaller token. But every token is greater than all
// tokens that had been returned before its acquire was called, and than all earlier
// tokens of the same permit.
//
// His last objection remains valid: a lease is measured by clocks. The clocks may differ by
// any amount; a hold relies only on their rates agreeing to within 1 %. But a server whose
// clock is set forward ends its votes early, and so does a server whose keys are deleted by
// hand. A hold that all servers had renewed survives this on a minority of them. If a hold
// had only a bare majority, because the other servers were down, the lock may get a new
// holder before the old holder knows. The old holder learns of the loss at its next renewal,
// at most a third of a lease later; until then only fencing tokens distinguish the two.
//
// # Values
//
// The value of a lock (see core.Value) is what a majority has accepted, so a minority can
// neither lose the value nor bring an old one back. A write takes two round trips. A read
// takes one if the servers agree. Otherwise the reader gives a write that is in flight
// 100 ms to finish, and then repairs the servers in two more round trips. So a server that
// was restarted without its data gets the value back with the next read or write.
//
// # Order and costs
//
// An uncontended acquire costs one round trip, to all servers in parallel, and its release
// costs another. Waiters queue on one server, the first by sorted address that is up. That server notifies the
// next waiter when its turn has come, and the waiter then collects the other votes. If
// processes disagree about which server has the queue, they lose time and order, but nothing
// else. They lose order only between processes: within one process, a lock that any waiter
// wins goes to the waiter that came first. A server that does not reply in time is skipped
// until a probe reaches it again, so no acquire waits for that server, unless there is no
// majority without it: then its waiters keep their places in the queue. Each renewal also
// requests the votes that a hold lacks. A waiter that has such a vote yields it to the hold
// within an eighth of a lease, and keeps its place.
//
// A server has 100 ms to reply, or more if it is far away or has not replied yet, up to a quarter of the lease. After that
// a call goes on with the other servers, and can pass waiters. An Acquire gives the server with the queue
// 300 ms, unless its deadline is within 600 ms or the lease is under 1.2 s. A pause of the process uses
// up at most half of these times. A reader gives the server with the queue half of its remaining time,
// from 100 to 300 ms. A server that was late once can delay the next request too, before it is skipped.
// A waiter needs up to about a second to leave a silent server, so a shorter deadline can end although the lock is free.
//
// A failed TryAcquire takes as long as a successful one: it waits for the replies of a majority, so
// that its requests do not block the next caller. An Acquire that follows a wait for the same lock
// asks the server with the queue first, which costs one more round trip if the lock is free by
// then.
//
// A process that uses one lock at a time has one connection to each server, and one more if a reply
// is late or a renewal overlaps with a request. Concurrent callers add up to seven for each server.
// Waiting adds one subscription, and a hold that lasts longer than 200 ms adds one on every server.
type RedLock struct {
	engine *driver.Engine
	votes  *redlock.RedLock
	ref    *driver.Ref

	secretAddrs *[]string // of clients, which errors and warnings must not show; a pointer keeps RedLock comparable
}

var (
	_ core.Provider    = (*RedLock)(nil)
	_ core.Inspector   = (*RedLock)(nil)
	_ core.Breaker     = (*RedLock)(nil)
	_ core.HoldBreaker = (*RedLock)(nil)
	_ core.Checker     = (*RedLock)(nil)
)

// NewRedLock returns a provider over one *redis.Client for each server. Use an odd
// number of servers: four survive no more failures than three. The clients remain the
// caller's: Close does not close them, and they must stay open until Close has
// returned. NewRedLock does no I/O. Errors match core.ErrInvalid. Setting
// Options.ReplicaAcks is such an error, because replicas do not count in RedLock. The clients are
// used as [New] describes.
//
// Servers that are used for the first time look like servers that have lost their data, and
// give no vote for one lease duration. [RedLock.Bootstrap] avoids this wait.
func NewRedLock(clients []goredis.UniversalClient, opts *Options) (*RedLock, error) {
	l, err := newRedLock(clients, opts)
	return l, driver.OpError("open", "", err)
}

// OpenRedLock is [NewRedLock] with clients of its own, which Close closes. Each
// server is given as host:port, or as a URL that [Open] accepts for one server. The
// URL may have only the parameters of the connection: db, protocol, pool, those for TLS, and those of go-redis.
//
// OpenRedLock does no I/O with the servers, because some may be down; the first
// acquire, or [RedLock.Check], shows whether they can be reached. Errors match
// core.ErrInvalid, and never contain a password.
func OpenRedLock(servers []string, opts *Options) (*RedLock, error) {
	clients := make([]goredis.UniversalClient, 0, len(servers))
	closeClients := func() {
		for _, c := range clients {
			_ = c.Close()
		}
	}
	for i, server := range servers {
		t, err := parseServer(server)
		if err != nil {
			closeClients()
			return nil, &core.Error{Op: "open", Err: fmt.Errorf("server %d of %d: %w", i+1, len(servers), err)}
		}
		clients = append(clients, t.redLockClient())
	}
	l, err := newRedLock(clients, opts)
	if err != nil {
		closeClients()
		return nil, &core.Error{Op: "open", Err: err}
	}
	l.votes.OwnClients()
	return l, nil
}

// newRedLock checks the options, and returns a provider with one server for each client.
func newRedLock(clients []goredis.UniversalClient, opts *Options) (*RedLock, error) {
	o, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}
	if len(clients) == 0 {
		return nil, errclass.Invalid("RedLock needs at least one server")
	}
	if err := o.checkForRedLock(); err != nil {
		return nil, err
	}

	unwrapped := make([]goredis.UniversalClient, len(clients))
	for i, client := range clients {
		unwrapped[i] = unwrapClient(client)
	}
	secretAddrs := addrsWithPasswords(unwrapped)
	config := o.config()
	config.Latency = opts.newLatency(o.Lease) // opts, unlike o, shows whether the user has set a timeout.
	config.Explain = explainForRedLock(secretAddrs)
	votes, err := redlock.New(unwrapped, config)
	if err != nil {
		return nil, hide(err, secretAddrs...)
	}
	engine, err := driver.New(o.engineConfig("redlock", votes, config.Latency))
	if err != nil {
		return nil, err
	}
	votes.Start(engine)

	// The engine closes a provider whose Ref has been garbage collected, so the function for that must not reach
	// the Ref.
	l := &RedLock{engine: engine, votes: votes, secretAddrs: &secretAddrs}
	withoutRef := *l
	l.ref = engine.NewRef(l, withoutRef.Close)
	return l, nil
}

// checkForRedLock refuses the options that make no sense for independent servers.
func (o *Options) checkForRedLock() error {
	switch {
	case o.ReplicaAcks > 0:
		return errclass.Invalid("%v does not go with RedLock: its servers have no replicas that count", core.Option("ReplicaAcks"))
	case o.Failover != 0:
		return errclass.Invalid("%v does not go with RedLock, which keeps one holder without it: its servers have no replicas", core.Option("Failover"))
	case o.Quarantine:
		return errclass.Invalid("Quarantine does not go with RedLock: a server that has restarted gives no vote for a lease anyway")
	}
	return nil
}

// addrsWithPasswords returns those addresses of the clients that may contain a password.
func addrsWithPasswords(clients []goredis.UniversalClient) (addrs []string) {
	for _, client := range clients {
		single, _ := client.(*goredis.Client)
		if single != nil && mayHavePassword(single.Options().Addr) {
			addrs = append(addrs, single.Options().Addr)
		}
	}
	return addrs
}

// NewLock implements core.LockProvider.
func (l *RedLock) NewLock(name string) core.Lock {
	return l.ref.NewLock(name, l.votes.Claimer(core.KindLock, name, 'w', 1))
}

// NewRWLock implements core.RWLockProvider.
func (l *RedLock) NewRWLock(name string) core.RWLock {
	return l.ref.NewRWLock(name, l.votes.Claimer(core.KindRWLock, name, 'r', 0), l.votes.Claimer(core.KindRWLock, name, 'w', 0))
}

// NewSemaphore implements core.SemaphoreProvider.
func (l *RedLock) NewSemaphore(name string, limit int) core.Semaphore {
	return l.ref.NewSemaphore(name, limit, l.votes.Claimer(core.KindSemaphore, name, 'r', limit))
}

// Close implements io.Closer. It closes the clients if [OpenRedLock] made them. If
// clients have no timeouts, it may leave goroutines behind, as [Provider.Close]
// does.
func (l *RedLock) Close() error {
	err := l.engine.Close()
	l.votes.Close()
	return err
}

// Bootstrap lets all servers vote immediately. Without it, a server that is new or was
// restarted gives no vote for one lease duration.
//
// Call it only while nobody holds or acquires anything in this namespace: when the
// servers are used for the first time, or while all programs are stopped. Servers
// that cannot be reached are skipped and stay in quarantine; the error names them,
// and matches core.ErrUnavailable. Calling Bootstrap again does no harm, and changes
// nothing for servers that already vote.
func (l *RedLock) Bootstrap(ctx context.Context) error {
	defer runtime.KeepAlive(l)
	return driver.OpError("bootstrap", "", hide(l.votes.Bootstrap(ctx), *l.secretAddrs...))
}

// Inspect implements core.Inspector. It reports the holders that have a majority of
// the votes, and the waiters of all servers.
func (l *RedLock) Inspect(ctx context.Context, name string) ([]core.Status, error) {
	defer runtime.KeepAlive(l)
	all, err := l.votes.Inspector().Inspect(ctx, name)
	return all, driver.OpError("inspect", name, err)
}

// List implements core.Inspector. It scans all keys of every server.
func (l *RedLock) List(ctx context.Context, prefix string) ([]core.Status, error) {
	defer runtime.KeepAlive(l)
	all, err := l.votes.Inspector().List(ctx, prefix)
	return all, driver.OpError("list", prefix, err)
}

// Sweep is [Provider.Sweep] on every server. If one fails, Sweep returns its error after it has swept the others.
func (l *RedLock) Sweep(ctx context.Context) (removed int, err error) {
	defer runtime.KeepAlive(l)
	err = l.engine.Usable(ctx)
	if err == nil {
		removed, err = l.votes.Inspector().Sweep(ctx)
	}
	return removed, driver.OpError("sweep", "", hide(err, *l.secretAddrs...))
}

// Break implements core.Breaker. It ends the holds that exist when it begins, on every
// server that is up, and returns how many of them had the votes of a majority there.
//
// While a server does not reply, any vote may belong to a hold whose other votes are on that
// server, so Break ends all votes, including those of an acquire that is about to succeed.
// If all servers reply, the votes of a minority do not count as a hold; they are released
// later, or expire.
func (l *RedLock) Break(ctx context.Context, kind core.Kind, name string) (int, error) {
	defer runtime.KeepAlive(l)
	ended, err := l.votes.Inspector().Break(ctx, kind, name)
	return ended, driver.OpError("break", name, err)
}

// BreakHolds implements core.HoldBreaker. Like Break, it ends the votes on every server that
// is up.
func (l *RedLock) BreakHolds(ctx context.Context, kind core.Kind, name string, shown ...core.Holder) (int, error) {
	defer runtime.KeepAlive(l)
	ended, err := l.votes.Inspector().BreakHolds(ctx, kind, name, shown)
	return ended, driver.OpError("break", name, err)
}

// Check implements core.Checker. It reads the version and the eviction policy of every
// server, as [Provider.Check] does, and checks what is specific to RedLock: whether a
// majority of the servers is up, whether each of them votes, whether a restart that loses
// votes would be detected, and how far apart the servers' clocks are. It also acquires and
// releases a lock. A warning about one server begins with its address. The report's facts
// are the "version" of the first server that reports one, the "mode", which is "redlock",
// how many "servers" are up, whether their "clocks" agree, and whether "jobs" and values survive
// a restart of all servers.
//
// Without the permission for INFO, a restart is not detected, and a warning says what that
// means for the server.
func (l *RedLock) Check(ctx context.Context) (*core.Report, error) {
	defer runtime.KeepAlive(l)
	r, err := redlock.Check(ctx, l.votes)
	if r != nil {
		for i, warning := range r.Warnings {
			r.Warnings[i] = hideText(warning, *l.secretAddrs)
		}
	}
	return r, driver.OpError("check", "", err)
}
