//go:build unix

package redistest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

func clusterURL(cluster *testenv.RedisCluster) string {
	return "redis://" + strings.Join(cluster.Addrs(), ",") + "/?mode=cluster"
}

// Hash slots move from master to master while locks in them are contended and held:
// nobody sees an error, no hold is lost, and no two hold at once.
func TestReshardUnderLoad(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{})
	url := clusterURL(cluster)
	client := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: cluster.Addrs()}) // It follows redirections by itself.
	defer client.Close()
	q, err := redis.New(client, longTimeout())
	require.NoError(t, err)
	defer q.Close()
	p := open(t, url, longTimeout())
	names := []string{"reshard a", "reshard b", "reshard c"}
	kept := acquire(t, p.NewLock("reshard kept"))
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	var rounds atomic.Int64
	for _, name := range names {
		var inside atomic.Int64
		var last atomic.Uint64
		for i := range 6 {
			l := []core.Lock{p.NewLock(name), q.NewLock(name)}[i%2]
			wg.Go(func() {
				for ctx.Err() == nil {
					h, err := l.Acquire(testContext(t))
					if err != nil {
						t.Errorf("%s: Acquire: %v", name, err)
						return
					}
					if inside.Add(1) != 1 {
						t.Errorf("%s: there are two holders at once", name)
					}
					if before := last.Swap(h.Token()); before >= h.Token() {
						t.Errorf("%s: the token %d follows %d", name, h.Token(), before)
					}
					inside.Add(-1)
					if err := h.Release(testContext(t)); err != nil {
						t.Errorf("%s: Release: %v", name, err)
					}
					rounds.Add(1)
				}
			})
		}
	}
	c := admin(t, cluster.Nodes[0])
	for range 3 {
		for _, name := range append(names, "reshard kept") {
			hashSlot := c.ClusterKeySlot(context.Background(), "distlock:{"+name+"}").Val()
			before := rounds.Load()
			move(t, cluster.Nodes, int(hashSlot))
			require.Eventually(t, func() bool { return rounds.Load() > before+10 }, hangLimit, tick, "locks are still taken")
		}
	}
	cancel()
	wg.Wait()
	if err := kept.Err(); err != nil {
		t.Errorf("a hold was lost when its slot moved: %v", err)
	}
	release(t, kept)
	t.Logf("%d acquisitions", rounds.Load())
}

// A hash slot migrates to another master while an object in it has a holder and a waiter. The
// hold is renewed wherever it is, the wait continues there, and a release during the
// migration admits the waiter.
func TestReshardWithAHolderAndAWaiter(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{})
	url := clusterURL(cluster)
	c := admin(t, cluster.Nodes[0])
	reader := func(p core.Provider, name string) core.Lock { return core.Reader(p.NewRWLock(name)) }
	writer := func(p core.Provider, name string) core.Lock { return core.Writer(p.NewRWLock(name)) }
	permit := func(p core.Provider, name string) core.Lock { return p.NewSemaphore(name, 1) }
	for name, modes := range map[string]struct {
		holds, waits func(core.Provider, string) core.Lock
	}{
		"a writer waits for a reader": {reader, writer},
		"a reader waits for a writer": {writer, reader},
		"permit":                      {permit, permit},
	} {
		t.Run(name, func(t *testing.T) {
			var events eventLog
			o := longTimeout()
			o.Observer, o.Lease = &events, 3*time.Second
			p, q := open(t, url, o), open(t, url, longTimeout())
			hashSlot := int(c.ClusterKeySlot(context.Background(), "distlock:{"+name+"}").Val())
			h := acquire(t, modes.holds(p, name))
			w := acquireAsync(testContext(t), modes.waits(q, name))
			require.Eventually(t, func() bool {
				all, err := p.Inspect(testContext(t), name)
				return err == nil && len(all) == 1 && len(all[0].Waiters) == 1
			}, hangLimit, tick, "somebody waits")
			for range 3 {
				move(t, cluster.Nodes, hashSlot)
				before := len(events.of(core.EventRenewed))
				require.Eventually(t, func() bool {
					return h.Err() != nil || len(events.of(core.EventRenewed)) > before
				}, hangLimit, tick, "the hold is renewed")
				if err := h.Err(); err != nil || len(w) > 0 {
					t.Fatalf("the hold: %v; waiters that have returned: %d", err, len(w))
				}
			}
			m := migrate(t, cluster.Nodes, hashSlot)
			// No master creates several new keys in a migrating hash slot: the reply is TRYAGAIN.
			fresh := acquireAsync(testContext(t), q.NewLock(name))
			released := make(chan error, 1)
			go func() { released <- h.Release(testContext(t)) }()
			m.end()
			if err := <-released; err != nil {
				t.Errorf("Release: %v", err)
			}
			next := granted(t, w)
			if next.Token() <= h.Token() {
				t.Errorf("the token %d follows %d", next.Token(), h.Token())
			}
			release(t, next)
			release(t, granted(t, fresh))
			release(t, acquire(t, modes.holds(p, name)))
		})
	}
}

// The move of a hash slot stalls when a lock's key is on the new master and its guard is on the old one.
// Both are renewed where they are. What cannot go on says why.
func TestReshardStallsBetweenKeys(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{})
	for _, node := range cluster.Nodes {
		c := admin(t, node)
		setUser(t, c, []string{"default", "-info"})
		if hasExpiryTimes(t, c) {
			setUser(t, c, []string{"default", "-time"})
		}
	}
	p := open(t, clusterURL(cluster), longTimeout())
	const state = "distlock:{a}"
	ctx := testContext(t)
	lock := acquire(t, p.NewLock("a"))
	permit := acquire(t, p.NewSemaphore("a", 1))
	m := migrate(t, cluster.Nodes, int(admin(t, cluster.Nodes[0]).ClusterKeySlot(ctx, state).Val()))
	host, port, _ := strings.Cut(m.target.Options().Addr, ":")
	m.do(m.owner, "migrate", host, port, "", 0, 5000, "keys", state, state+":sem")
	guard := m.owner.Get(ctx, state+":g").Val()

	brief, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	_, err := p.NewLock("a").Acquire(brief)
	require.ErrorContains(t, err, "the slot is being moved")
	<-permit.Done()
	require.ErrorContains(t, permit.Err(), "the slot is being moved")
	require.NoError(t, lock.Err(), "the lock is older than the permit")
	require.Greater(t, m.owner.Get(ctx, state+":g").Val(), guard, "the deadline in the guard")
	require.EqualValues(t, -1, m.owner.PTTL(ctx, state+":g").Val())
	m.end()
	release(t, lock)
}

// A release deletes the holder's key while its hash slot is migrating. The old master then takes the key for
// moved, and aborts the script at its next use of the key. The repeated release must still find the first waiter.
func TestReshardAbortsAHandOver(t *testing.T) {
	t.Parallel()
	objects := map[string]func(core.Provider, string) core.Lock{
		"lock":   func(p core.Provider, name string) core.Lock { return p.NewLock(name) },
		"writer": func(p core.Provider, name string) core.Lock { return core.Writer(p.NewRWLock(name)) },
		"permit": func(p core.Provider, name string) core.Lock { return p.NewSemaphore(name, 1) },
	}
	for _, policy := range []string{"noeviction", "volatile-lru"} {
		settings := map[string]string{"maxmemory-policy": policy, "maxmemory": "100mb"}
		cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{Settings: settings})
		for name, object := range objects {
			t.Run(policy+"/"+name, func(t *testing.T) {
				ctx := testContext(t)
				p := open(t, clusterURL(cluster), noPolling())
				h := acquire(t, object(p, name))
				waitAt := func(place int) <-chan acquireResult {
					waiter := acquireAsync(ctx, object(p, name))
					require.Eventually(t, func() bool {
						all, err := p.Inspect(ctx, name)
						return err == nil && len(all) == 1 && len(all[0].Waiters) == place
					}, hangLimit, tick, "waiter %d is in the queue", place)
					return waiter
				}
				first := waitAt(1)
				second := waitAt(2)

				hashSlot := int(admin(t, cluster.Nodes[0]).ClusterKeySlot(ctx, "distlock:{"+name+"}").Val())
				m := migrate(t, cluster.Nodes, hashSlot)
				countKeys := func() int64 { return m.owner.ClusterCountKeysInSlot(ctx, hashSlot).Val() }
				before := countKeys()
				released := make(chan error, 1)
				go func() { released <- h.Release(ctx) }()
				require.Eventually(t, func() bool { return countKeys() < before }, hangLimit, tick, "the release deletes a key")
				m.end()
				require.NoError(t, <-released)

				select {
				case result := <-first:
					release(t, must(t, result))
				case result := <-second:
					t.Fatalf("the second waiter has returned before the first, with the error %v", result.err)
				}
				release(t, granted(t, second))
			})
		}
	}
}

// A migration is the move of a hash slot from one master to another.
type migration struct {
	t             testing.TB
	hashSlot      int
	masters       []*goredis.Client
	owner, target *goredis.Client
	ids           map[*goredis.Client]string
}

// migrate begins to move a hash slot to the next master. From now on the slot's owner redirects
// requests for keys that it does not have to that master.
func migrate(t testing.TB, masters []*testenv.Redis, hashSlot int) *migration {
	t.Helper()
	m := &migration{t: t, hashSlot: hashSlot, ids: make(map[*goredis.Client]string)}
	for _, n := range masters {
		c := admin(t, n)
		m.masters = append(m.masters, c)
		m.ids[c] = c.ClusterMyID(context.Background()).Val()
	}
	require.Eventually(t, m.mastersAgree, hangLimit, tick, "the masters agree on their epochs and hash slots")
	for _, s := range m.masters[0].ClusterSlots(context.Background()).Val() {
		for i, c := range m.masters {
			if s.Start <= hashSlot && hashSlot <= s.End && s.Nodes[0].Addr == c.Options().Addr {
				m.owner, m.target = c, m.masters[(i+1)%len(masters)]
			}
		}
	}
	if m.owner == nil {
		t.Fatalf("no master has the slot %d", hashSlot)
	}
	m.do(m.target, "cluster", "setslot", hashSlot, "importing", m.ids[m.owner])
	m.do(m.owner, "cluster", "setslot", hashSlot, "migrating", m.ids[m.target])
	return m
}

// mastersAgree reports whether all masters know the same epochs and owners of hash slots.
//
// After a move, Redis 6.0 announces the new owner's epoch only with its next heartbeat. Until then, a heartbeat of the
// former owner that was in flight makes a third master believe that the hash slot has moved back.
func (m *migration) mastersAgree() bool {
	views := make(map[string]bool)
	for _, c := range m.masters {
		nodes, err := c.ClusterNodes(context.Background()).Result()
		if err != nil {
			return false
		}
		var view []string
		for line := range strings.Lines(nodes) {
			fields := strings.Fields(line) // ID, address, flags, master, ping, pong, epoch, link, hash slots…
			if len(fields) > 8 {
				view = append(view, fmt.Sprint(fields[0], " ", fields[6], fields[8:]))
			}
		}
		slices.Sort(view)
		views[fmt.Sprint(view)] = true
	}
	return len(views) == 1
}

func (m *migration) do(c *goredis.Client, args ...any) {
	m.t.Helper()
	if err := c.Do(context.Background(), args...).Err(); err != nil {
		m.t.Fatalf("%v: %v", args, err)
	}
}

// end moves the keys, one by one, as redis-cli does, and then the hash slot.
func (m *migration) end() {
	m.t.Helper()
	host, port, _ := strings.Cut(m.target.Options().Addr, ":")
	for {
		keys := m.owner.ClusterGetKeysInSlot(context.Background(), m.hashSlot, 1).Val()
		if len(keys) == 0 {
			break
		}
		time.Sleep(5 * time.Millisecond) // Some of the keys have moved and some have not.
		m.do(m.owner, "migrate", host, port, keys[0], 0, 5000)
	}
	for _, c := range []*goredis.Client{m.target, m.owner} {
		m.do(c, "cluster", "setslot", m.hashSlot, "node", m.ids[m.target])
	}
	for _, c := range m.masters {
		if c != m.target && c != m.owner {
			m.do(c, "cluster", "setslot", m.hashSlot, "node", m.ids[m.target])
		}
	}
}

// move moves a hash slot to the next master.
func move(t testing.TB, masters []*testenv.Redis, hashSlot int) {
	t.Helper()
	migrate(t, masters, hashSlot).end()
}
