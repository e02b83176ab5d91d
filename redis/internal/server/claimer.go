package server

import (
	"context"
	"fmt"
	"strconv"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A Claimer takes one object in one mode.
type Claimer struct {
	p     *Provider
	kind  core.Kind
	name  string
	Keys  script.Keys
	mode  byte // 'w': alone; 'r': with others
	limit int
	leaseScripts

	limits driver.Limits
}

var _ driver.Queuer = (*Claimer)(nil)

// Gate implements driver.Gated. The gate is in the same slot as the semaphore.
func (c *Claimer) Gate() driver.Claimer { return c.p.Claimer(script.KindGate, c.name, 'w', 1) }

// An Attempt is one acquire. Its token identifies it at the server, so every request
// for it, however often it is sent, concerns this attempt alone.
type Attempt struct {
	seq         uint64
	script.Part      // its token, and its record in the queue
	subscribed  bool // the process receives messages
	single      bool // the attempt never queues
}

func (c *Claimer) newAttempt(push bool) Attempt { return c.attemptOf(c.p.seq.Add(1), push) }

// NumberedAttempt returns the attempt of that number, which the caller has chosen.
func (c *Claimer) NumberedAttempt(seq uint64) Attempt { return c.attemptOf(seq, c.p.subscriber.live()) }

func (c *Claimer) attemptOf(seq uint64, push bool) Attempt {
	b := append(make([]byte, 0, 64), c.p.id...)
	b = strconv.AppendUint(append(b, '|'), seq, 36)
	token := len(b)
	b = strconv.AppendInt(append(b, '|', c.mode, '|'), int64(c.limit), 10)
	if push {
		b = append(b, "|1"...)
	} else {
		b = append(b, "|0"...)
	}
	record := string(b)
	return Attempt{seq: seq, Part: script.Part{Token: record[:token], Record: record}, subscribed: push}
}

// An AcquireReply is the parsed reply of an acquire script.
type AcquireReply struct {
	call     *wire.Call
	repeated bool  // an earlier request, whose reply was lost, may have been executed
	Status   int64 // one of the constants below; any other: the request was too late
	Fence    uint64
	Now      int64  // the server's time, ms
	Server   string // of a RedLock: the name in its guard
	Slot     int64  // of a RedLock's semaphore: that was granted, or that the holder has

	// If it is held elsewhere:
	Left        time.Duration // until a holder's lease ends, or the server grants again; negative: never, or nobody holds
	ticket      int64         // in the queue, if the attempt queues
	rank        int64
	Holder      string
	HolderFence uint64 // the holder's fencing token

	Limit int64 // of a semaphore, as another process last used it; 0: none has
}

// The statuses of an AcquireReply.
const (
	ReplyGranted     = 1
	ReplyHeld        = 0
	ReplyInGrace     = -2 // see Provider.GraceReason
	ReplyQuarantined = -3 // the server of a RedLock gives no vote yet
)

// ParseAcquireReply parses the reply of an acquire script.
func ParseAcquireReply(call *wire.Call) AcquireReply {
	r := call.Reply()
	reply := AcquireReply{call: call, repeated: call.Repeated, Status: r.Int(0), Now: r.Int(2)}
	if reply.Status == ReplyGranted {
		reply.Fence, reply.Limit, reply.Server, reply.Slot = uint64(r.Int(1)), r.Int(3), r.Text(4), r.Int(5)
		return reply
	}
	reply.Left = time.Duration(r.Int(1)) * time.Millisecond
	reply.ticket, reply.rank = r.Int(3), r.Int(4)
	reply.Holder, reply.HolderFence = r.Text(5), uint64(r.Int(6))
	reply.Limit, reply.Server, reply.Slot = r.Int(7), r.Text(8), r.Int(9)
	return reply
}

// Claim implements driver.Claimer.
func (c *Claimer) Claim(ctx context.Context) (driver.Claim, error) {
	a := c.newAttempt(false)
	a.single = true
	ctx, stop := c.p.untilClosed(ctx)
	defer stop()
	reply, err := c.request(ctx, &a, "")
	if err != nil {
		return nil, err
	}
	if reply.Status == ReplyGranted {
		return c.holdFromReply(&a, reply)
	}
	c.p.lateRequests.attemptEnds(c, a.Token)
	return nil, c.HeldError(ctx, reply)
}

// request sends an attempt. With a ticket, the attempt queues if the object is held elsewhere. If
// request fails, or ctx ends, everything that the attempt has taken or may still take is released
// in the background.
func (c *Claimer) request(ctx context.Context, a *Attempt, ticket string) (AcquireReply, error) {
	queued := ticket != "" && ticket != script.NewTicket // by an earlier request
	leave := func() {
		back := *a
		c.p.engine.GiveBack(func(ctx context.Context) error { return c.CancelAttempt(ctx, back) })
	}
	repeated := false
	for tries := 0; ; tries++ {
		call := c.send(ctx, a, ticket, tries == 0)
		err := call.Wait(ctx)
		// If it has been sent before, that request may have been executed. This stays
		// true for the calls that follow a reply of "too late".
		repeated = repeated || !wire.IsContextError(ctx, err) && call.Repeated
		queued = queued || repeated
		if err != nil {
			switch {
			case wire.IsContextError(ctx, err) || wire.MaybeExecuted(err):
				c.cancelInBackground(*a, call, queued)
			case queued: // This request has done nothing.
				leave()
			}
			return AcquireReply{}, c.p.explain.DiagnoseContext(ctx, err)
		}
		if fence, ok := call.Result.(int64); ok {
			call.RecordTime(fence / 1000)
			return AcquireReply{call: call, Status: ReplyGranted, Fence: uint64(fence), Now: fence / 1000}, nil
		}
		reply := ParseAcquireReply(call)
		call.RecordTime(reply.Now)
		if reply.Status >= ReplyHeld {
			reply.repeated = repeated
			c.limits.Compare(ctx, c.p.engine, c.name, reply.Fence, c.limit, int(reply.Limit))
			return reply, nil
		}
		// Unless the server holds back grants, its clock has moved since its last reply, or this
		// request took too long. The reply has the server's time, so try again.
		retry, err := true, c.p.explain(Unreachable, "", fmt.Errorf("a request reached the server more than %v late, three times", c.p.opts.Timeout))
		if reply.Status == ReplyInGrace {
			retry, err = c.p.GraceReason(call, reply.Left)
		}
		if retry && tries < 2 {
			continue
		}
		if queued {
			leave()
		}
		return AcquireReply{}, err
	}
}

// newCall returns a call of a script that may grant the object.
func (c *Claimer) newCall(s *wire.Script, keys []string, args ...any) *wire.Call {
	call := c.p.Servers.Script(s, keys, args...)
	c.noteLease()
	call.Lease = c.longestLease()
	return call
}

// send sends one request of an attempt. A request that follows a reply of "too late" must not be
// direct: a direct call has only milliseconds to reach the server, and may be late again.
func (c *Claimer) send(ctx context.Context, a *Attempt, ticket string, direct bool) *wire.Call {
	keys := c.Keys[:]
	if c.importToken != "" {
		keys = append(keys, c.p.space.ImportedKey(keys[script.StateKey]), c.p.space.GuardKey(keys[script.StateKey]))
	}
	call := c.newCall(c.Acquire, keys)
	call.UntilArg, call.Direct = 2, direct
	call.WaitReplicas = c.p.opts.ReplicaAcks > 0
	mergeable := !call.WaitReplicas && !c.custom && call.Lease <= c.p.opts.Lease
	switch {
	case c.ScriptSet == c.p.shared:
		call.Args = c.args([]any{a.Token, nil, ticket, a.Record, string(c.mode), strconv.Itoa(c.limit)})
	case ticket == "" && mergeable:
		a.Form, call.Part = script.FormTry, &a.Part
	case ticket == script.NewTicket && mergeable:
		a.Form, call.Part = script.FormQueue, &a.Part
		if a.subscribed {
			a.Form = script.FormQueueSubscribed
		}
	default:
		call.Args = c.args([]any{a.Token, nil, ticket, a.Record})
	}
	call.Deadline, _ = ctx.Deadline()
	c.p.SendAcquire(call)
	return call
}

// cancelInBackground cancels an attempt whose outcome is unknown or no longer wanted.
//
// The cancellation may overtake the attempt: a server that was frozen executes the requests of
// its connections in any order. So one cancellation is sent as soon as the call has ended. If the
// call got no reply, another one is sent when the attempt is so old that the server refuses it.
// If an earlier request has queued the attempt, it is cancelled whatever the outcome of this
// call.
func (c *Claimer) cancelInBackground(a Attempt, call *wire.Call, queued bool) {
	c.p.engine.GiveBack(func(ctx context.Context) error {
		if err := call.Wait(ctx); err != nil && wire.IsContextError(ctx, err) {
			return err
		}
		refused := call.Err != nil && !wire.MaybeExecuted(call.Err) || call.Err == nil && ParseAcquireReply(call).Status < ReplyHeld
		if refused && !queued && !call.Repeated {
			return nil
		}
		if err := c.CancelAttempt(ctx, a); err != nil || refused || call.Err == nil {
			return err
		}
		left := time.Until(call.Expires.Add(limitMargin))
		if err := driver.Sleep(ctx, left); err != nil {
			return err
		}
		return c.CancelAttempt(ctx, a)
	})
}

// CancelAttempt cancels an attempt at the server.
func (c *Claimer) CancelAttempt(ctx context.Context, a Attempt) error {
	c.p.lateRequests.attemptEnds(c, a.Token)
	return c.sendCancel(ctx, a)
}

// sendCancel is CancelAttempt for an attempt whose owner has ended it already.
func (c *Claimer) sendCancel(ctx context.Context, a Attempt) error {
	args := []any{a.Token, a.Record}
	if c.ScriptSet == c.p.shared {
		args = append(args, string(c.mode))
	}
	err := c.p.Servers.Call(ctx, c.newCall(c.Cancel, c.Keys[:], args...))
	if err != nil && goredis.HasErrorPrefix(err, "WRONGTYPE") {
		return nil // Another program's data is in the key, and the script has already left the queue.
	}
	return err
}

// holderID returns the provider that holds the object, if it is one of ours.
func (a AcquireReply) holderID() (inst string, ours bool) { return script.ProviderOf(a.Holder) }

// HeldError returns the error that says who holds the object. It may have to ask the
// server for the owner.
func (c *Claimer) HeldError(ctx context.Context, reply AcquireReply) error {
	if inst, ours := reply.holderID(); ours {
		return c.heldError(reply, c.p.owners.lookup(ctx, inst))
	}
	return c.heldError(reply, core.Owner{})
}

// heldError is HeldError for an owner that is already known.
func (c *Claimer) heldError(reply AcquireReply, owner core.Owner) error {
	if reply.Holder == "" {
		return core.ErrNotAcquired // Free, but others are first in the queue.
	}
	if _, ours := reply.holderID(); !ours {
		return &core.HeldError{Holder: core.Holder{}} // SET NX of another program.
	}
	h := core.Holder{Owner: owner, Shared: c.shared(), Token: reply.HolderFence, Since: grantTime(reply.HolderFence)}
	if reply.Left > 0 {
		h.Until = time.UnixMilli(reply.Now).Add(reply.Left)
	}
	return &core.HeldError{Holder: h}
}

// grantTime returns when a fencing token was generated, or zero if the server no longer has it.
func grantTime(token uint64) time.Time {
	if token == 0 {
		return time.Time{}
	}
	return time.UnixMicro(int64(token))
}

func (c *Claimer) shared() bool { return c.kind == core.KindRWLock && c.mode == 'r' }

// NewWaiter puts an attempt into the local queue of the object before its request is sent. ticket is
// that of its last place, or 0.
func (c *Claimer) NewWaiter(a Attempt, ticket int64) *Waiter {
	l := &c.p.queues
	w := l.register(c, a, ticket)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.enqueue(w)
	return w
}

// NewVote returns the hold of an attempt that the server has given its vote, by a request that
// was sent at from. From now on messages about the attempt find it.
func (c *Claimer) NewVote(a Attempt, fence uint64, from time.Time) *Hold {
	h := c.newHold(&a, Grant{Fence: fence, from: from, duration: c.p.opts.Lease})
	c.p.holds.add(h)
	return h
}

func (c *Claimer) newHold(a *Attempt, g Grant) *Hold {
	return &Hold{c: c, seq: a.seq, single: a.single, Part: script.Part{Form: script.FormRelease, Token: a.Token}, fence: g.Fence, from: g.from, duration: g.duration}
}

// WithLease implements driver.Termed.
func (c *Claimer) WithLease(lease time.Duration) (driver.Claimer, error) {
	return c.withLease(lease, false)
}

func (c *Claimer) withLease(lease time.Duration, fixedTime bool) (driver.Claimer, error) {
	if most := c.p.opts.MaxLease; lease > most {
		return nil, errclass.Invalid("the lease is %v; it must be at most %v, unless %v is as long as the lease", lease, most, core.Option("TokenRetention"))
	}
	other := c.p.Claimer(c.kind, c.name, c.mode, c.limit)
	if lease == c.p.opts.Lease {
		return other, nil
	}
	scripts := c.p.customLease()
	other.leaseScripts = leaseScripts{ScriptSet: c.ScriptSet, lease: lease.Truncate(time.Millisecond), custom: true, Acquire: scripts.acquire[c.ScriptSet], Extend: scripts.extend[c.ScriptSet]}
	other.fixedTime = fixedTime
	if c.p.opts.Latency != nil && !fixedTime {
		c.p.opts.Latency.AllowLease(lease)
	}
	other.noteLease()
	return other, nil
}

// Wait implements driver.Queuer. The waiter queues at the server, and the release
// that grants it the object also notifies it.
//
// Messages need a subscription, which the first waiter of a provider starts after it
// has got its place in the queue. So an acquire that nobody contends with needs no
// subscription, and a waiter does not lose its turn by subscribing.
func (c *Claimer) Wait(ctx context.Context, busy func(error)) (driver.Claim, error) {
	p := c.p
	w := p.queues.register(c, c.newAttempt(p.subscriber.live()), 0)
	ctx, stop := p.untilClosed(ctx)
	defer stop()
	defer func() { w.Leave() }()
	pause := driver.Backoff{Min: 50 * time.Millisecond, Max: time.Second}
	var asked, named bool
	last := beforeDeadline(ctx)
requests:
	for {
		reply, err := w.sendRequest(ctx)
		var g Grant
		var gotGrant bool
		switch {
		case err == nil && reply.Status == ReplyGranted && !asked && c.arrivedLate(reply):
			asked = true
			w.ensureTicket(reply.Fence)
			continue // The same attempt gets it again, for a whole lease.
		case err == nil && reply.Status == ReplyGranted:
			return c.holdFromReply(&w.Attempt, reply)
		case err == nil:
			p.subscriber.start()
			if busy != nil && !named {
				g, gotGrant = w.reportHolder(ctx, reply, busy)
				named = true
			}
			pause.Reset()
		case wire.IsContextError(ctx, err):
			return nil, err
		case !errclass.IsTransient(err) || p.Servers.ClientClosed(err):
			return nil, err
		default:
			if busy != nil {
				busy(err)
			}
			named = false
			// The server is down for the moment. The outcome of this attempt may be
			// unknown, and it is being cancelled. A new attempt takes its place in
			// the queue, which the ticket keeps.
			w.Leave()
			w = p.queues.register(c, c.newAttempt(w.subscribed), w.Ticket())
			w.lastErr = err // No poll knows this waiter yet.
			if driver.Sleep(ctx, pause.Next()) != nil {
				return nil, w.contextError(ctx)
			}
			continue
		}
		w.PollUntil(ctx)
		for !gotGrant {
			select {
			case g, gotGrant = <-w.Grants:
			case <-w.Outage:
				if busy != nil {
					busy(w.errorOr(core.ErrNotAcquired))
				}
				named = false // The next reply is reported.
			case <-w.Recheck:
				continue requests
			case <-last:
				named = false
				continue requests // The same attempt learns who holds the object now.
			case <-ctx.Done():
				c.cancelInBackground(w.Attempt, reply.call, true)
				return nil, w.contextError(ctx)
			}
		}
		// Any other grant that is still ours goes to the same attempt again.
		if !g.Stale() && c.trustsHandOver() && w.renewIfAtRisk(ctx, &g, reply) {
			return w.confirm(ctx, reply.call, g)
		}
	}
}

// trustsHandOver reports whether a waiter may rely on a grant that another call has made. A server
// that may have forgotten holds grants nothing for the lease of that call, which may be the
// provider's. Only the waiter's own acquire is sure to know a longer lease.
func (c *Claimer) trustsHandOver() bool {
	if c.longestLease() <= c.p.opts.Lease {
		return true
	}
	return !c.p.opts.Quarantine && c.p.settings.evictionsOf(c.Keys[script.StateKey]).policy == ""
}

// beforeDeadline returns a channel that receives once, shortly before the deadline of a wait. The
// waiter then asks again, so that its error does not name a holder that has long gone.
func beforeDeadline(ctx context.Context) <-chan time.Time {
	at, ends := ctx.Deadline()
	if !ends {
		return nil
	}
	left := time.Until(at)
	return time.After(left - min(left/4, 200*time.Millisecond))
}

// arrivedLate reports whether the server stalled for so long that little is left of the grant's
// lease, which is counted from before the request.
func (c *Claimer) arrivedLate(reply AcquireReply) bool {
	return Grant{from: reply.call.Sent, duration: c.lease}.Stale()
}

// holdFromReply returns the hold of an attempt that was granted by a reply.
func (c *Claimer) holdFromReply(a *Attempt, reply AcquireReply) (driver.Claim, error) {
	return c.holdFromGrant(a, reply.call, Grant{Fence: reply.Fence, from: reply.call.Sent, duration: c.lease})
}

// holdFromGrant returns the hold of a grant. call is the last request of the attempt; with
// ReplicaAcks it has the number of replicas that know the hold.
func (c *Claimer) holdFromGrant(a *Attempt, call *wire.Call, g Grant) (driver.Claim, error) {
	h := c.newHold(a, g)
	if err := c.checkReplicas(call); err != nil {
		c.p.engine.GiveBack(h.Release)
		return nil, err
	}
	c.p.holds.add(h)
	return h, nil
}

// checkReplicas returns an error if fewer replicas than the options demand have
// what the call wrote, or if the server did not say how many.
func (c *Claimer) checkReplicas(call *wire.Call) error {
	want := int64(c.p.opts.ReplicaAcks)
	if want == 0 || call.ReplicasErr == nil && call.Replicas >= want {
		return nil
	}
	if call.ReplicasErr != nil {
		return c.p.explain.Diagnose(call.ReplicasErr)
	}
	err := fmt.Errorf("%d of %d replicas acknowledged the lock within %v", call.Replicas, want, c.p.opts.ReplicaTimeout)
	return c.p.explain(NoReplicas, "the lock was released", err)
}

// InspectCall makes the call that asks for the holders and waiters of the object, up to most of
// each.
func (c *Claimer) InspectCall(most int) *wire.Call {
	return c.p.Servers.Script(c.Inspect, c.Keys[:], most)
}
