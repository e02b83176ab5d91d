package server

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// Two settings let a healthy server grant a lock that is held. With an eviction policy and a
// memory limit it deletes locks when memory is short; see eviction.go. As a writable replica it
// grants locks that its master does not know, so acquires are refused.
//
// Any script may grant, so none is sent until one server has replied to INFO. An acquire also
// waits for the reply of its own server, unless the last one is younger than settingsMaxAge. While
// the provider is busy, it asks in the background every settingsInterval. A server that refuses
// INFO counts as a master that may evict, and keeps an allkeys policy that it has reported before.
const (
	settingsInterval = time.Minute
	settingsMaxAge   = 2 * settingsInterval
)

// errWritableReplica is the cause of the refusal of a replica that accepts writes.
var errWritableReplica = errors.New("replica-read-only is no, so the replica would grant locks that are held on its master")

// settingsCache has what the provider knows of the settings of its servers. It implements
// wire.Adapter.
type settingsCache struct {
	provider *Provider
	known    atomic.Bool // some server has replied
	guarded  atomic.Bool // some server may evict. It is never reset, so every guard is removed
	acquires atomic.Bool // the provider has sent an acquire

	longTokens atomic.Bool // some server has had a policy for which needsLongTokens is true

	mu       sync.Mutex
	servers  map[any]*serverSettings // by Deployment.Master
	degraded bool                    // the observer knows that a server holds back grants
	swept    time.Time               // when the provider last began a sweep

	firstHistory string // see Provider.FirstHistory
}

// serverSettings are the settings of one server.
type serverSettings struct {
	master          any       // its key in settingsCache.servers
	readAt          time.Time // when they were last asked for with success
	expired         bool      // a script has found another count of evictions
	writableReplica bool      // it is a replica that accepts writes
	evictions       evictions

	infoInFlight *wire.Call   // the INFO that reads them, or nil
	deferred     []*wire.Call // calls that are held back until that INFO has ended
}

func (s *serverSettings) outdated() bool { return time.Since(s.readAt) > settingsMaxAge }

// Defer implements wire.Adapter.
func (s *settingsCache) Defer(c *wire.Call) bool { return !s.known.Load() && s.deferUnknown(c) }

// deferUnknown holds a call back unless the settings of its server are known and allow grants, and reports whether
// it has. Such a call is sent or refused when the server has replied to INFO.
func (s *settingsCache) deferUnknown(c *wire.Call) bool {
	read := s.planRead(c.Keys[script.StateKey], settingsInterval, c)
	s.sendRead(read)
	return read.deferred
}

// refresh asks for the settings of the server of key, unless they are younger than maxAge. It does
// not wait, and returns the INFO in flight, or nil.
func (s *settingsCache) refresh(key string, maxAge time.Duration) *wire.Call {
	read := s.planRead(key, maxAge, nil)
	s.sendRead(read)
	return read.info
}

// refreshBehind sends calls and, if the settings are due, an INFO in the same round trip. It returns the INFO in
// flight, or nil. It is not for a cluster.
func (s *settingsCache) refreshBehind(calls []*wire.Call) *wire.Call {
	read := s.planRead("", settingsInterval, nil)
	s.sendRead(read, calls...)
	return read.info
}

// expire marks the settings of the server of key as expired if they are older than maxAge. It reports whether the
// next acquire will wait for new settings.
func (s *settingsCache) expire(key string, maxAge time.Duration) bool {
	master := s.provider.Servers.Master(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	server := s.servers[master]
	if server == nil {
		return true
	}
	server.expired = server.expired || time.Since(server.readAt) > maxAge
	return server.expired
}

// sendRead sends the calls ahead, followed by the INFO of a planned read if that must be sent.
func (s *settingsCache) sendRead(read settingsRead, ahead ...*wire.Call) {
	if read.mustSend {
		s.provider.Servers.Send(append(slices.Clip(ahead), read.info)...)
		s.learnWhenDone(read)
	} else if len(ahead) > 0 {
		s.provider.Servers.Send(ahead...)
	}
}

// A settingsRead says whether the settings of a server are being read.
type settingsRead struct {
	server   *serverSettings
	info     *wire.Call // nil if the settings are recent enough
	mustSend bool       // the caller must send info, and then call learnWhenDone
	deferred bool       // the caller's call waits for the reply
}

// learnWhenDone makes the cache learn from a read that was sent. It does not wait for the reply.
func (s *settingsCache) learnWhenDone(read settingsRead) {
	s.provider.Servers.After(read.info, func() { s.learn(read.server, read.info) })
}

// planRead decides whether the server of key must be asked for its settings, and prepares the INFO for the caller
// to send. That is due when the cached settings are maxAge old.
//
// dependent is a call that needs the settings, or nil. If the cached ones do not allow sending it, the cache keeps
// that call until the reply to INFO.
func (s *settingsCache) planRead(key string, maxAge time.Duration, dependent *wire.Call) settingsRead {
	master := s.provider.Servers.Master(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	server := s.findOrAdd(master)
	age := time.Since(server.readAt)

	unusable := age > settingsMaxAge || server.expired || server.writableReplica || s.isUnknown(master)
	deferred := dependent != nil && unusable
	if deferred {
		server.deferred = append(server.deferred, dependent)
	}

	due := deferred || age >= maxAge
	mustSend := due && server.infoInFlight == nil
	if mustSend {
		server.infoInFlight = s.provider.Servers.AtMaster(key, "info")
		if deferred {
			server.infoInFlight.Deadline = dependent.Deadline
		}
	}
	return settingsRead{server: server, info: server.infoInFlight, mustSend: mustSend, deferred: deferred}
}

// isUnknown reports whether a result of Deployment.Master names no server.
func (s *settingsCache) isUnknown(master any) bool {
	return master == nil && s.provider.Servers.Clustered()
}

// findOrAdd returns the cache's entry for a master. The caller holds s.mu.
func (s *settingsCache) findOrAdd(master any) *serverSettings {
	if server := s.servers[master]; server != nil {
		return server
	}
	// A cluster may change its masters for ever, so outdated entries make room.
	maps.DeleteFunc(s.servers, func(_ any, old *serverSettings) bool { return old.infoInFlight == nil && old.outdated() })
	server := &serverSettings{master: master}
	s.servers[master] = server
	return server
}

// learn stores the settings from a finished call of INFO, and resumes the calls that have waited for them. If
// INFO has failed, the settings stay as they were and those calls fail. A server that does not permit or
// support INFO is not a failure: it is treated as if its reply were empty.
func (s *settingsCache) learn(server *serverSettings, call *wire.Call) {
	err := s.ignoreRefusal(call.Err)
	failed := err != nil
	refused := !failed && call.Err != nil
	info, _ := call.Result.(string)
	writableReplica := InfoField(info, "slave_read_only") == "0"
	if !failed && mayEvict(info) {
		s.protectFromEviction(evictionPolicy(info))
	}
	// This read needs no mutex: only learn writes the field, and a server has one INFO at a time.
	evictions := server.evictions
	if !failed && !refused { // An empty reply would erase what is known of evictions.
		evictions = s.provider.watchEvictions(evictions, info)
	}

	s.mu.Lock()
	deferred := server.deferred
	server.deferred = nil
	server.infoInFlight = nil
	if !failed {
		server.readAt = call.Sent
		server.expired = false
		server.writableReplica = writableReplica
		server.evictions = evictions
		s.known.Store(true)
		// Keep the replication ID of the first master, by which its successor is recognized after a failover.
		s.firstHistory = cmp.Or(s.firstHistory, strings.Clone(InfoField(info, "master_replid")))
	}
	event, changed := s.updateDegraded()
	s.sweepIfDue() // On a server that evicts, dead holders leave keys without a TTL, which must be removed.
	s.mu.Unlock()

	if changed {
		s.provider.engine.Observe(context.Background(), event)
	}
	s.resumeDeferred(deferred, server.master, writableReplica, err)
}

// ignoreRefusal returns nil if err says that the server does not permit or support a command, and otherwise err.
func (s *settingsCache) ignoreRefusal(err error) error {
	if why := ReasonOf(s.provider.explain.Diagnose(err)); why == NoPermission || why == Refused {
		return nil
	}
	return err
}

// protectFromEviction switches the provider to guarded scripts for good, and to a long TTL of fencing tokens if
// the eviction policy needs that.
func (s *settingsCache) protectFromEviction(policy string) {
	if s.provider.needsLongTokens(policy) {
		s.longTokens.Store(true)
	}
	s.guarded.Store(true)
}

// resumeDeferred sends the calls that have waited for the settings of master. If the settings could not be read,
// all calls fail with infoErr. If the server is a writable replica, the acquires fail.
func (s *settingsCache) resumeDeferred(calls []*wire.Call, master any, writableReplica bool, infoErr error) {
	p := s.provider
	var send []*wire.Call
	for _, c := range calls {
		if infoErr != nil {
			c.Refuse(infoErr)
			continue
		}
		current := p.Servers.Master(c.Keys[script.StateKey])
		if s.isUnknown(current) {
			c.Refuse(wire.ErrNoNode) // The settings that were read may be those of any other master.
			continue
		}
		if current != master {
			// The cluster client did not know the hash slots yet. The call needs the settings of its real master.
			if deferredAgain := s.deferUnknown(c); deferredAgain {
				continue
			}
		}
		if writableReplica && mayAcquire(c) {
			c.Refuse(p.explain(ReadOnly, "connect to the master, or through Sentinel or the cluster", errWritableReplica))
			continue
		}
		send = append(send, c)
	}

	// Our owner is published ahead of an acquire, so that a process that finds the lock held can look it up.
	if slices.ContainsFunc(send, mayAcquire) {
		if publish := p.owners.publishCall(); publish != nil {
			send = slices.Insert(send, 0, publish)
		}
	}
	p.Servers.Send(send...)
}

// mayAcquire recognizes an acquire by the time limit among its arguments.
func mayAcquire(c *wire.Call) bool { return c.UntilArg > 0 }

// noteAcquire allows sweeps. A sweep writes, so a provider that only reads makes none.
func (s *settingsCache) noteAcquire() {
	if !s.acquires.Load() && !s.acquires.Swap(true) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.sweepIfDue()
	}
}

// sweepIfDue starts to remove the eviction guards of dead holders, at most once in settingsInterval. The caller
// holds s.mu.
func (s *settingsCache) sweepIfDue() {
	if s.guarded.Load() && s.acquires.Load() && time.Since(s.swept) > settingsInterval {
		s.swept = time.Now()
		s.provider.background.Go(s.provider.sweep)
		s.provider.exports.start()
	}
}

// InfoField returns one field of a reply to INFO, or "".
func InfoField(info, name string) string {
	_, rest, _ := strings.Cut(info, "\n"+name+":")
	value, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(value)
}
