//go:build unix

package redistest

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/redis"
)

// Programs that use a semaphore with different limits get an event for each other limit that
// they meet, and never hold more permits than the greatest limit allows.
func TestLimitMismatchIsReported(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	var here, there eventLog
	mine, theirs := longTimeout(), longTimeout()
	mine.Observer, theirs.Observer = &here, &there
	p, q := open(t, server.URL(), mine), open(t, server.URL(), theirs)
	two, three := p.NewSemaphore("limit", 2), q.NewSemaphore("limit", 3)
	held := []core.Handle{acquire(t, two), acquire(t, two)}
	if here.saw(core.EventLimitMismatch) {
		t.Error("a mismatch was reported with only one limit in use")
	}
	held = append(held, acquire(t, three))
	for _, s := range []core.Semaphore{two, three} {
		for range 2 {
			if _, err := s.TryAcquire(testContext(t)); !errors.Is(err, core.ErrNotAcquired) {
				t.Errorf("with three held, a limit of %d: %v", s.Limit(), err)
			}
		}
	}
	for name, l := range map[string]*eventLog{"the provider with limit 2": &here, "the provider with limit 3": &there} {
		reported := l.of(core.EventLimitMismatch)
		if len(reported) != 1 {
			t.Errorf("%s got %d mismatch events, want 1", name, len(reported))
			continue
		}
		if e := reported[0]; e.Name != "limit" || e.Kind != core.KindSemaphore || e.Err == nil || !strings.Contains(e.Err.Error(), "2") || !strings.Contains(e.Err.Error(), "3") {
			t.Errorf("%s got the event %+v", name, e)
		}
	}
	for _, h := range held {
		release(t, h)
	}
}

// A process that hangs with a lock loses it after MaxHold, although its renewals succeed.
func TestMaxHoldEnds(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	o := shortLease()
	o.MaxHold, o.Timeout = 3*time.Second, 10*time.Second // It is more than the lease.
	p, q := open(t, server.URL(), o), open(t, server.URL(), longTimeout())
	var held []core.Handle
	var waits []<-chan acquireResult
	for _, objects := range [][2]core.Lock{
		{p.NewLock("long"), q.NewLock("long")},
		{core.Reader(p.NewRWLock("long")), core.Writer(q.NewRWLock("long"))},
		{p.NewSemaphore("long", 1), q.NewSemaphore("long", 1)},
	} {
		held = append(held, acquire(t, objects[0]))
		waits = append(waits, acquireAsync(testContext(t), objects[1]))
	}
	for i, h := range held {
		<-h.Done()
		if !errors.Is(h.Err(), core.ErrLost) {
			t.Errorf("Err of hold %d is %v", i, h.Err())
		}
		release(t, granted(t, waits[i]))
		if err := h.Release(testContext(t)); !errors.Is(err, core.ErrLost) {
			t.Errorf("Release of hold %d returned %v", i, err)
		}
	}
}

// A script is loaded once, by the first provider that finds it missing, and never again.
func TestScriptsAreCachedOnce(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	c := admin(t, server)
	use := func() {
		var events eventLog
		o := longTimeout()
		o.Lease, o.Observer = 4*time.Second, &events
		p, q := open(t, server.URL(), o), open(t, server.URL(), longTimeout())
		var held []core.Handle
		var waits []<-chan acquireResult
		for _, objects := range [][2]core.Lock{
			{p.NewLock("s"), q.NewLock("s")}, {core.Writer(p.NewRWLock("s")), core.Reader(q.NewRWLock("s"))}, {p.NewSemaphore("s", 1), q.NewSemaphore("s", 1)},
		} {
			held = append(held, acquire(t, objects[0]))
			waits = append(waits, acquireAsync(testContext(t), objects[1]))
			ctx, cancel := context.WithCancel(context.Background())
			gaveUp := acquireAsync(ctx, objects[1])
			require.Eventually(t, func() bool {
				st, err := p.Inspect(testContext(t), "s")
				return err == nil && len(st) == len(held) && len(st[len(held)-1].Waiters) == 2
			}, hangLimit, tick, "each lock has two waiters")
			cancel()
			<-gaveUp
		}
		require.Eventually(t, func() bool { return len(events.of(core.EventRenewed)) >= len(held) }, hangLimit, tick, "all holds are renewed") // Polls come sooner.
		for i, h := range held {
			release(t, h)
			release(t, granted(t, waits[i]))
		}
		for _, kind := range []core.Kind{core.KindLock, core.KindSemaphore} {
			if _, err := p.Break(testContext(t), kind, "s"); err != nil {
				t.Fatal(err)
			}
		}
	}
	cached := func() (scripts, loads int) {
		memory := c.Info(context.Background(), "memory").Val()
		stats := c.Info(context.Background(), "commandstats").Val()
		return infoNumber(memory, "number_of_cached_scripts:"), infoNumber(stats, "cmdstat_script|load:calls=") + infoNumber(stats, "cmdstat_script:calls=")
	}
	use()
	scripts, loads := cached()
	if scripts == 0 || loads < scripts {
		t.Fatalf("%d scripts are cached, which took %d loads", scripts, loads)
	}
	for range 3 { // A poll, or a renewal, may not have been due in the first round.
		use()
		s, l := cached()
		if s == scripts && l == loads {
			return
		}
		scripts, loads = s, l
	}
	t.Errorf("every provider loads scripts: %d loads of %d", loads, scripts)
}

// The hand-over event reports the new holder, its token, and the time that the hand-over
// took.
func TestHandOverIsReported(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	proxy := faultproxy.New(t, server.Addr())
	c := admin(t, server)
	var events eventLog
	o := noPolling()
	o.Observer = &events
	p, q := open(t, server.URL(), o), open(t, proxiedURL(t, server.URL(), proxy), o)
	ensureSubscribed(t, c, q)
	const late = 300 * time.Millisecond
	rounds := 0
	// The offset of the server's clock is estimated from the times of its replies, and so is
	// less exact on a busy machine.
	require.Eventually(t, func() bool {
		h := acquire(t, p.NewLock("told"))
		w := acquireAsync(testContext(t), q.NewLock("told"))
		waitForQueueLength(t, c, "told", 1)
		proxy.SetDelay(faultproxy.Down, late)
		start := time.Now()
		release(t, h)
		next := granted(t, w)
		took := time.Since(start)
		proxy.Heal()
		reported := slices.DeleteFunc(events.of(core.EventHandedOver), func(e core.Event) bool { return e.Name != "told" })
		if rounds++; len(reported) != rounds || reported[rounds-1].Token != next.Token() {
			t.Fatalf("the hand-over with token %d was reported as %+v", next.Token(), reported)
		}
		release(t, next)
		d := reported[rounds-1].Duration
		return d > late*2/3 && d < took+100*time.Millisecond
	}, hangLimit, tick, "the event has the duration of the hand-over")
}

// Check reports what is wrong with a deployment.
func TestCheckReportsProblems(t *testing.T) {
	t.Parallel()
	master, replica := start(t, testenv.RedisConfig{}), start(t, testenv.RedisConfig{})
	p := open(t, replica.URL(), longTimeout())
	replicate(t, admin(t, replica), master)
	_, err := p.Check(testContext(t))
	requireReason(t, err, redis.ReadOnly)

	c := admin(t, master)
	setUser(t, c, append(append([]string{"mute", "on", ">pw"}, withoutChannels(redis.ACL("", false))...), "+info"))
	r, err := open(t, withUser(t, master.URL(), "mute", "pw"), longTimeout()).Check(testContext(t))
	if err != nil || r.Facts["waiters"] != "poll" || len(r.Warnings) != 1 || !strings.Contains(r.Warnings[0], "poll") {
		t.Errorf("Check without channels: %+v, %v", r, err)
	}
}

// The permissions that ACL lists for a cluster are enough there.
func TestACLIsEnoughInACluster(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{})
	for _, n := range cluster.Nodes {
		setUser(t, admin(t, n), append([]string{"locker", "on", ">pw"}, redis.ACL("", true)...))
	}
	u := url.URL{Scheme: "redis", User: url.UserPassword("locker", "pw"), Host: strings.Join(cluster.Addrs(), ","), Path: "/", RawQuery: "mode=cluster"}
	var events eventLog
	o := longTimeout()
	o.Observer = &events
	p, q := open(t, u.String(), o), open(t, u.String(), longTimeout())
	for _, name := range []string{"a", "b", "c", "d"} { // In hash slots of several masters.
		for _, objects := range [][2]core.Lock{
			{p.NewLock(name), q.NewLock(name)},
			{core.Writer(p.NewRWLock(name)), core.Reader(q.NewRWLock(name))},
			{p.NewSemaphore(name, 1), q.NewSemaphore(name, 1)},
		} {
			h := acquire(t, objects[0])
			w := acquireAsync(testContext(t), objects[1])
			require.Eventually(t, func() bool {
				st, err := p.Inspect(testContext(t), name)
				return err == nil && len(st) == 1 && len(st[0].Waiters) == 1
			}, hangLimit, tick, "the acquire waits")
			release(t, h)
			release(t, granted(t, w))
		}
	}
	h := acquire(t, p.NewLock("renewed"))
	require.Eventually(t, func() bool { return events.saw(core.EventRenewed) }, hangLimit, tick, "the lease is renewed")
	release(t, h)
	if r, err := p.Check(testContext(t)); err != nil || r.Facts["waiters"] == "poll" {
		t.Errorf("Check: %+v, %v", r, err)
	}
	requireNoPermissionEvent(t, &events)
	for _, n := range cluster.Nodes {
		requireNothingDenied(t, admin(t, n), "locker", "info")
	}
}
