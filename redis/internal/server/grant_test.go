package server

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/testserver"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// The validity of a pushed grant is counted from a time before the grant was made, however
// the server's clock has changed since its last reply.
func TestAGrantIsNeverDatedLaterThanItWasMade(t *testing.T) {
	const term = 3 * time.Second
	now := time.Now()
	for name, c := range map[string]struct {
		asked  time.Duration // before now
		reply  time.Duration // before now; the last reply with the server's time
		made   time.Duration // before now
		ahead  time.Duration // by which the clock was set since the reply; negative: back
		back   time.Duration // by which it was set back between the grant and the reply
		trusts bool          // enough of it is left to use it
	}{
		"right clock, just asked":     {asked: 10 * time.Millisecond, reply: time.Minute, made: time.Millisecond, trusts: true},
		"right clock, asked long ago": {asked: time.Minute, reply: 5 * time.Second, made: time.Millisecond, trusts: true},
		"late":                        {asked: time.Minute, reply: 5 * time.Second, made: 2900 * time.Millisecond},
		"set ahead, just asked":       {asked: 700 * time.Millisecond, reply: time.Minute, made: 600 * time.Millisecond, ahead: 10 * time.Second, trusts: true},
		"set ahead, asked long ago":   {asked: time.Minute, reply: 5 * time.Second, made: 2500 * time.Millisecond, ahead: 10 * time.Second},
		"set back after the grant":    {asked: time.Minute, reply: time.Second, made: 4 * time.Second, back: 3 * time.Second},
		"runs fast":                   {asked: time.Minute, reply: time.Minute, made: time.Second, ahead: 590 * time.Millisecond, trusts: true},
		"set back":                    {asked: time.Minute, reply: 5 * time.Second, made: time.Millisecond, ahead: -10 * time.Second},
	} {
		const server = 1_700_000_000_000 // its time at now, before it was set
		n := new(wire.Clock)
		n.Record(now.Add(-c.reply), now.Add(-c.reply), server-(c.reply+c.back).Milliseconds())
		before := lastRefusal{now.Add(-c.asked), server - c.asked.Milliseconds()}
		from, seems := estimateGrantTime(now, before, term, server+(c.ahead-c.made).Milliseconds(), n)
		if from.After(now.Add(-c.made)) {
			t.Errorf("%s: made %v ago, and valid from %v ago", name, c.made, now.Sub(from))
		}
		if seems.After(now) {
			t.Errorf("%s: the grant is dated %v from now", name, seems.Sub(now))
		}
		if g := (Grant{from: from, duration: term}); g.Stale() == c.trusts {
			t.Errorf("%s: valid for %v more, stale: %v", name, from.Add(term).Sub(now), g.Stale())
		}
	}
}

// A grant from a process whose claim time is longer than our lease is valid only for our
// lease: the first renewal shortens it to that.
func TestAGrantLastsALeaseAtMost(t *testing.T) {
	p := unreachableProvider(t, &testOptions{Lease: time.Second})
	c := p.Claimer("lock", "a", 'w', 1)
	w := c.NewWaiter(c.newAttempt(true), 0)
	defer w.Leave()
	p.queues.handleGrantMessage(w.seq, 7, time.Now().UnixMilli(), 3000, c.Keys[script.StateKey])
	if g := <-w.Grants; g.duration != p.opts.Lease {
		t.Errorf("a grant for 3s is valid for %v, and the lease is %v", g.duration, p.opts.Lease)
	}
	p.queues.handleGrantMessage(w.seq, 7, time.Now().UnixMilli(), 300, c.Keys[script.StateKey])
	if g := <-w.Grants; g.duration != 300*time.Millisecond {
		t.Errorf("a grant for 300ms is valid for %v", g.duration)
	}
}

// A grant that was made before the server replied that the attempt is queued is an earlier,
// expired grant of the same attempt. It is ignored, whether it arrives after that reply or
// is already pending when the reply arrives.
func TestAGrantOlderThanTheLastRefusalIsIgnored(t *testing.T) {
	p := unreachableProvider(t, nil)
	c := p.Claimer("lock", "a", 'w', 1)
	w := c.NewWaiter(c.newAttempt(true), 0)
	defer w.Leave()
	grants, rechecks := func() int { return len(w.Grants) }, func() int { return len(w.Recheck) }
	for _, step := range []struct {
		what             string
		do               func()
		grants, rechecks int
	}{
		{"the first reply", func() { w.Queued(AcquireReply{call: &wire.Call{Sent: time.Now()}, Now: 5000, ticket: 1}) }, 0, 0},
		{"a grant older than that reply", func() { p.queues.handleGrantMessage(w.seq, 7, 1000, 3000, c.Keys[script.StateKey]) }, 0, 1},
		{"a grant found by an older poll", func() { p.queues.handlePolledGrant(w, 7, time.Now(), 4000, 3*time.Second) }, 0, 1},
		{"a grant as old as that reply", func() { p.queues.handleGrantMessage(w.seq, 8, 5000, 3000, c.Keys[script.StateKey]) }, 1, 0},
		{"a reply older than that grant", func() { p.queues.recordStillWaiting(w, time.Now(), 4500) }, 1, 0},
		{"a newer poll: still queued", func() { p.queues.recordStillWaiting(w, time.Now(), 6000) }, 0, 1},
		{"another grant", func() { p.queues.handleGrantMessage(w.seq, 9, 6001, 3000, c.Keys[script.StateKey]) }, 1, 0},
		{"a newer reply: still queued", func() { w.Queued(AcquireReply{call: &wire.Call{Sent: time.Now()}, Now: 7000, ticket: 1}) }, 0, 1},
	} {
		select {
		case <-w.Recheck:
		default:
		}
		if step.do(); grants() != step.grants || rechecks() != step.rechecks {
			t.Errorf("after %s, at %d: %d grants to take in and %d times to ask again; want %d and %d",
				step.what, w.refusedAt, grants(), rechecks(), step.grants, step.rechecks)
		}
	}
}

// A request that was delivered twice may have had a grant in between, so its reply does
// not make a grant any newer.
func TestAGrantIsNotDatedByARepeatedRequest(t *testing.T) {
	p := unreachableProvider(t, nil)
	c := p.Claimer("lock", "a", 'w', 1)
	for _, repeated := range []bool{false, true} {
		w := c.NewWaiter(c.newAttempt(true), 0)
		w.lastRefusal.sent = w.lastRefusal.sent.Add(-time.Minute)
		sent := time.Now()
		w.Queued(AcquireReply{call: &wire.Call{Sent: sent}, repeated: repeated, Now: 5000, ticket: 1})
		p.queues.handleGrantMessage(w.seq, 7, 5001, 3000, c.Keys[script.StateKey])
		if g := <-w.Grants; g.from.Before(sent) != repeated {
			t.Errorf("repeated: %t; the grant is valid from %v before the request", repeated, sent.Sub(g.from))
		}
		w.Leave()
	}
}

// A delayed message of an earlier grant creates no hold while another process
// holds the lock.
func TestALateMessageOfAnEarlierGrant(t *testing.T) {
	c := testserver.Client(t)
	o := &testOptions{Namespace: "late" + script.NewProviderID()}
	var ps [2]*testProvider
	for i := range ps {
		p, err := newTestProvider(c, o)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		ps[i] = p
	}
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	held, err := ps[0].NewLock("a").Acquire(ctx)
	if err != nil {
		t.Fatal(err)
	}
	got := make(chan core.Handle, 1)
	go func() {
		h, err := ps[1].NewLock("a").Acquire(ctx)
		if err != nil {
			t.Error(err)
		}
		got <- h
	}()
	state, channel := ps[1].space.Keys(core.KindLock, "a")[script.StateKey], ps[1].channel(ps[1].id)
	for c.ZCard(ctx, state+":q").Val() != 1 || !ps[1].subscriber.live() {
		if ctx.Err() != nil {
			t.Fatal("the waiter does not queue, or does not listen")
		}
		time.Sleep(time.Millisecond)
	}
	record := c.ZRange(ctx, state+":q", 0, 0).Val()[0]
	was := time.Now().Add(-time.Minute).UnixMilli()
	late := fmt.Sprintf("G|%s|7|%d|3000|%s", strings.Split(record, "|")[1], was, state)
	if n, err := c.Publish(ctx, channel, late).Result(); n != 1 || err != nil {
		t.Fatalf("%d subscribers received the message: %v", n, err)
	}
	if err := c.Publish(ctx, channel, "P|1000000").Err(); err != nil {
		t.Fatal(err)
	}
	for seen := int64(0); seen < 1000000; time.Sleep(time.Millisecond) {
		if ctx.Err() != nil {
			t.Fatal("the message did not come")
		}
		ps[1].subscriber.mu.Lock()
		seen = ps[1].subscriber.seenProbe
		ps[1].subscriber.mu.Unlock()
	}
	if err := held.Release(ctx); err != nil {
		t.Fatal(err)
	}
	h := <-got
	if h == nil {
		return
	}
	if h.Token() <= held.Token() {
		t.Errorf("a hold with the token %d began during the hold with the token %d", h.Token(), held.Token())
	}
	if err := h.Release(ctx); err != nil {
		t.Error(err)
	}
}

// unreachableProvider returns a provider whose server is unreachable.
func unreachableProvider(t *testing.T, o *testOptions) *testProvider {
	t.Helper()
	client := goredis.NewClient(&goredis.Options{Addr: locktest.Refusing(t)})
	t.Cleanup(func() { _ = client.Close() })
	p, err := newTestProvider(client, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close() })
	return p
}

// If a poll finds a grant that is about to expire, the waiter requests the lock again. If it
// finds one that lasts longer than a lease, the grant is valid only for a lease.
func TestAGrantThatAPollHasFound(t *testing.T) {
	p := unreachableProvider(t, nil)
	c := p.Claimer("lock", "a", 'w', 1)
	w := c.NewWaiter(c.newAttempt(true), 0)
	defer w.Leave()
	sent := time.Now().Add(-time.Second)
	p.queues.handlePolledGrant(w, 7, sent, 1000, 20*time.Millisecond)
	if len(w.Recheck) != 1 || len(w.Grants) != 0 {
		t.Error("a grant with 20 ms left is used as it is")
	}
	<-w.Recheck
	p.queues.handlePolledGrant(w, 7, sent, 1000, time.Hour) // The server's clock was set back.
	if len(w.Recheck) != 0 || len(w.Grants) != 1 {
		t.Fatal("a grant was not passed on")
	}
	if g := <-w.Grants; !g.from.Equal(sent) || g.duration != p.opts.Lease {
		t.Errorf("the grant is valid from %v after the poll was sent, for %v", g.from.Sub(sent), g.duration)
	}
}
