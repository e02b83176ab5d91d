package server

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// ownerDirectory publishes the owner of this provider, and looks up the owners of others. An
// attempt ID names only a provider. The owner of a provider is stored once, in
// namespace:i:providerID, and not in every lock.
type ownerDirectory struct {
	provider *Provider

	mu           sync.Mutex
	due          time.Time     // when to publish again; zero: not published yet
	last         *wire.Call    // the last call that publishes, or nil
	longestLease time.Duration // of the renewed holds with a lease of their own, or 0
	cache        map[string]cachedOwner
}

// A cachedOwner is the result of a lookup.
type cachedOwner struct {
	core.Owner
	retryAt time.Time // zero if the owner was found
}

func (o *ownerDirectory) key(providerID string) string {
	return o.provider.opts.Namespace + ":i:" + providerID
}

// ttl is how long the entry lasts after it was last refreshed. Every request for a
// hold or a waiter refreshes it if that is due, so it lasts as long as they do. The caller holds o.mu.
func (o *ownerDirectory) ttl() time.Duration {
	return max(5*time.Minute, 4*o.longestLease, 4*o.provider.opts.Lease, 4*o.provider.opts.WaitLease)
}

// outlast makes the entry last from one renewal to the next of a hold with the given lease. If the
// published entry would expire too early, the next request publishes it again.
func (o *ownerDirectory) outlast(lease time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	before := o.ttl()
	o.longestLease = max(o.longestLease, lease)
	if o.ttl() > before && !o.due.IsZero() {
		o.due = time.Now()
	}
}

// publishRetry is the pause after an entry that could not be written.
const publishRetry = time.Second

// publishCall returns a SET that stores this provider's owner for other processes to look up, or nil if that is
// not due. The caller must send the call.
func (o *ownerDirectory) publishCall() *wire.Call {
	now := time.Now()
	o.mu.Lock()
	defer o.mu.Unlock()
	lastFailed := o.last != nil && o.last.IsDone() && o.last.Err != nil
	retryDue := lastFailed && now.Sub(o.last.Sent) > publishRetry
	if now.Before(o.due) && !retryDue {
		return nil
	}
	o.due = now.Add(o.ttl() / 3)                    // Refresh the key well before it expires.
	value, _ := json.Marshal(o.provider.opts.Owner) // Strings and a number always encode.
	key := o.key(o.provider.id)
	o.last = o.provider.Servers.Plain(key, "set", key, value, "px", o.ttl().Milliseconds())
	return o.last
}

// refresh publishes our owner if that is due.
func (o *ownerDirectory) refresh() {
	if entry := o.publishCall(); entry != nil {
		o.provider.Servers.Send(entry)
	}
}

// skipWithdraw makes withdraw do nothing.
func (o *ownerDirectory) skipWithdraw() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.due = time.Time{}
}

// withdraw deletes the entry, when the provider is closed.
func (o *ownerDirectory) withdraw() {
	o.mu.Lock()
	reported := !o.due.IsZero()
	o.mu.Unlock()
	if reported {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		key := o.key(o.provider.id)
		_ = o.provider.Servers.Call(ctx, o.provider.Servers.Plain(key, "del", key))
	}
}

// maxCachedOwners bounds the cache. An owner that was not found is not looked up again for
// notFoundRetry. In a cluster, the entry may be on a master that is down while the lock is on
// another one. Then each lookup takes lookupTimeout, and the owner is not looked up again for
// lookupErrorRetry.
const (
	maxCachedOwners  = 1000
	notFoundRetry    = 2 * time.Second
	lookupErrorRetry = 10 * time.Second
	lookupTimeout    = time.Second
)

// cached returns the cached owner of a provider, or an empty one. ok is also true if a lookup has failed so
// recently that another one would be useless.
func (o *ownerDirectory) cached(providerID string) (owner core.Owner, ok bool) {
	if providerID == o.provider.id {
		return o.provider.opts.Owner, true
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	entry, exists := o.cache[providerID]
	if !exists {
		return core.Owner{}, false
	}
	wasFound := entry.retryAt.IsZero()
	return entry.Owner, wasFound || time.Now().Before(entry.retryAt)
}

// lookup returns the owner of a provider from the cache or the server, or an empty one. It waits for lookupTimeout
// at most, because the owner is only for display.
func (o *ownerDirectory) lookup(ctx context.Context, providerID string) core.Owner {
	if owner, ok := o.cached(providerID); ok {
		return owner
	}
	entry, cacheable := o.fetch(ctx, providerID)
	if !cacheable {
		return core.Owner{}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.cache) > maxCachedOwners {
		clear(o.cache)
	}
	o.cache[providerID] = entry
	return entry.Owner
}

// fetch reads the owner of a provider from the server. After a failure, the entry says when to try again.
func (o *ownerDirectory) fetch(ctx context.Context, providerID string) (entry cachedOwner, cacheable bool) {
	began := time.Now()
	limited, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	key := o.key(providerID)
	get := o.provider.Servers.Plain(key, "get", key)
	err := o.provider.Servers.Call(limited, get)
	if errors.Is(err, goredis.Nil) {
		return cachedOwner{retryAt: time.Now().Add(notFoundRetry)}, true
	}
	if err != nil {
		callerGaveUpEarly := ctx.Err() != nil && time.Since(began) < lookupTimeout/2
		if callerGaveUpEarly { // That says nothing about the server.
			return cachedOwner{}, false
		}
		return cachedOwner{retryAt: time.Now().Add(lookupErrorRetry)}, true
	}

	value, _ := get.Result.(string)
	var owner core.Owner
	if json.Unmarshal([]byte(value), &owner) != nil {
		return cachedOwner{retryAt: time.Now().Add(notFoundRetry)}, true
	}
	return cachedOwner{Owner: owner}, true
}
