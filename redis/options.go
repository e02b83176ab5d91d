package redis

import (
	"cmp"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/server"
)

// Options change how a provider works. The zero value, and nil, mean the
// defaults. Every process that uses the same locks must use the same Namespace,
// HashTag and RawNames and, with RedLock or Quarantine, the same Lease; the other options may
// differ from process to process.
type Options struct {
	// Namespace separates applications that share a server: it is the prefix of every key and
	// channel. Default: "distlock". It must be printable ASCII without spaces, quotes,
	// backslashes, braces and the wildcards of Redis patterns.
	Namespace string

	// Lease is how long the server keeps a hold after the holder's process has died. Holds are
	// renewed every Lease/3. Default: 15 s, at least 100 ms.
	Lease time.Duration

	// MaxHold limits how long a hold is renewed; see [core.Terms]. Default: 0, no limit.
	MaxHold time.Duration

	// Claim is how long the server reserves a lock that it has granted to a waiter. The waiter's
	// first renewal must arrive within this time. If less than two thirds of it are left, or the
	// holds ahead have lasted for more than half a second each, Acquire
	// tries that renewal before it returns. Default: 3 s, or Lease if that is shorter.
	Claim time.Duration

	// WaitLease is how long the server keeps a process's waiters in their queues after the last
	// request from that process. A process with waiters sends one request per lock every
	// WaitLease/3. Default: 15 s, at least 100 ms.
	WaitLease time.Duration

	// TokenRetention is how long the server remembers the last fencing token of a name, which takes
	// 140 to 250 bytes. The time begins when the token is generated. A token never expires while
	// its hold lasts, but a full server may evict it. Once it is gone, tokens grow only as the server's
	// clock does: they can go back if that clock is set back by more than TokenRetention.
	//
	// Default: 15 minutes, with leases of up to 24 h or Lease. Under the policy volatile-ttl, which would evict
	// such short-lived keys first, the default is 24 h. RedLock assumes that policy of a server that does not
	// report one. If TokenRetention is set, it is also the longest lease, and the longest time of core.HoldFor.
	TokenRetention time.Duration

	// Failover keeps one holder across a failover or a restart of the server: each ends all holds, and pauses
	// grants for this long, as the first use does. Set it in all processes to 11 s plus the time in which a change
	// of the address reaches all of them; usually 20 s. A provider that holds or waits then opens a connection every
	// 3 s, and loses its holds after 10 s without one. [github.com/distlock/distlock-go/core/driver.Failover] has the conditions.
	// It needs [Open], and one address or at least three sentinels. Default: 0, off.
	Failover time.Duration

	// NoFollow turns off the check by which a provider leaves a former primary that still serves its connections.
	// The check opens a connection every 20 to 25 s while the provider holds or waits. It needs [Open], and INFO.
	NoFollow bool

	// ReplicaAcks makes an acquire wait until that many replicas have
	// acknowledged the lock. If too few do, the acquire fails with an error that matches
	// core.ErrUnavailable. A failover is then less likely to lose a lock, but still can; prefer Failover.
	// On a cluster, a value that counts all replicas of a master also stops the grants of a master that was replaced.
	// Default: 0, off.
	ReplicaAcks int

	// ReplicaTimeout is how long an acquire waits for these replicas. It must be shorter
	// than Timeout. Default: 500 ms, or half of Timeout if that is shorter.
	ReplicaTimeout time.Duration

	// Quarantine makes a server grant no locks until it has been up for one lease duration. A
	// server that restarts after a crash may have lost its latest holds; by the end of the
	// quarantine they have expired. So a crash cannot give a lock two holders, provided that
	// every process that uses the lock sets Quarantine and the same Lease. For a lock to which
	// core.WithTerms gives a longer lease, the quarantine lasts that long.
	// Quarantine does not cover a failover, because the new master has been up for a
	// long time; prefer Failover. It costs a few microseconds of server time per acquire. A [RedLock] has its own
	// quarantine and refuses this option. Default: false.
	Quarantine bool

	// AllowEviction lets a server with an allkeys maxmemory-policy grant locks while it evicts,
	// although it may have evicted a lock that is held. Without it, acquires wait there, or fail
	// with the reason [Evicting], until the server has evicted nothing for a lease. Set it only
	// if two holders do no harm. The volatile policies are safe either way. Default: false.
	AllowEviction bool

	// RawNames makes the name of a Lock its key, as in redsync and redislock, so that all three
	// exclude each other. HashTag does not apply to such a lock. Its other keys, and reader-writer
	// locks and semaphores, stay in the namespace. Default: false.
	RawNames bool

	// Timeout bounds one call to the server. After the timeout the client gives up, and the
	// server grants no lock to a request that it starts to execute that late. A renewal instead waits
	// for as long as its lease lasts. Default: 5 s. Unless Timeout or ReleaseTimeout is set, both grow
	// while replies are slow, up to half of the longest lease in use.
	Timeout time.Duration

	// HashTag returns the hash tag of a lock's keys, and so chooses their hash slot in a
	// cluster. If it is nil or returns "", the tag is the name. If a lock has the tag
	// of the data that it guards, a script of the application can compare the lock's
	// token and write the data in one step. HashTag must be a pure function.
	HashTag func(name string) string

	// Owner identifies this process to others; see [core.Owner]. Default: [core.ThisProcess].
	Owner core.Owner

	// Observer receives the events of the provider. Default: none.
	Observer core.Observer

	// ReleaseTimeout bounds one release. Default: 5 s. If so many requests hang that the
	// provider stops sending new ones, a release that waits behind them may take twice Timeout.
	// If it is set, it does not grow while replies are slow. If it is below Timeout, each call needs a context with a
	// timeout, which is slower.
	ReleaseTimeout time.Duration
}

// withDefaults returns the options to work with, or an error that matches
// core.ErrInvalid. TokenRetention stays 0, because its default also allows longer leases; see config.
func (o *Options) withDefaults() (Options, error) {
	r := *cmp.Or(o, new(Options))
	r.Namespace = cmp.Or(r.Namespace, "distlock")
	if err := r.common().Complete(); err != nil {
		return r, err
	}
	r.Claim = cmp.Or(r.Claim, min(3*time.Second, r.Lease))
	r.WaitLease = cmp.Or(r.WaitLease, 15*time.Second)
	r.Timeout = cmp.Or(r.Timeout, 5*time.Second)
	r.ReplicaTimeout = cmp.Or(r.ReplicaTimeout, max(min(500*time.Millisecond, r.Timeout/2), time.Millisecond))
	r.ReleaseTimeout = cmp.Or(r.ReleaseTimeout, 5*time.Second)
	r.Owner = cmp.Or(r.Owner, core.ThisProcess())
	return r, r.check()
}

func (o *Options) common() option.Set {
	return option.Of(o).With(option.Lease(&o.Lease).WithLimits(driver.MinLease, server.MaxDuration))
}

// check returns an error for the first option that is out of range. The defaults must have been filled in.
func (o *Options) check() error {
	switch {
	case strings.IndexFunc(o.Namespace, badInNamespace) >= 0:
		return errclass.Invalid("the namespace %q may not have spaces, quotes, backslashes, braces, wildcards or anything that is not printable ASCII", o.Namespace)
	case o.Claim < driver.MinLease || o.Claim > o.Lease:
		return errclass.Invalid("the claim is %v; it must be at least %v and at most the lease, %v", o.Claim, driver.MinLease, o.Lease)
	case o.WaitLease < driver.MinLease:
		return errclass.Invalid("the wait lease is %v; it must be at least %v", o.WaitLease, driver.MinLease)
	case o.TokenRetention != 0 && o.TokenRetention < o.Lease:
		return errclass.Invalid("the token retention is %v; it must not be shorter than the lease, %v", o.TokenRetention, o.Lease)
	case max(o.WaitLease, o.TokenRetention) > server.MaxDuration:
		return errclass.Invalid("no duration may be longer than %v", server.MaxDuration)
	case o.ReplicaAcks < 0:
		return errclass.Invalid("the number of replicas to wait for is %d; it must not be negative", o.ReplicaAcks)
	case o.ReplicaAcks > 0 && o.ReplicaTimeout >= o.Timeout:
		return errclass.Invalid("the time for the replicas, %v, must be shorter than that of the whole call, %v", o.ReplicaTimeout, o.Timeout)
	case o.ReplicaTimeout < time.Millisecond || o.Timeout < 10*time.Millisecond || o.ReleaseTimeout < 0:
		return errclass.Invalid("a timeout is too short: replicas %v (at least 1ms), call %v (at least 10ms), release %v", o.ReplicaTimeout, o.Timeout, o.ReleaseTimeout)
	}
	return nil
}

// newLatency returns what lets the timeouts follow slow replies, or nil if the user has set one. o, which may be nil,
// has no defaults yet.
func (o *Options) newLatency(lease time.Duration) *driver.Latency {
	if o != nil && cmp.Or(o.Timeout, o.ReleaseTimeout) != 0 {
		return nil
	}
	latency := new(driver.Latency)
	latency.AllowLease(lease)
	return latency
}

// config converts the options to the configuration of the internal packages.
func (o *Options) config() server.Config {
	return server.Config{
		Namespace: o.Namespace, HashTag: o.HashTag, RawNames: o.RawNames,
		Lease: o.Lease, Claim: o.Claim, WaitLease: o.WaitLease,
		TokenRetention: cmp.Or(o.TokenRetention, 15*time.Minute),
		MaxLease:       cmp.Or(o.TokenRetention, max(24*time.Hour, o.Lease)),
		ReplicaAcks:    o.ReplicaAcks, ReplicaTimeout: o.ReplicaTimeout, Quarantine: o.Quarantine, AllowEviction: o.AllowEviction,
		Timeout: o.Timeout, ReleaseTimeout: o.ReleaseTimeout, Owner: o.Owner,
		ProviderID: script.NewProviderID(), Explain: explain,
	}
}

// engineConfig returns what the engines of a Provider and of a RedLock have in common.
func (o *Options) engineConfig(backend string, renewer driver.Renewer, latency *driver.Latency) driver.Config {
	return option.Merge(driver.Config{Backend: backend, Renewer: renewer, ServerQueue: true, Latency: latency}, o)
}

func badInNamespace(r rune) bool {
	return r <= ' ' || r > '~' || strings.ContainsRune(`"'\{}*?[]%`, r)
}
