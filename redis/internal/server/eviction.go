package server

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// On a server that may evict, every script is guarded: see guarded.lua. That is enough for the
// volatile policies. An allkeys policy may evict any key, so such a server grants only if it has
// evicted nothing for a lease: a hold that was evicted before then has ended, because a renewal
// restores nothing without its guard.
//
// A server that does not report its policy is guarded too. It holds back no grants, because most such
// servers have a volatile policy, and their locks would stop whenever the cache is full. Check warns.
//
// The provider reads the count of evicted keys with the settings. Once a lock's lease has passed
// since the server first had that count, it passes the count to the lock's scripts, which grant only if that is still the
// server's. So a reading that is late or lost only delays grants. But the count is that of one
// run of one server: a restart, a failover or a hash slot migration within a lease of an eviction is not
// covered, nor is a reset of the count or a change of the policy.

// evictionsMaxAge is how old the count may be when a script has found another one.
const evictionsMaxAge = 250 * time.Millisecond

// evictions is what is known of the evictions of a server with an allkeys policy.
type evictions struct {
	policy string    // "": the server need not hold back grants
	count  string    // evicted_keys; "" without a policy
	since  time.Time // not before the count last changed; zero: nothing was ever evicted
}

// evictionPolicy returns the policy in a reply to INFO, or "" if the reply has none.
func evictionPolicy(info string) string { return InfoField(info, "maxmemory_policy") }

// mayEvict reports whether a server may evict when it is full: it has reported neither noeviction,
// nor another policy together with the lack of a limit.
func mayEvict(info string) bool {
	policy := evictionPolicy(info)
	unlimited := policy != "" && InfoField(info, "maxmemory") == "0"
	return policy != "noeviction" && !unlimited && !isMiniredis(info)
}

// isMiniredis recognizes the test server by its reply to INFO, whose first line lacks the "\r" of a real server.
// It never evicts, and tests expect its FastForward and Del to end a hold, which a guard would prevent.
func isMiniredis(info string) bool {
	return strings.HasPrefix(info, "# Clients\nconnected_clients:") && !strings.Contains(info, "version")
}

// evictsAnyKey reports whether a policy is known to evict keys without a TTL too.
func evictsAnyKey(policy string) bool {
	return policy != "" && policy != "noeviction" && !strings.HasPrefix(policy, "volatile-")
}

// watchEvictions works out from a reply to INFO since when the server has evicted no key. last is the previous
// result. The result is zero if the server need not hold back grants after an eviction.
func (p *Provider) watchEvictions(last evictions, info string) evictions {
	policy := evictionPolicy(info)
	if !mayEvict(info) || !evictsAnyKey(policy) || p.opts.AllowEviction {
		return evictions{}
	}
	count := cmp.Or(InfoField(info, "evicted_keys"), script.NoCount)
	if count == last.count {
		return evictions{policy: policy, count: count, since: last.since}
	}

	// The count is new to this provider, but other processes may have seen it for a while.
	age, err := p.evictionCountAge(InfoField(info, "run_id"), count)
	current := evictions{policy: policy, count: count, since: time.Now()}
	firstCount := last.count == "" || last.count == script.NoCount
	switch {
	case err != nil:
		current.count = script.NoCount // The next reading asks again.
	case age >= 0: // Some process first saw this count that long ago.
		current.since = current.since.Add(-age)
	case firstCount: // The server says that it has never evicted, and no earlier count contradicts that.
		current.since = time.Time{}
	}
	return current
}

// evictionCountAge records a server's count of evicted keys for all processes, and returns how long ago the first
// of them recorded that count. The age is negative if the server has never evicted.
func (p *Provider) evictionCountAge(runID, count string) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(p.engine.Context(), p.opts.Timeout)
	defer cancel()
	key := p.opts.Namespace + ":evictions:" + runID
	call := p.Servers.Script(p.Constants.Unguarded("evictions"), []string{key}, count)
	if err := p.Servers.Call(ctx, call); err != nil {
		return 0, err
	}
	return time.Duration(call.Int()) * time.Millisecond, nil
}

// inGrace reports whether a hold with that lease may still last, although the server has evicted
// it before it had its count. The clocks of holders may be 1 % slower.
func (e evictions) inGrace(lease time.Duration) bool {
	return e.policy != "" && time.Since(e.since) < lease+lease/100
}

// gracePeriod returns for how long after an eviction a call grants nothing: the lease of its
// object, and at least that of the provider.
func (s *settingsCache) gracePeriod(c *wire.Call) time.Duration {
	return max(c.Lease, s.provider.opts.Lease)
}

// evictionsOf returns what is known of the server of key. Of a server that has only just become
// a master of the cluster, nothing is: it holds back grants if any other one might.
func (s *settingsCache) evictionsOf(key string) evictions {
	master := s.provider.Servers.Master(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.servers[master]; e != nil && !e.readAt.IsZero() {
		return e.evictions
	}
	for _, e := range s.servers {
		if e.evictions.policy != "" {
			return evictions{policy: e.evictions.policy, count: script.NoCount}
		}
	}
	return evictions{}
}

// Variant implements wire.Adapter.
func (s *settingsCache) Variant(c *wire.Call) wire.Variant {
	if !s.guarded.Load() && !script.AlwaysGuarded(c.Script) {
		return wire.Variant{}
	}
	e := s.evictionsOf(c.Keys[script.StateKey])
	if e.inGrace(s.gracePeriod(c)) {
		e.count = script.NoCount
	}
	return s.provider.space.Guarded(c, e.count, s.tokenRetention())
}

// needsLongTokens reports whether the default retention of minutes is too short under a policy, which is "" if
// the server hides it. volatile-ttl evicts the shortest TTL first, so it would evict the tokens of current holds
// before any entry of a cache. On RedLock that loses permits and lets tokens go back, so RedLock assumes that
// a hidden policy is volatile-ttl. One server keeps its holds and continues its tokens from its clock. There the greater
// risk is a hidden noeviction, under which a day of tokens would fill the memory.
func (p *Provider) needsLongTokens(policy string) bool {
	if policy == "" {
		return p.opts.Votes
	}
	return policy == "volatile-ttl"
}

// tokenRetention returns the TTL of tokens under the servers' policies. MaxLease is a day by default,
// and equals a retention that the user has set.
func (s *settingsCache) tokenRetention() time.Duration {
	if s.longTokens.Load() {
		return s.provider.opts.MaxLease
	}
	return s.provider.opts.TokenRetention
}

// updateDegraded records whether any server holds back grants after an eviction. If that has changed, the observer
// must get the event. The caller holds s.mu.
func (s *settingsCache) updateDegraded() (event core.Event, changed bool) {
	event.Type = core.EventRecovered
	for _, server := range s.servers {
		if !server.outdated() && server.evictions.inGrace(s.provider.opts.Lease) {
			event = core.Event{Type: core.EventDegraded, Err: s.graceError(server.evictions, s.provider.opts.Lease)}
		}
	}
	degraded := event.Err != nil
	changed = degraded != s.degraded
	s.degraded = degraded
	return event, changed
}

func (s *settingsCache) graceError(e evictions, lease time.Duration) error {
	remedy := "set maxmemory-policy to volatile-lru or noeviction, or accept two holders by " + core.Option("AllowEviction").String()
	return s.provider.explain(Evicting, remedy,
		fmt.Errorf("maxmemory-policy is %s, so the server may have evicted a lock that is held; it grants nothing until it has evicted no key for %v",
			e.policy, lease))
}

// GraceReason returns why a server has replied to a call that it grants nothing for so long. If that
// may be because the provider's count of evictions is outdated, the next acquire waits for a new
// one, and retry is true.
func (p *Provider) GraceReason(c *wire.Call, left time.Duration) (retry bool, err error) {
	s := &p.settings
	key := c.Keys[script.StateKey]
	e := s.evictionsOf(key)
	if e.policy == "" || left > script.EvictingFor {
		return false, p.explain(Restarted, "", fmt.Errorf("the server has been up for less than a lease and may have forgotten holds; it grants nothing for another %v", left))
	}
	return s.expire(key, evictionsMaxAge), s.graceError(e, s.gracePeriod(c))
}

// refreshForWaiters reads the count of evictions again, if the server of key may hold back grants.
// The waiters in its queues send no acquire that would find out.
func (s *settingsCache) refreshForWaiters(key string) {
	maxAge := settingsInterval
	if s.guarded.Load() && s.evictionsOf(key).policy != "" {
		maxAge = evictionsMaxAge
	}
	s.refresh(key, maxAge)
}
