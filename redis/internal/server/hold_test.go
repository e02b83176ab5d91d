package server

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis/internal/testserver"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A hold that cannot be released, because the server is down for longer than the release is
// retried, leaves nothing in the process.
func TestAHoldWhoseReleaseFailsIsUnregistered(t *testing.T) {
	p := unreachableProvider(t, &testOptions{Timeout: 50 * time.Millisecond})
	c := p.Claimer(core.KindLock, "a", 'w', 1)
	over, cancel := context.WithCancel(t.Context())
	cancel()
	for name, ctx := range map[string]context.Context{"refused": t.Context(), "cancelled": over} {
		a := c.newAttempt(true)
		claim, err := c.holdFromGrant(&a, new(wire.Call), Grant{Token: 1, from: time.Now(), duration: time.Minute})
		if err != nil || p.holds.find(a.seq) == nil {
			t.Fatalf("%s: the hold is not known: %v", name, err)
		}
		if err := claim.Release(ctx); err == nil || errors.Is(err, core.ErrLost) {
			t.Errorf("%s: a release without a server: %v", name, err)
		}
		if p.holds.find(a.seq) != nil {
			t.Errorf("%s: the hold is still in the register", name)
		}
	}
}

// A lock whose key was overwritten is lost, also with the error text of Redis 6.
func TestAnOverwrittenLockIsLost(t *testing.T) {
	const wrong = "WRONGTYPE Operation against a key holding the wrong kind of value"
	for _, reply := range []string{wrong + " script: 01, on @user_script:2.", "ERR Error running script (call to f_01): @user_script:2: " + wrong + " "} {
		server := testserver.New(t)
		server.Reply.Store("-" + reply + "\r\n")
		client := goredis.NewClient(&goredis.Options{Addr: server.Addr().String()})
		defer client.Close()
		p, err := newTestProvider(client, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		c := p.Claimer(core.KindLock, "a", 'w', 1)
		a := c.newAttempt(true)
		claim, err := c.holdFromGrant(&a, new(wire.Call), Grant{Token: 1, from: time.Now(), duration: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		if err := claim.Release(t.Context()); !errors.Is(err, core.ErrLost) {
			t.Errorf("%q: %v", reply, err)
		}
	}
}

// A request that was never sent needs no release, and causes no event about a failed
// release.
func TestAnOutageLeavesNothingToRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, _ := testserver.Down(t)
		failed := make(chan core.Event, 100)
		p, err := newTestProvider(client, &testOptions{Observer: core.ObserverFunc(func(_ context.Context, e core.Event) {
			if e.Type == core.EventGiveBackFailed {
				failed <- e
			}
		})})
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range []core.Lock{p.NewLock("a"), p.NewSemaphore("a", 2)} {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			if _, err := l.Acquire(ctx); !errors.Is(err, core.ErrUnavailable) {
				t.Errorf("Acquire: %v", err)
			}
			cancel()
			if _, err := l.TryAcquire(t.Context()); !errors.Is(err, core.ErrUnavailable) {
				t.Errorf("TryAcquire: %v", err)
			}
		}
		time.Sleep(time.Minute)
		if err := p.Close(); err != nil {
			t.Error(err)
		}
		if len(failed) > 0 {
			t.Errorf("%d background releases failed; the last because of %v", len(failed), (<-failed).Err)
		}
		_ = client.Close()
		time.Sleep(2 * time.Second) // The driver has noticed.
	})
}

// A client that the application has closed too early never works again: nobody waits for it,
// and the observer is told which holds were not released.
func TestAClosedClientIsNotWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, _ := testserver.Down(t)
		var left []core.Event
		p, err := newTestProvider(client, &testOptions{Observer: core.ObserverFunc(func(_ context.Context, e core.Event) {
			if e.Type == core.EventGiveBackFailed {
				left = append(left, e)
			}
		})})
		if err != nil {
			t.Fatal(err)
		}
		c := p.Claimer(core.KindLock, "a", 'w', 1)
		a := c.newAttempt(false)
		claim, err := c.holdFromGrant(&a, new(wire.Call), Grant{Token: 7, from: time.Now(), duration: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		_ = client.Close()
		began := time.Now()
		if _, err := p.NewLock("b").Acquire(t.Context()); !errors.Is(err, goredis.ErrClosed) {
			t.Errorf("Acquire: %v", err)
		}
		if err := claim.Release(t.Context()); !errors.Is(err, goredis.ErrClosed) || errors.Is(err, core.ErrLost) {
			t.Errorf("Release: %v", err)
		}
		p.engine.GiveBack(claim.Release)
		if err := p.Close(); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("the calls on a closed client took %v", took)
		}
		if len(left) != 1 || left[0].Name != "a" || left[0].Token != 7 || !errors.Is(left[0].Err, goredis.ErrClosed) {
			t.Errorf("the unreleased holds were reported as %+v", left)
		}
	})
}

// Close waits for an unresponsive server once, not once in each of its steps.
func TestCloseWhileTheServerIsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := goredis.NewClient(&goredis.Options{
			Addr: "127.0.0.1:1", DialerRetries: 1, MaxRetries: -1, ContextTimeoutEnabled: true, DialTimeout: 5 * time.Second, ReadTimeout: 5 * time.Second,
			Dialer: func(context.Context, string, string) (net.Conn, error) {
				here, there := net.Pipe()
				go func() {
					_, _ = io.Copy(io.Discard, there) // Until the client hangs up.
					_ = there.Close()
				}()
				return here, nil
			},
		})
		p, err := newTestProvider(client, nil)
		if err != nil {
			t.Fatal(err)
		}
		p.settings.known.Store(true) // The server has replied before, so the acquire is sent.
		p.settings.servers[nil] = &serverSettings{readAt: time.Now()}
		if _, err := p.NewLock("a").TryAcquire(t.Context()); !errors.Is(err, core.ErrUnavailable) {
			t.Errorf("TryAcquire: %v", err)
		}
		p.subscriber.start()
		time.Sleep(time.Millisecond)
		began := time.Now()
		if err := p.Close(); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("Close took %v", took)
		}
		_ = client.Close()
		time.Sleep(10 * time.Second) // The driver has noticed.
	})
}

// A release is executed and its reply is lost, and then the server is busy. When the server
// replies again it has no such hold, which does not mean that the hold was lost.
func TestALostReleaseReplyIsNotALostHold(t *testing.T) {
	server := testserver.New(t)
	server.CloseNext.Store(true)
	server.Reply.Store("-BUSY Redis is busy running a script\r\n")
	client := goredis.NewClient(&goredis.Options{Addr: server.Addr().String()})
	defer client.Close()
	p, err := newTestProvider(client, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	p.settings.known.Store(true) // As after any acquire.
	c := p.Claimer(core.KindLock, "a", 'w', 1)
	h := c.NewVote(c.newAttempt(false), 1, time.Now())
	if err := h.Release(t.Context()); !errors.Is(err, core.ErrUnavailable) {
		t.Fatalf("a release at a busy server: %v", err)
	}
	server.Reply.Store(":0\r\n")
	if err := h.Release(t.Context()); err != nil {
		t.Errorf("the next Release: %v", err)
	}
}
