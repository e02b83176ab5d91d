package server

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// The subscriber backs off from a server that is down, also while Close waits for releases.
func TestTheSubscriberPausesWhileCloseWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, dials := testserver.Down(t)
		p, err := newTestProvider(client, nil)
		if err != nil {
			t.Fatal(err)
		}
		p.subscriber.start()
		<-dials
		_ = p.core.Close() // The first thing that Close does.
		for len(dials) > 0 {
			<-dials
		}
		if time.Sleep(10 * minPause); len(dials) == 0 || len(dials) > 10 {
			t.Errorf("%d dials in ten of the shortest pauses", len(dials))
		}
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	})
}

// A client that the application has closed too early is like a server that is down.
func TestTheSubscriberOfAClosedClient(t *testing.T) {
	client, dials := testserver.Down(t)
	degraded := make(chan struct{}, 1)
	p, err := newTestProvider(client, &testOptions{Observer: core.ObserverFunc(func(_ context.Context, e core.Event) {
		if e.Type == core.EventDegraded {
			degraded <- struct{}{}
		}
	})})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	_ = client.Close()
	p.subscriber.start()
	select {
	case <-degraded:
	case <-time.After(20 * time.Second):
		t.Errorf("the observer was not notified, after %d dials", len(dials))
	}
}

// If PUBLISH is denied, no messages arrive although there is a subscription: waiters poll
// until it is allowed again.
func TestWaitersPollWhilePublishIsDenied(t *testing.T) {
	client, _ := testserver.Down(t)
	events := make(chan core.EventType, 3)
	p, err := newTestProvider(client, &testOptions{Observer: core.ObserverFunc(func(_ context.Context, e core.Event) { events <- e.Type })})
	if err != nil {
		t.Fatal(err)
	}
	r := &p.subscriber
	r.subscribed = true
	r.handleProbeResult(-2)
	if e := <-events; r.live() || e != core.EventDegraded {
		t.Errorf("a PUBLISH that is refused: live is %v, and the observer got %v", r.live(), e)
	}
	r.handleProbeResult(-1)
	if r.live() {
		t.Error("a poll without a probe counts as one that was permitted")
	}
	r.handleProbeResult(1)
	if e := <-events; !r.live() || e != core.EventRecovered {
		t.Errorf("a PUBLISH that is permitted: live is %v, and the observer got %v", r.live(), e)
	}
	if err := p.Close(); err != nil {
		t.Error(err)
	}
}

// Otherwise a grant could pass to the next waiter between two polls.
func TestAWaiterWithoutMessagesPollsSeveralTimesInTheClaimTime(t *testing.T) {
	p := unreachableProvider(t, nil)
	p.opts.Claim = 150 * time.Millisecond
	var q waitQueue
	for range 10 {
		if d := p.queues.nextPoll(&q, queueStatus{weAreFirst: true, leaseLeft: time.Hour}); d > p.opts.Claim/3 {
			t.Errorf("the next poll comes after %v", d)
		}
	}
}

// A subscription that the driver is reconnecting, which may be slow, is replaced without
// waiting for the reconnect: the replacement happens in a poll, on which all waiters depend.
func TestAPollDoesNotWaitForASubscription(t *testing.T) {
	dials, fail := make(chan struct{}, 1), make(chan struct{})
	client := goredis.NewClient(&goredis.Options{
		DialerRetries: 1,
		Dialer: func(context.Context, string, string) (net.Conn, error) {
			dials <- struct{}{}
			<-fail
			return nil, errors.New("it is down")
		},
	})
	defer client.Close()
	p, err := newTestProvider(client, nil)
	if err != nil {
		t.Fatal(err)
	}
	sub := client.Subscribe(t.Context())
	go func() { _ = sub.Subscribe(context.Background(), "a") }()
	<-dials
	p.subscriber.sub, p.subscriber.subscribed = sub, true
	polled := make(chan struct{})
	go func() {
		defer close(polled)
		p.subscriber.handleProbeResult(0)
	}()
	select {
	case <-polled:
	case <-time.After(10 * time.Second):
		t.Error("a poll waits for the driver to connect")
	}
	close(fail)
	<-polled
	if p.subscriber.live() {
		t.Error("the subscriber counts as live although no messages arrive")
	}
	if err := p.Close(); err != nil {
		t.Error(err)
	}
}
