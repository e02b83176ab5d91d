package schedules

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv/simredis"
	"github.com/distlock/distlock-go/internal/verify/history"
	"github.com/distlock/distlock-go/redis"
)

// A redisServers is the set of simulated servers in a schedule that runs the Redis or
// RedLock client. They run the library's scripts.
type redisServers struct {
	*simulation
	servers []*server
	cluster *simredis.Cluster // nil unless the servers form a cluster

	lossy    bool          // a server may lose its data; otherwise its clock may be set back
	evicts   bool          // the servers evict keys with a TTL; then no clock is set back, because tokens come from it
	setBacks time.Duration // the sum of all backward clock jumps
}

// A server is one simulated Redis server, with its own clock.
type server struct {
	*simredis.Server
	down  atomic.Bool
	began time.Time
	rate  float64
	back  atomic.Int64 // by how much its clock was set back

	// The queue entries that the copy of a request has added after the client had its reply. No client can know of
	// such a copy, so these stay until their turn.
	unknownEntries sync.Map
}

// runUnknownCopy runs the copy of a request that has had its reply, and notes the entries that it adds to the queue.
func (s *server) runUnknownCopy(queue string, do func()) {
	_, before := s.Members(queue)
	do()
	_, after := s.Members(queue)
	for record := range after {
		if _, old := before[record]; !old {
			s.unknownEntries.Store(record, true)
		}
	}
}

// stateKey returns the key of the object on a Redis server.
func (s Schedule) stateKey() string {
	return "p:{object}" + map[history.Kind]string{history.Lock: "", history.RWLock: ":rw", history.Semaphore: ":sem"}[s.Kind]
}

func (s *server) now() time.Time {
	return s.began.Add(time.Duration(s.rate*float64(time.Since(s.began))) - time.Duration(s.back.Load()))
}

// hasRecentToken reports whether the object's last token is less than a lease behind the clock.
func (s *server) hasRecentToken() bool {
	for _, read := range [][]any{{"GET", "p:{object}:f"}, {"HGET", "p:{object}:rw:f", "f"}, {"HGET", "p:{object}:sem:f", "f"}} {
		reply, _ := s.Do(read...)
		text, _ := reply.(string)
		if token, _ := strconv.ParseInt(text, 10, 64); token > s.now().Add(-defaultLease).UnixMicro() {
			return true
		}
	}
	return false
}

// newRedisServers makes the servers. A server that has lost its data derives tokens from
// its clock, so where data may be lost the clocks stay as close together as RedLock
// requires.
func (sim *simulation) newRedisServers() *redisServers {
	r := sim.rng(600, 0)
	n := 1
	switch sim.Backend {
	case RedLock:
		n = []int{3, 3, 3, 5, 2, 4}[r.IntN(6)]
	case Cluster:
		n = 3
	}
	f := &redisServers{simulation: sim, lossy: sim.Backend == RedLock && r.IntN(2) == 0 || sim.Defect == NoQuarantine || sim.Defect == TokenReset}
	policy, denied := f.drawSettings()
	for range n {
		s := &server{began: time.Now().Add(between(r, 0, defaultLease/10)), rate: 0.99 + 0.02*r.Float64()}
		if f.lossy || f.evicts {
			s.rate = 0.999 + 0.002*r.Float64()
		}
		if sim.Defect == FastServerClock {
			s.rate = 1.1
		}
		s.Server = simredis.New(s.now)
		s.Policy = policy
		s.Denied = denied
		if sim.tooLate || sim.Defect != None {
			s.Edit = sim.editScript
		}
		f.servers = append(f.servers, s)
	}
	if sim.Backend == Cluster {
		// A hash slot that moves keeps its deadlines, which are absolute times, so the clocks
		// agree.
		for _, s := range f.servers {
			s.began, s.rate = f.servers[0].began, f.servers[0].rate
		}
		f.cluster = simredis.NewCluster(f.servers[0].Server, f.servers[1].Server, f.servers[2].Server)
	}
	return f
}

// EvictsUnannounced is a defect of the Redis servers. A client that takes a hidden policy for
// noeviction has the same effect.
const EvictsUnannounced Defect = "a server that reports noeviction evicts"

// drawSettings decides whether the servers evict, and returns the policy that they report and the
// commands that they refuse, as hosted servers do.
func (rs *redisServers) drawSettings() (policy string, denied []string) {
	r := rs.rng(602, 0)
	if r.IntN(3) == 0 {
		denied = append(denied, "TIME")
	}
	if rs.Defect != None || r.IntN(2) == 0 {
		rs.evicts = rs.Defect == EvictsUnannounced
		return "noeviction", denied
	}
	rs.evicts = r.IntN(4) > 0
	switch r.IntN(3) {
	case 0:
		return "", denied
	case 1:
		denied = append(denied, "INFO")
	}
	return "volatile-lru", denied
}

// evict lets every server evict keys of the object, several times within a lease or so. After an
// eviction tokens grow only as the clock does, which has milliseconds without TIME. So no request
// is served just before. RedLock's tokens may be a quarter of a lease off the clock, and are
// documented to grow only if the evicted one is a lease old; newer ones are spared.
func (rs *redisServers) evict(r *rand.Rand) {
	if rs.Backend == RedLock && rs.Kind == history.Semaphore {
		rs.dataLost.Store(true) // A permit ends early with the key that names its holder.
	}
	for range 4 {
		for _, s := range rs.servers {
			s.down.Store(true)
			time.Sleep(2 * time.Millisecond)
			recent := rs.Backend == RedLock && s.hasRecentToken()
			s.Evict(func(key string) bool {
				spared := recent && strings.HasSuffix(key, ":f")
				return strings.Contains(key, "{object}") && !spared && r.IntN(3) > 0
			})
			s.down.Store(false)
		}
		time.Sleep(between(r, 0, defaultLease/2))
	}
}

// editScript plants the defect in a Lua script, and lets it refuse a request as too late
// while lateKey exists.
func (sim *simulation) editScript(source string) string {
	if sim.tooLate {
		source = strings.ReplaceAll(source, "if now > tonumber(", "if redis.call('GET', '"+lateKey+"') or now > tonumber(")
	}
	return sim.Defect.plant(source)
}

const lateKey = "too-late"

// A redisLink is the simulated network between a node and one Redis server.
type redisLink struct {
	*link
	server   *server
	messages atomic.Uint64
	failed   atomic.Bool // the last call got no reply
}

// Carry implements simredis.Way.
func (r *redisLink) Carry(ctx context.Context, do func()) error {
	if r.cut.Load() && r.calls.Load()%2 == 0 {
		r.calls.Add(1)
		return &net.OpError{Op: "dial", Err: errReset}
	}
	late := r.refusesAsLate()
	var replied atomic.Bool
	_, err := exchange(ctx, r.link, true, func() bool {
		if late {
			_, _ = r.server.Do("SET", lateKey, "1")
			defer func() { _, _ = r.server.Do("DEL", lateKey) }()
		}
		if replied.Load() {
			r.server.runUnknownCopy(r.stateKey()+":q", do)
		} else {
			do()
		}
		return true
	})
	replied.Store(err == nil)
	r.failed.Store(err != nil)
	if errors.Is(err, errReset) || errors.Is(err, loginError{}) || err == nil {
		return err
	}
	return ctx.Err()
}

// refusesAsLate decides whether the server replies "too late" to the acquires of the next
// call, and does nothing for them.
//
// A real server does so when its clock is ahead of what the client expects. A clock that
// is set ahead also ends leases early, which excuses nearly everything; so only the
// refusal is simulated. It matters most to a request that is retried, and whose first
// delivery may have taken effect.
func (r *redisLink) refusesAsLate() bool {
	odds := r.faultRate / 4
	if r.failed.Load() {
		odds = 0.7
	}
	return r.tooLate && !r.healed.Load() && r.rng(1000+r.node, r.calls.Load()).Float64() < odds
}

// Dial implements simredis.Way.
func (r *redisLink) Dial() error {
	if r.cut.Load() || r.down.Load() {
		return &net.OpError{Op: "dial", Err: errReset}
	}
	return nil
}

// Pass implements simredis.Way. Messages of one connection are hardly reordered. While
// faults are injected, about one in ten gets lost: the connection hangs for a while.
func (r *redisLink) Pass() (time.Duration, bool) {
	d := r.rng(700+r.node, r.messages.Add(1))
	if r.cut.Load() || r.down.Load() {
		return 0, false
	}
	if r.healed.Load() {
		return r.replyDelay() + between(d, 0, 3*time.Millisecond), true
	}
	if r.Defect == NoBackstop || d.Float64() < r.faultRate/3 {
		return 0, false
	}
	if d.Float64() < r.faultRate/3 {
		return between(d, 0, defaultLease), true
	}
	return between(d, 0, 3*time.Millisecond), true
}

// openRedis opens the provider of a node.
func (n *node) openRedis(f *redisServers) error {
	opts := &redis.Options{
		Namespace: "p", Lease: defaultLease, Claim: claimTimeout, WaitLease: 2 * defaultLease, Timeout: defaultLease / 2, ReleaseTimeout: n.releaseTimeout(),
		Owner: core.Owner{Host: "node", PID: n.id},
		Observer: core.ObserverFunc(func(ctx context.Context, ev core.Event) {
			noteToken(ctx, ev)
			if ev.Type == core.EventGiveBackFailed {
				n.gaveUp.Store(true)
			}
		}),
	}
	if f.evicts && n.rng(603, 0).IntN(2) == 0 { // No clock is set back there. Tokens expire, and each renewal extends them.
		opts.TokenRetention = n.longestLease()
	}
	if n.Slow {
		opts = &redis.Options{Namespace: opts.Namespace, Lease: n.lease(), Owner: opts.Owner, Observer: opts.Observer}
		if opts.Lease > usualLease { // docs/scale.md asks for this.
			opts.Claim = opts.Lease * 2 / 5
		}
	}
	var clients []goredis.UniversalClient
	var ways []simredis.Network
	for i, s := range f.servers {
		r := &redisLink{server: s, link: &link{
			Schedule: n.Schedule, plan: n.plan, node: uint64(n.id)<<8 | uint64(i+1), healed: n.healed, down: &s.down, faultState: n.faultState, inFlight: n.inFlight,
		}}
		n.redisLinks, ways = append(n.redisLinks, r), append(ways, r)
		if f.cluster == nil {
			clients = append(clients, s.Client(fmt.Sprintf("s%d:6379", i+1), r))
		}
	}
	if f.cluster != nil {
		clients = append(clients, f.cluster.Client(ways))
	}
	var err error
	if n.Backend != RedLock {
		var p *redis.Provider
		p, err = redis.New(clients[0], opts)
		n.provider = p
	} else {
		var p *redis.RedLock
		if p, err = redis.NewRedLock(clients, opts); err == nil && n.id == 1 && n.rng(601, 0).IntN(3) > 0 {
			n.healed.Store(true)
			err = p.Bootstrap(context.Background())
			n.healed.Store(false)
		}
		n.provider = p
	}
	n.closeClients = func() {
		for _, c := range clients {
			_ = c.Close()
		}
	}
	return err
}

// injectFault injects one fault into one server or several.
func (rs *redisServers) injectFault(r *rand.Rand) {
	if rs.evicts {
		rs.evict(r)
	}
	if rs.cluster != nil {
		switch r.IntN(3) {
		case 0:
			rs.cluster.Move("{object}")
			return
		case 1:
			rs.cluster.SetDown(true)
			time.Sleep(between(r, 0, 2*defaultLease))
			rs.cluster.SetDown(false)
			return
		}
	}
	some := []*server{rs.servers[r.IntN(len(rs.servers))]}
	if r.IntN(3) == 0 {
		some = nil
		for _, s := range rs.servers {
			if r.IntN(2) == 0 {
				some = append(some, s)
			}
		}
	}
	d := between(r, 0, 2*defaultLease)
	what := r.IntN(4)
	if what > 1 && !rs.lossy && !rs.evicts && rs.cluster == nil && r.IntN(2) == 0 {
		for _, s := range some {
			s.back.Add(int64(d))
		}
		rs.setBacks += d
		return
	}
	switch rs.Defect {
	case TokenReset:
		some, what = rs.servers, 1
	case NoQuarantine:
		d /= 16
	}
	for _, s := range some {
		s.down.Store(true)
		switch what {
		case 0:
			s.Restart(false)
		case 1, 2:
			s.Restart(rs.lossy)
			rs.dataLost.CompareAndSwap(false, rs.lossy)
			rs.plantRestartDefect(s)
		}
	}
	time.Sleep(d)
	for _, s := range some {
		s.down.Store(false)
	}
}

// plantRestartDefect plants the defects of a server that was restarted.
func (rs *redisServers) plantRestartDefect(s *server) {
	switch rs.Defect {
	case NoQuarantine:
		_, _ = s.Do("SET", "p:guard", fmt.Sprintf("%p|0", s))
	case TokenReset:
		s.back.Add(int64(time.Minute)) // Otherwise the clock would supply greater tokens.
	}
}

// leaked returns what should not exist after the run, once every lease that is not renewed
// has expired: holds, and queue entries of live processes.
func (rs *redisServers) leaked() (left []string) {
	time.Sleep(rs.setBacks + 2*defaultLease + rs.longestLease())
	for i, s := range rs.servers {
		text, holders := s.Members(rs.stateKey())
		if text != "" {
			left = append(left, fmt.Sprintf("server %d: the hold %s", i+1, text))
		}
		for who, until := range holders {
			if until > float64(s.Now()) {
				left = append(left, fmt.Sprintf("server %d: the hold %s", i+1, who))
			}
		}
		if s.back.Load() > 0 {
			// The server may have accepted a request that arrived after its cancellation.
			// Such an entry stays until its turn; checkHandover shows that it blocks
			// nobody.
			continue
		}
		_, waiters := s.Members(rs.stateKey() + ":q")
		for record := range waiters {
			if _, unknown := s.unknownEntries.Load(record); unknown {
				continue
			}
			inst, _, _ := strings.Cut(record, "|")
			owner := rs.owner(inst)
			for _, n := range rs.alive() {
				if strings.Contains(owner, fmt.Sprintf(`"pid":%d`, n.id)) && !n.gaveUp.Load() {
					left = append(left, fmt.Sprintf("server %d: the queue entry %s of node %d", i+1, record, n.id))
				}
			}
		}
	}
	return left
}

// owner returns the owner of a provider instance, from any server that knows it.
func (rs *redisServers) owner(inst string) string {
	for _, s := range rs.servers {
		if owner, _ := s.Members("p:i:" + inst); owner != "" {
			return owner
		}
	}
	return ""
}
