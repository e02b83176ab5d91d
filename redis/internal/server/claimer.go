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
	provider *Provider
	kind     core.Kind
	name     string
	Keys     script.Keys
	mode     byte // 'w': exclusive; 'r': shared with other holders
	limit    int  // the most holders at a time; 0: no limit
	leaseScripts

	limits driver.Limits // reports other processes that use a semaphore with another limit
}

var _ driver.Queuer = (*Claimer)(nil)

// Gate implements driver.Gated. The gate is in the same hash slot as the semaphore.
func (c *Claimer) Gate() driver.Claimer { return c.provider.Claimer(script.KindGate, c.name, 'w', 1) }

// An Attempt is one acquire. Its ID identifies it at the server, so every request
// for it, however often it is sent, concerns this attempt alone.
type Attempt struct {
	seq         uint64 // unique within the provider; pub/sub messages name the attempt by this number
	script.Part        // its ID, and its record in the queue
	subscribed  bool   // the process receives pub/sub messages
	neverQueues bool   // the attempt fails at once if the object is held
}

// The values of the parameter subscribed.
const (
	withSubscription    = true
	withoutSubscription = false
)

func (c *Claimer) newAttempt(subscribed bool) Attempt {
	return c.attemptOf(c.provider.seq.Add(1), subscribed)
}

// NumberedAttempt returns the attempt of that number, which the caller has chosen.
func (c *Claimer) NumberedAttempt(seq uint64) Attempt {
	return c.attemptOf(seq, c.provider.subscriber.live())
}

// attemptOf builds the attempt with the number seq. Its record in the server's queue is
// "providerID|seq|mode|limit|subscribed", and its ID is the first two of these fields.
func (c *Claimer) attemptOf(seq uint64, subscribed bool) Attempt {
	b := append(make([]byte, 0, 64), c.provider.id...)
	b = append(b, '|')
	b = strconv.AppendUint(b, seq, 36)
	idLen := len(b)

	b = append(b, '|', c.mode, '|')
	b = strconv.AppendInt(b, int64(c.limit), 10)
	if subscribed {
		b = append(b, "|1"...)
	} else {
		b = append(b, "|0"...)
	}
	record := string(b)
	return Attempt{seq: seq, AttemptID: record[:idLen], Record: record, subscribed: subscribed}
}

// An AcquireReply is the parsed reply of an acquire script.
type AcquireReply struct {
	call     *wire.Call
	repeated bool  // an earlier request, whose reply was lost, may have been executed
	Status   int64 // one of the constants below; any other: the request was too late
	Token    uint64
	Now      int64  // the server's time, ms
	Server   string // of a RedLock: the name in its guard
	Permit   int64  // of a RedLock's semaphore: the number of the permit that was granted, or that the holder has

	// If it is held elsewhere:
	Left        time.Duration // until a holder's lease ends, or the server grants again; negative: never, or nobody holds
	ticket      int64         // in the queue, if the attempt queues
	rank        int64         // the number of waiters ahead
	Holder      string        // a holder's attempt ID, the value that another program has set, or "" if nobody holds
	HolderToken uint64        // the holder's fencing token

	Limit int64 // of a semaphore, as another process last used it; 0: none has
}

// The statuses of an AcquireReply.
const (
	ReplyGranted     = 1
	ReplyHeld        = 0
	ReplyInGrace     = -2 // see Provider.GraceReason
	ReplyQuarantined = -3 // the server of a RedLock gives no vote yet
)

// ParseAcquireReply parses the reply of an acquire script. The reply is an array, whose layout depends on whether
// the object was granted; the header of each *_acquire.lua describes it.
func ParseAcquireReply(call *wire.Call) AcquireReply {
	fields := call.Reply()
	reply := AcquireReply{call: call, repeated: call.Repeated, Status: fields.Int(0), Now: fields.Int(2)}
	if reply.Status == ReplyGranted {
		reply.Token = uint64(fields.Int(1))
		reply.Limit = fields.Int(3)
		reply.Server = fields.Text(4)
		reply.Permit = fields.Int(5)
		return reply
	}
	reply.Left = time.Duration(fields.Int(1)) * time.Millisecond
	reply.ticket = fields.Int(3)
	reply.rank = fields.Int(4)
	reply.Holder = fields.Text(5)
	reply.HolderToken = uint64(fields.Int(6))
	reply.Limit = fields.Int(7)
	reply.Server = fields.Text(8)
	reply.Permit = fields.Int(9)
	return reply
}

// rejected reports whether the script has neither granted nor queued anything, because the request came too late
// or the server grants nothing at present. Scripts reply a negative status for all such cases.
func (a AcquireReply) rejected() bool { return a.Status < 0 }

// noTicket is the ticket of an attempt that does not queue if the object is held.
const noTicket = ""

// Claim implements driver.Claimer. It tries once to take the object, and does not queue.
func (c *Claimer) Claim(ctx context.Context) (driver.Claim, error) {
	attempt := c.newAttempt(withoutSubscription)
	attempt.neverQueues = true
	ctx, stop := c.provider.untilClosed(ctx)
	defer stop()
	reply, err := c.request(ctx, &attempt, noTicket)
	if err != nil {
		return nil, err
	}
	if reply.Status == ReplyGranted {
		return c.holdFromReply(&attempt, reply)
	}
	// A delayed duplicate of the request could still take the object, and would have to be undone.
	c.provider.lateRequests.attemptEnds(c, attempt.AttemptID)
	return nil, c.HeldError(ctx, reply)
}

// maxAcquireTries is how often an acquire is sent while the server rejects it for a reason that a retry may cure.
const maxAcquireTries = 3

// request sends an attempt, and returns a reply that says either "granted" or "held". With a ticket, the attempt
// queues if the object is held. If request fails, or ctx ends, everything that the attempt has taken or may still
// take is released in the background.
func (c *Claimer) request(ctx context.Context, a *Attempt, ticket string) (AcquireReply, error) {
	queuedBefore := ticket != noTicket && ticket != script.NewTicket
	repeated := false // Some request was sent twice, so its first copy may have been executed unnoticed.
	for try := 1; ; try++ {
		call := c.sendAcquire(ctx, a, ticket, try)
		err := call.Wait(ctx)
		callEnded := !wire.IsContextError(ctx, err)
		if callEnded && call.Repeated {
			repeated = true
		}
		knownToServer := queuedBefore || repeated
		if err != nil {
			c.cleanUpAfterError(ctx, a, call, err, knownToServer)
			return AcquireReply{}, c.provider.explain.DiagnoseContext(ctx, err)
		}

		reply := c.readReply(ctx, call, repeated)
		if reply.Status == ReplyGranted {
			return reply, c.countReplicas(ctx, a, call)
		}
		if !reply.rejected() {
			return reply, nil
		}
		retry, err := c.explainRejection(reply)
		if retry && try < maxAcquireTries {
			continue
		}
		if knownToServer {
			c.cancelInBackground(*a)
		}
		return AcquireReply{}, err
	}
}

// readReply parses the reply to an acquire, and learns from it the server's time and whether others use a
// semaphore with another limit. repeated says that an earlier request of the attempt may have been executed.
func (c *Claimer) readReply(ctx context.Context, call *wire.Call, repeated bool) AcquireReply {
	// An uncontended grant is replied as a bare fencing token, which is also the server's time in microseconds.
	if token, ok := call.Result.(int64); ok {
		serverMillis := token / 1000
		call.RecordTime(serverMillis)
		return AcquireReply{call: call, Status: ReplyGranted, Token: uint64(token), Now: serverMillis}
	}
	reply := ParseAcquireReply(call)
	call.RecordTime(reply.Now)
	if reply.rejected() {
		return reply
	}
	reply.repeated = repeated
	c.limits.Compare(ctx, c.provider.engine, c.name, reply.Token, c.limit, int(reply.Limit))
	return reply
}

// explainRejection reports whether a rejected acquire is worth sending again, and returns the error with which to
// give up.
func (c *Claimer) explainRejection(reply AcquireReply) (retry bool, err error) {
	if reply.Status == ReplyInGrace {
		return c.provider.GraceReason(reply.call, reply.Left)
	}
	// The request has missed its time limit: it took too long, or the server's clock has moved since its last
	// reply. This reply has the server's time, so a retry gets a correct limit.
	err = fmt.Errorf("a request reached the server more than %v late, three times", c.provider.opts.Timeout)
	return true, c.provider.explain(Unreachable, "", err)
}

// cleanUpAfterError cancels an attempt whose call has failed, unless the server cannot have anything of it.
// knownToServer says that an earlier request may have queued the attempt, or granted it the object.
func (c *Claimer) cleanUpAfterError(ctx context.Context, a *Attempt, call *wire.Call, err error, knownToServer bool) {
	outcomeUnknown := wire.IsContextError(ctx, err) || wire.MaybeExecuted(err)
	switch {
	case outcomeUnknown:
		c.cancelAfterCall(*a, call, knownToServer)
	case knownToServer:
		c.cancelInBackground(*a)
	}
}

// newCall returns a call of a script that may grant the object.
func (c *Claimer) newCall(s *wire.Script, keys []string, args ...any) *wire.Call {
	call := c.provider.Servers.Script(s, keys, args...)
	c.noteLease()
	call.Lease = c.longestLease()
	return call
}

// sendAcquire sends one request of an attempt, and returns its call. try counts from 1.
func (c *Claimer) sendAcquire(ctx context.Context, a *Attempt, ticket string, try int) *wire.Call {
	keys := c.Keys[:]
	if c.importedID != "" { // lock_import.lua takes two more keys.
		state := keys[script.StateKey]
		keys = append(keys, c.provider.space.ImportedKey(state), c.provider.space.GuardKey(state))
	}
	call := c.newCall(c.Acquire, keys)
	call.UntilArg = 2 // Package wire fills in the second argument with the request's time limit.
	// A direct call, which the caller's own goroutine sends, has only milliseconds to reach the server. So a retry
	// after a reply of "too late" must not be direct, or it may be late again.
	call.Direct = try == 1
	call.WaitReplicas = c.provider.opts.ReplicaAcks > 0 && c.provider.Servers.ChoosesConnection()
	c.setAcquireArgs(call, a, ticket)
	call.Deadline, _ = ctx.Deadline()
	c.provider.SendAcquire(call)
	return call
}

// setAcquireArgs gives the call of an acquire its arguments; nil stands for the request's time limit. An ordinary
// acquire of a lock gets a script.Part instead, so that it can be merged with other calls into one script.
func (c *Claimer) setAcquireArgs(call *wire.Call, a *Attempt, ticket string) {
	if c.ScriptSet == c.provider.sharedScripts { // a reader-writer lock or a semaphore
		call.Args = c.appendExtraArgs([]any{a.AttemptID, nil, ticket, a.Record, string(c.mode), strconv.Itoa(c.limit)})
		return
	}

	// The merged script knows only the provider's lease, takes no ticket, and does not wait for replicas.
	defaultLease := !c.customLease && call.Lease <= c.provider.opts.Lease
	queuedBefore := ticket != noTicket && ticket != script.NewTicket
	if !defaultLease || queuedBefore || c.provider.opts.ReplicaAcks > 0 {
		call.Args = c.appendExtraArgs([]any{a.AttemptID, nil, ticket, a.Record})
		return
	}

	switch {
	case ticket == noTicket:
		a.Form = script.FormTry
	case a.subscribed:
		a.Form = script.FormQueueSubscribed
	default:
		a.Form = script.FormQueue
	}
	call.Part = &a.Part
}

// cancelInBackground cancels an attempt that has no request in flight.
func (c *Claimer) cancelInBackground(a Attempt) {
	c.provider.engine.GiveBack(func(ctx context.Context) error { return c.CancelAttempt(ctx, a) })
}

// cancelAfterCall cancels, in the background, an attempt whose outcome is unknown or no longer wanted. call is its
// last request, and may still be in flight. knownToServer says that the attempt may have been queued or granted
// already; it is then cancelled whatever the outcome of call.
func (c *Claimer) cancelAfterCall(a Attempt, call *wire.Call, knownToServer bool) {
	c.provider.engine.GiveBack(func(ctx context.Context) error {
		if err := call.Wait(ctx); err != nil && wire.IsContextError(ctx, err) {
			return err
		}
		nothingToUndo := hadNoEffect(call) && !knownToServer && !call.Repeated
		if nothingToUndo {
			return nil
		}
		if err := c.CancelAttempt(ctx, a); err != nil {
			return err
		}
		outcomeUnknown := wire.MaybeExecuted(call.Err)
		if !outcomeUnknown {
			return nil
		}

		// The cancellation may have overtaken the acquire: a server that was frozen executes the requests of its
		// connections in any order. So cancel again when the acquire is so old that the server refuses it.
		if err := driver.Sleep(ctx, time.Until(call.Expires.Add(limitMargin))); err != nil {
			return err
		}
		return c.CancelAttempt(ctx, a)
	})
}

// hadNoEffect reports whether the last request of a finished acquire is known to have taken and queued nothing.
func hadNoEffect(call *wire.Call) bool {
	if call.Err != nil {
		return !wire.MaybeExecuted(call.Err)
	}
	return ParseAcquireReply(call).rejected()
}

// CancelAttempt cancels an attempt at the server.
func (c *Claimer) CancelAttempt(ctx context.Context, a Attempt) error {
	c.provider.lateRequests.attemptEnds(c, a.AttemptID)
	return c.sendCancel(ctx, a)
}

// sendCancel is CancelAttempt for an attempt whose owner has ended it already.
func (c *Claimer) sendCancel(ctx context.Context, a Attempt) error {
	args := []any{a.AttemptID, a.Record}
	if c.ScriptSet == c.provider.sharedScripts {
		args = append(args, string(c.mode))
	}
	err := c.provider.Servers.Call(ctx, c.newCall(c.Cancel, c.Keys[:], args...))
	if err != nil && goredis.HasErrorPrefix(err, "WRONGTYPE") {
		return nil // Another program's data is in the key, and the script has already left the queue.
	}
	return err
}

// holderID returns the provider that holds the object, if it is one of ours.
func (a AcquireReply) holderID() (providerID string, isDistlock bool) {
	return script.ProviderOf(a.Holder)
}

// HeldError returns the error that says who holds the object. It may have to ask the
// server for the owner.
func (c *Claimer) HeldError(ctx context.Context, reply AcquireReply) error {
	if providerID, isDistlock := reply.holderID(); isDistlock {
		return c.heldError(reply, c.provider.owners.lookup(ctx, providerID))
	}
	return c.heldError(reply, core.Owner{})
}

// heldError is HeldError for an owner that is already known.
func (c *Claimer) heldError(reply AcquireReply, owner core.Owner) error {
	if reply.Holder == "" {
		return core.ErrNotAcquired // Free, but others are first in the queue.
	}
	if _, isDistlock := reply.holderID(); !isDistlock {
		return &core.HeldError{Holder: core.Holder{}} // SET NX of another program.
	}
	h := core.Holder{Owner: owner, Shared: c.shared(), Token: reply.HolderToken, Since: grantTime(reply.HolderToken)}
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
	queues := &c.provider.queues
	w := queues.register(c, a, ticket)
	queues.mu.Lock()
	defer queues.mu.Unlock()
	queues.enqueue(w)
	return w
}

// NewVote returns the hold of an attempt that the server has given its vote, by a request that
// was sent at from. From now on messages about the attempt find it.
func (c *Claimer) NewVote(a Attempt, token uint64, from time.Time) *Hold {
	h := c.newHold(&a, Grant{Token: token, from: from, duration: c.provider.opts.Lease})
	c.provider.holds.add(h)
	return h
}

func (c *Claimer) newHold(a *Attempt, g Grant) *Hold {
	return &Hold{
		claimer:     c,
		seq:         a.seq,
		neverQueued: a.neverQueues,
		Part:        script.Part{Form: script.FormRelease, AttemptID: a.AttemptID},
		token:       g.Token,
		from:        g.from,
		duration:    g.duration,
	}
}

// WithLease implements driver.Termed.
func (c *Claimer) WithLease(lease time.Duration) (driver.Claimer, error) {
	return c.withLease(lease, renewedLease)
}

// withLease returns a claimer for the same object and mode, whose holds have the given lease.
func (c *Claimer) withLease(lease time.Duration, kind leaseKind) (driver.Claimer, error) {
	if lease > c.provider.opts.MaxLease {
		return nil, errclass.Invalid("the lease is %v; it must be at most %v, unless %v is as long as the lease",
			lease, c.provider.opts.MaxLease, core.Option("TokenRetention"))
	}
	other := c.provider.Claimer(c.kind, c.name, c.mode, c.limit)
	if lease == c.provider.opts.Lease {
		return other, nil
	}

	// The usual scripts have the provider's lease compiled in. These take the lease as an argument.
	scripts := c.provider.customLeaseScripts()
	other.leaseScripts = leaseScripts{
		ScriptSet:   c.ScriptSet,
		lease:       lease.Truncate(time.Millisecond),
		leaseKind:   kind,
		customLease: true,
		Acquire:     scripts.acquire[c.ScriptSet],
		Extend:      scripts.extend[c.ScriptSet],
	}
	if c.provider.opts.Latency != nil && kind == renewedLease {
		c.provider.opts.Latency.AllowLease(lease) // The longest lease bounds how far timeouts grow while replies are slow.
	}
	other.noteLease()
	return other, nil
}

// trustsHandOver reports whether a waiter may rely on a grant that another call has made. A server
// that may have forgotten holds grants nothing for the lease of that call, which may be the
// provider's. Only the waiter's own acquire is sure to know a longer lease.
func (c *Claimer) trustsHandOver() bool {
	if c.longestLease() <= c.provider.opts.Lease {
		return true
	}
	return !c.provider.opts.Quarantine && c.provider.settings.evictionsOf(c.Keys[script.StateKey]).policy == ""
}

// arrivedLate reports whether the server stalled for so long that little is left of the grant's
// lease, which is counted from before the request.
func (c *Claimer) arrivedLate(reply AcquireReply) bool {
	return Grant{from: reply.call.Sent, duration: c.lease}.Stale()
}

// holdFromReply returns the hold of an attempt that was granted by a reply.
func (c *Claimer) holdFromReply(a *Attempt, reply AcquireReply) (driver.Claim, error) {
	return c.holdFromGrant(a, reply.call, Grant{Token: reply.Token, from: reply.call.Sent, duration: c.lease})
}

// holdFromGrant returns the hold of a grant. call is the last request of the attempt; with
// ReplicaAcks it has the number of replicas that know the hold.
func (c *Claimer) holdFromGrant(a *Attempt, call *wire.Call, g Grant) (driver.Claim, error) {
	h := c.newHold(a, g)
	if err := c.checkReplicas(call); err != nil {
		c.provider.engine.GiveBack(h.Release)
		return nil, err
	}
	c.provider.holds.add(h)
	return h, nil
}

// InspectCall makes the call that asks for the holders and waiters of the object, up to most of
// each.
func (c *Claimer) InspectCall(most int) *wire.Call {
	return c.provider.Servers.Script(c.Inspect, c.Keys[:], most)
}
