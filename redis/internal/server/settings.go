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
	p        *Provider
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
	master    any
	read      time.Time // when they were last asked for with success
	expired   bool      // a script has found another count of evictions
	replica   bool      // it is a replica that accepts writes
	evictions evictions

	reading  *wire.Call   // INFO in flight, or nil
	deferred []*wire.Call // wait for reading
}

func (e *serverSettings) outdated() bool { return time.Since(e.read) > settingsMaxAge }

// Defer implements wire.Adapter.
func (s *settingsCache) Defer(c *wire.Call) bool { return !s.known.Load() && s.deferUnknown(c) }

// deferUnknown defers a call unless the settings of its server are known and allow grants.
func (s *settingsCache) deferUnknown(c *wire.Call) bool {
	deferred, _ := s.read(c.Keys[script.StateKey], settingsInterval, c)
	return deferred
}

// refresh asks for the settings of the server of key, unless they are younger than maxAge. It does
// not wait, and returns the INFO in flight, or nil.
func (s *settingsCache) refresh(key string, maxAge time.Duration) *wire.Call {
	_, info := s.read(key, maxAge, nil)
	return info
}

// refreshBehind sends calls, and then does the work of refresh in the same round trip. It is not for a cluster.
func (s *settingsCache) refreshBehind(calls []*wire.Call) *wire.Call {
	_, info := s.read("", settingsInterval, nil, calls...)
	return info
}

// expire makes the next acquire of key wait for new settings, and reports whether it has, if they are
// older than maxAge.
func (s *settingsCache) expire(key string, maxAge time.Duration) bool {
	master := s.p.Servers.Master(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.servers[master]
	if e == nil {
		return true
	}
	e.expired = e.expired || time.Since(e.read) > maxAge
	return e.expired
}

// read does the work of refresh and, for a call c, that of deferUnknown. It sends the calls ahead in any case.
func (s *settingsCache) read(key string, maxAge time.Duration, c *wire.Call, ahead ...*wire.Call) (deferred bool, info *wire.Call) {
	read := s.plan(key, maxAge, c)
	if read.isNew {
		s.p.Servers.Send(append(slices.Clip(ahead), read.info)...)
		s.await(read)
	} else if len(ahead) > 0 {
		s.p.Servers.Send(ahead...)
	}
	return read.deferred, read.info
}

// A settingsRead says whether the settings of a server are being read.
type settingsRead struct {
	server   *serverSettings
	info     *wire.Call // nil if the settings are recent enough
	isNew    bool       // the caller must send info, and then call await
	deferred bool       // the caller's call waits for the reply
}

// await makes the cache learn from a read that was sent.
func (s *settingsCache) await(read settingsRead) {
	s.p.Servers.After(read.info, func() { s.learn(read.server, read.info) })
}

// plan is the part of read that sends nothing.
func (s *settingsCache) plan(key string, maxAge time.Duration, c *wire.Call) settingsRead {
	master := s.p.Servers.Master(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.servers[master]
	if e == nil {
		// A cluster may change its masters for ever.
		maps.DeleteFunc(s.servers, func(_ any, e *serverSettings) bool { return e.reading == nil && e.outdated() })
		e = &serverSettings{master: master}
		s.servers[master] = e
	}
	age := time.Since(e.read)
	unusable := age > settingsMaxAge || e.expired || e.replica
	read := settingsRead{server: e, info: e.reading, deferred: c != nil && unusable}
	if read.deferred {
		e.deferred = append(e.deferred, c)
	}
	due := read.deferred || age >= maxAge
	if !due || e.reading != nil {
		return read
	}
	e.reading = s.p.Servers.Plain(key, "info")
	if read.deferred {
		e.reading.Deadline = c.Deadline
	}
	read.info = e.reading
	read.isNew = true
	return read
}

// learn records a reply to INFO, and sends or refuses the calls that have waited for it.
func (s *settingsCache) learn(e *serverSettings, call *wire.Call) {
	p, err := s.p, call.Err
	if why := ReasonOf(p.explain.Diagnose(err)); why == NoPermission || why == Refused {
		err = nil
	}
	info, _ := call.Result.(string)
	replica := InfoField(info, "slave_read_only") == "0"
	if err == nil && mayEvict(info) {
		if p.needsLongTokens(evictionPolicy(info)) {
			s.longTokens.Store(true)
		}
		s.guarded.Store(true)
	}
	evictions := e.evictions // Only the call in e.reading writes it.
	if call.Err == nil {
		evictions = p.watchEvictions(evictions, info)
	}

	s.mu.Lock()
	calls := e.deferred
	e.reading, e.deferred = nil, nil
	if err == nil {
		e.read, e.expired, e.replica, e.evictions = call.Sent, false, replica, evictions
		s.known.Store(true)
		s.firstHistory = cmp.Or(s.firstHistory, strings.Clone(InfoField(info, "master_replid")))
	}
	change, changed := s.graceEvent()
	s.sweepIfDue()
	s.mu.Unlock()
	if changed {
		p.engine.Observe(context.Background(), change)
	}

	var send []*wire.Call
	for _, c := range calls {
		switch {
		case err != nil:
			c.Refuse(err)
		case p.Servers.Master(c.Keys[script.StateKey]) != e.master && s.deferUnknown(c): // The client did not know the slots yet.
		case replica && c.UntilArg > 0:
			c.Refuse(p.explain(ReadOnly, "connect to the master, or through Sentinel or the cluster", errWritableReplica))
		default:
			send = append(send, c)
		}
	}
	if slices.ContainsFunc(send, func(c *wire.Call) bool { return c.UntilArg > 0 }) {
		if entry := p.owners.publishCall(); entry != nil { // As in SendAcquire.
			send = slices.Insert(send, 0, entry)
		}
	}
	p.Servers.Send(send...)
}

// noteAcquire allows sweeps. A sweep writes, so a provider that only reads makes none.
func (s *settingsCache) noteAcquire() {
	if !s.acquires.Load() && !s.acquires.Swap(true) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.sweepIfDue()
	}
}

// sweepIfDue needs s.mu.
func (s *settingsCache) sweepIfDue() {
	if s.guarded.Load() && s.acquires.Load() && time.Since(s.swept) > settingsInterval {
		s.swept = time.Now()
		s.p.background.Go(s.p.sweep)
		s.p.exports.start()
	}
}

// InfoField returns one field of a reply to INFO, or "".
func InfoField(info, name string) string {
	_, rest, _ := strings.Cut(info, "\n"+name+":")
	value, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(value)
}
