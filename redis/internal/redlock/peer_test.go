package redlock

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// peers returns the peers of a RedLock over the given servers.
func peers(t *testing.T, servers ...*testserver.Server) []*peer {
	var clients []goredis.UniversalClient
	for _, s := range servers {
		clients = append(clients, goredis.NewClient(&goredis.Options{
			Addr: s.Addr().String(), ContextTimeoutEnabled: true, MaxRetries: -1, DialerRetries: 1,
		}))
	}
	cfg := server.Config{
		Namespace: "distlock", Lease: 2 * time.Second, Claim: time.Second, WaitLease: 15 * time.Second, TokenRetention: 24 * time.Hour,
		Timeout: 500 * time.Millisecond, ReplicaTimeout: 250 * time.Millisecond, ReleaseTimeout: 5 * time.Second,
		ProviderID: script.NewProviderID(), Explain: plainError,
	}
	l, err := New(clients, cfg)
	if err != nil {
		t.Fatal(err)
	}
	e, err := driver.New(driver.Config{Backend: "redlock", Lease: cfg.Lease, Renewer: l, ServerQueue: true, ReleaseTimeout: cfg.ReleaseTimeout})
	if err != nil {
		t.Fatal(err)
	}
	l.Start(e)
	l.OwnClients()
	t.Cleanup(func() {
		_ = e.Close()
		l.Close()
	})
	byAddr := make([]*peer, len(servers))
	for i, s := range servers {
		for _, x := range l.peers {
			if x.addr == s.Addr().String() {
				byAddr[i] = x
			}
		}
	}
	return byAddr
}

// plainError builds errors that match their reason and their cause.
func plainError(why server.Reason, _ string, err error) error {
	return errors.Join(core.ErrUnavailable, why, err)
}

func eventually(t *testing.T, d time.Duration, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(d); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out after %v waiting until: %s", d, what)
		}
	}
}

func TestBreakerOpensAndCloses(t *testing.T) {
	for _, c := range []struct {
		name  string
		kinds []missKind // of each failure in a row
		apart time.Duration
		down  bool
	}{
		{"late once", []missKind{timedOut}, 0, false},
		{"late twice", []missKind{timedOut, timedOut}, minReplyTimeout, true},
		{"late for two requests at once", []missKind{timedOut, timedOut}, -time.Hour, false},
		{"refused", []missKind{unreachable}, 0, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := testserver.New(t)
			m.Mute.Store(true)
			x := peers(t, m)[0]
			falls := x.wentDown()
			for _, kind := range c.kinds {
				x.lastMiss = time.Now().Add(-c.apart)
				x.recordMisses(1, errors.New("trouble"), kind)
			}
			if x.up() == c.down {
				t.Fatalf("up is %v", x.up())
			}
			select {
			case <-falls:
				if !c.down {
					t.Error("the waiters were notified that the server is down")
				}
			default:
				if c.down {
					t.Error("the waiters were not notified that the server is down")
				}
			}
			x.recordReply(time.Millisecond)
			if !x.up() {
				t.Error("a reply did not close the breaker")
			}
			select {
			case <-x.wentDown():
				t.Error("the server is up, and the waiters are notified that it is down")
			default:
			}
		})
	}
}

// The heartbeat misses its reply at about the time when an acquire's longer wait ends.
func TestALongWaitOpensTheBreakerRightAfterAnotherMiss(t *testing.T) {
	m := testserver.New(t)
	m.Mute.Store(true)
	x := peers(t, m)[0]
	x.recordMisses(1, errors.New("late"), timedOut)
	x.recordMisses(2, errors.New("late"), timedOut)
	if x.up() {
		t.Error("the server is up after two timeouts without a reply")
	}
}

func TestOccasionalLateRepliesKeepTheBreakerClosed(t *testing.T) {
	m := testserver.New(t)
	x := peers(t, m)[0]
	for range 10 {
		x.recordMisses(1, errors.New("late"), timedOut)
		x.recordReply(time.Millisecond)
	}
	if !x.up() {
		t.Error("ten late answers, each followed by one in time, opened the breaker")
	}
}

// The half-open breaker: while a majority is up, only one probe at a time goes to the server
// that is down, and a reply to the probe closes the breaker.
func TestOnlyProbesReachAServerThatIsDown(t *testing.T) {
	servers := []*testserver.Server{testserver.New(t), testserver.New(t), testserver.New(t)}
	x := peers(t, servers...)[0]
	servers[0].Mute.Store(true)
	x.recordMisses(1, errors.New("refused"), unreachable)
	lock := x.redlock.NewLock("a")
	before := servers[0].Others.Load()
	for range 5 {
		_, _ = lock.TryAcquire(t.Context()) // The other servers refuse with an error reply.
	}
	if n := servers[0].Others.Load() - before; n != 0 {
		t.Errorf("%d requests went to a server that is down", n)
	}
	if servers[1].Others.Load() == 0 || servers[2].Others.Load() == 0 {
		t.Error("no requests went to the servers that are up")
	}
	eventually(t, 5*time.Second, "the server is probed, again and again", func() bool { return servers[0].Pings.Load() >= 2 })
	if x.up() {
		t.Error("a probe without a reply closed the breaker")
	}
	servers[0].Mute.Store(false)
	eventually(t, 5*time.Second, "the answer to a probe closes the breaker", x.up)
	pings := servers[0].Pings.Load()
	_, _ = lock.TryAcquire(t.Context())
	eventually(t, 5*time.Second, "the server is asked again", func() bool { return servers[0].Others.Load() > before })
	time.Sleep(2 * probePause)
	if n := servers[0].Pings.Load() - pings; n > 1 {
		t.Errorf("%d probes after the breaker had closed", n)
	}
}

// While a caller waits on an idle server, a connection that has died silently causes one
// late reply, and the next connection shows that the server is up.
func TestADeadConnectionCausesOneLateReply(t *testing.T) {
	m := testserver.New(t)
	x := peers(t, m)[0]
	if err := x.provider.Servers.Call(t.Context(), x.provider.Servers.Plain("", "ping")); err != nil {
		t.Fatal(err)
	}
	x.recordReply(time.Millisecond)
	falls := x.wentDown()
	m.DropNext.Store(true)
	x.addWaiter()
	defer x.removeWaiter()
	pings := m.Pings.Load()
	eventually(t, 10*time.Second, "the server is asked again and again", func() bool { return m.Pings.Load() >= pings+3 })
	select {
	case <-falls:
		t.Error("the server was taken for down")
	default:
	}
}

func TestAllServersAreAskedIfTooFewAreUp(t *testing.T) {
	servers := []*testserver.Server{testserver.New(t), testserver.New(t), testserver.New(t)}
	ps := peers(t, servers...)
	for _, x := range ps[:2] {
		x.recordMisses(1, errors.New("refused"), unreachable)
	}
	_, _ = ps[0].redlock.NewLock("a").TryAcquire(context.Background())
	for i, s := range servers {
		eventually(t, 5*time.Second, "server "+strconv.Itoa(i)+" is asked", func() bool { return s.Others.Load() > 0 })
	}
}

func TestReplyTimeout(t *testing.T) {
	x := peers(t, testserver.New(t))[0]
	if got := x.replyTimeout(); got != firstReplyTimeout {
		t.Errorf("with a server that has never replied: %v, want %v", got, firstReplyTimeout)
	}
	for range 100 {
		x.recordReply(time.Millisecond)
	}
	if got := x.replyTimeout(); got != minReplyTimeout {
		t.Errorf("with a server that is near: %v, want %v", got, minReplyTimeout)
	}
	x.recordMisses(1, errors.New("late"), timedOut)
	if got := x.replyTimeout(); got != 2*minReplyTimeout {
		t.Errorf("after it was late: %v, want %v", got, 2*minReplyTimeout)
	}
	for range 100 {
		x.recordReply(80 * time.Millisecond)
	}
	if got := x.replyTimeout(); got < 300*time.Millisecond || got > 400*time.Millisecond {
		t.Errorf("with a server 80 ms away: %v, want about four round trips", got)
	}
	for range 100 {
		x.recordReply(time.Second)
	}
	if got, most := x.replyTimeout(), x.redlock.opts.Lease/4; got != most {
		t.Errorf("with a server that is slower than a lease allows: %v, want %v", got, most)
	}
}

// Waiters queue on the first server that is up, and on the next if that one fails.
func TestArbiter(t *testing.T) {
	x := peers(t, testserver.New(t), testserver.New(t), testserver.New(t))[0]
	l := x.redlock
	for i := range l.peers {
		if got := l.arbiter(); got != i {
			t.Errorf("with %d servers down: %d", i, got)
		}
		if i == 1 {
			l.peers[i].markNotVoting(time.Minute) // In quarantine.
			continue
		}
		l.peers[i].mu.Lock()
		l.peers[i].down = true
		l.peers[i].mu.Unlock()
	}
	if got := l.arbiter(); got != 1 {
		t.Errorf("with the only server that is up in quarantine: %d, want that one", got)
	}
}

// The observer gets one event when the first server is degraded, and one when the last has recovered.
func TestDegradedIsReportedOnceForAllServers(t *testing.T) {
	var events []core.EventType
	e, err := driver.New(driver.Config{Backend: "redlock", Observer: core.ObserverFunc(func(_ context.Context, ev core.Event) {
		events = append(events, ev.Type)
	})})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	v := peerEngine{e, t.Context(), new(atomic.Int64)}
	for i, typ := range []core.EventType{core.EventDegraded, core.EventDegraded, core.EventRecovered, core.EventRecovered} {
		if v.Observe(t.Context(), core.Event{Type: typ}); len(events) != 1+i/3 {
			t.Fatalf("after %d events of the servers the observer has got %v", i+1, events)
		}
	}
}
