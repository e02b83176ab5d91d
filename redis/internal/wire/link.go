package wire

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core/driver"
)

// A link carries out calls on one server.
type link struct {
	client *goredis.Client
	first  time.Duration // how long a first request may take: the rest is for a second one
	clock  Clock
	*Config
	spares func()                            // gives back the connections that are kept out of the pool
	quiet  atomic.Bool                       // the server has answered nothing lately, on new connections either
	astray func(context.Context, *Call) bool // carries out what this server does not serve, or nil
	silent func()                            // is called while a request to a node of a cluster is overdue, or nil
	master func(key string) any              // is Deployment.Master in a cluster, or nil
	span   atomic.Pointer[span]              // the context of the latest calls, or nil
	early  atomic.Pointer[span]              // the context of the latest first requests, or nil
}

// exchange sends a batch and sets the outcomes, but ends no call yet. It returns the
// times before and after, and whether the server has answered any of the calls.
func (l *link) exchange(ctx context.Context, batch []*Call) (sent, back time.Time, did bool) {
	if l.silent != nil {
		defer time.AfterFunc(l.overdue(), l.silent).Stop()
	}
	sent = time.Now()
	out := batch
	if len(batch) > 1 && l.astray == nil && l.Joiner != nil {
		// In a cluster the keys may be in several slots.
		out = l.Joiner.Join(batch)
	}
	l.sign(sent, l.Timeout, batch...)
	l.sign(sent, l.Timeout, out...)
	l.deliver(ctx, out)
	back = time.Now()
	var again []*Call
	for _, c := range out {
		if c.Parts != nil {
			c.Back = back
			for _, part := range c.Parts {
				part.noted = true
			}
			again = append(again, l.Joiner.Deal(c)...)
		}
	}
	if len(again) > 0 {
		l.deliver(ctx, again)
		back = time.Now()
	}
	for _, c := range out {
		did = did || c.Err == nil || Answered(c.Err)
	}
	l.quiet.Store(!did)
	if !did && len(out) > 0 && closed(out[0].Err) && l.full(ctx) {
		for _, c := range out {
			c.Err = fmt.Errorf("%w: %w", errFull, c.Err)
		}
	}
	return sent, back, did
}

// overdue returns after how long a node of a cluster counts as silent.
func (l *link) overdue() time.Duration { return min(silenceLimit, l.first) }

// replaced reports whether an answer came late, from a node that is not the master of the call's
// key any more. A master that was frozen answers what it has received before it hears that it was
// replaced, and its grants and renewals are worth nothing. The slots are up to date, because they
// were reloaded while the call was overdue.
func (l *link) replaced(c *Call, back time.Time) bool {
	return l.master != nil && back.Sub(c.Sent) > l.overdue() && c.route() != "" && l.master(c.route()) != l.client
}

// full reports whether the server refuses new connections because it has too many. It
// says so before it closes one, but the driver has no time to read that.
func (l *link) full(ctx context.Context) bool {
	o := l.client.Options()
	ctx, cancel := context.WithTimeout(ctx, min(l.Timeout/5, time.Second))
	defer cancel()
	conn, err := o.Dialer(ctx, o.Network, o.Addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	_ = conn.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
	says := make([]byte, 256)
	n, _ := conn.Read(says)
	return strings.Contains(string(says[:n]), "max number of clients")
}

// settle ends a call that has its outcome, unless another node is to carry it out.
func (l *link) settle(ctx context.Context, c *Call, back time.Time) {
	if c.Err == nil && l.replaced(c, back) {
		c.Value, c.Err = nil, errReplaced
	}
	if c.Err != nil {
		c.Err = lackingRight(c.Script, c.Err)
		if l.astray != nil {
			l.limit(c.Sent.Add(l.Timeout), c) // What follows has the rest of the time.
			if l.astray(ctx, c) {
				return
			}
		}
	}
	c.finish(back)
}

// bounded returns a context that ends at the timeout after now, or up to a sixty-fourth
// of that earlier.
//
// The driver asks for the Done channel of each context, which costs a timer. So the
// calls of a moment share a context. Nobody cancels it: it ends by itself.
func (l *link) bounded(now time.Time) context.Context { return share(&l.span, now, l.Timeout) }

func share(latest *atomic.Pointer[span], now time.Time, limit time.Duration) context.Context {
	s := latest.Load()
	if s == nil || now.Sub(s.began) > limit/64 {
		ctx, _ := driver.WithTimeout(context.Background(), limit)
		s = &span{ctx, now}
		latest.Store(s)
	}
	return s.Context
}

// within returns a client and a context that give up after the limit. Most clients do by
// the context, or by a limit of their own that is as short. Only others are copied,
// because the copy has none of the user's hooks.
func (l *link) within(ctx context.Context, limit time.Duration) (*goredis.Client, context.Context) {
	switch o := l.client.Options(); {
	case o.ContextTimeoutEnabled:
		if limit == l.first {
			return l.client, share(&l.early, time.Now(), limit)
		}
		return l.client, ctx
	case o.ReadTimeout > 0 && o.ReadTimeout <= max(limit, l.Timeout*3/5):
		return l.client, ctx
	}
	return l.client.WithTimeout(limit), ctx
}

// A span is a context for the calls that begin at about the same time.
type span struct {
	context.Context
	began time.Time
}

// sign notes a time before which the calls are not sent, and the server's time after
// which the server must not execute them.
func (l *link) sign(sent time.Time, within time.Duration, calls ...*Call) {
	for _, c := range calls {
		c.client, c.Clock, c.Sent = l.client, &l.clock, sent
	}
	l.limit(sent.Add(within), calls...)
}

// limit notes that the server must not execute the calls when it is later than end here.
func (l *link) limit(end time.Time, calls ...*Call) {
	until := ""
	for _, c := range calls {
		if c.Guard > 0 {
			if until == "" {
				until = l.clock.until(end)
			}
			c.Until = until
		}
	}
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// deliver sends calls and sets their outcomes. If that of a call is the fault of its
// connection, deliver sends the call again on a new one: a dead connection must cost a
// reconnect, and no error.
//
// A server or a balancer closes connections that are idle, and a firewall forgets them
// without a word. A connection by way of a name or a balancer may also lead to a server
// that was the master once. What has become of one connection is likely to have become
// of all, so all that are idle are dropped.
//
// To send a call again is safe, except for one that says Once, which deliverOnce sends: an
// acquire is still the same attempt, and a release that finds no hold is marked as
// repeated. A request that was given up may still be under way, and arrive when the second
// one was answered and what it took was released. So a server refuses an acquire as soon as
// this process has given that request up.
func (l *link) deliver(ctx context.Context, calls []*Call) {
	if once := func(c *Call) bool { return c.Once }; slices.ContainsFunc(calls, once) {
		l.deliverOnce(ctx, slices.DeleteFunc(slices.Clone(calls), func(c *Call) bool { return !c.Once }))
		if calls = slices.DeleteFunc(slices.Clone(calls), once); len(calls) == 0 {
			return
		}
	}
	all := calls
	defer func() {
		for _, c := range all {
			if c.Repeated && c.Err != nil && unsent(c.Err) {
				c.Err = &sentError{c.Err}
			}
		}
	}()
	client, limited := l.client, ctx
	end, _ := ctx.Deadline()
	if !l.quiet.Load() { // Otherwise it is the server: more connections would be one more load for it.
		client, limited = l.within(ctx, l.first)
		early, _ := limited.Deadline()
		l.limit(earlier(early, time.Now().Add(l.first)), calls...)
	}
	for tries := 0; ; tries++ {
		l.introduce(limited, client, calls)
		early := limited.Err() != nil && ctx.Err() == nil
		var again []*Call
		for _, c := range calls {
			if outdated(c.Err) || early && c.Err != nil && !Answered(c.Err) {
				again = append(again, c)
			}
		}
		if len(again) == 0 || tries == mostTries {
			return
		}
		left := time.Until(end)
		if left <= 0 {
			return
		}
		calls = again
		l.limit(end, calls...)
		for _, c := range calls {
			if Unsure(c.Err) {
				c.repeat()
			}
		}
		l.drop()
		client, limited = l.within(ctx, left)
	}
}

// deliverOnce sends calls that must not be executed twice, and so cannot be sent again when
// their connection has died. A ping on that connection finds this out before.
func (l *link) deliverOnce(ctx context.Context, calls []*Call) {
	end, _ := ctx.Deadline()
	for tries, left := 0, l.first; ; tries++ {
		client, limited := l.within(ctx, min(l.first, left))
		conn := client.Conn()
		err := conn.Process(limited, command{goredis.NewCmd(limited, "ping")})
		lives := err == nil || Answered(err)
		if lives {
			l.introduce(ctx, conn, calls)
		}
		_ = conn.Close()
		var again []*Call
		for _, c := range calls {
			if !lives {
				c.Err = err
			}
			if outdated(c.Err) && !(lives && Unsure(c.Err)) {
				again = append(again, c)
			}
		}
		if left = time.Until(end); len(again) == 0 || tries == mostTries || left <= 0 {
			return
		}
		calls = again
		l.drop()
	}
}

// mostTries is how often a call is sent again. More than one connection may be in use
// when they die, and each of them may come back to the pool.
const mostTries = 3

// drop closes the idle connections of the pool. The driver has no call for that, but
// closes a connection on which a request has failed, so each gets one that has no time.
func (l *link) drop() {
	l.spares()
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	hasty := l.client.WithTimeout(time.Nanosecond)
	ping := func() command { return command{goredis.NewCmd(ctx, "ping")} }
	for range l.client.PoolStats().IdleConns {
		if l.client.PoolStats().IdleConns == 0 {
			break
		}
		_ = hasty.Process(ctx, ping())
	}
	// The driver may have other connections for pipelines.
	for n := l.idlePipes(); n > 0 && l.idlePipes() > 0; n-- {
		pipe := hasty.Pipeline()
		_ = pipe.Process(ctx, ping())
		_, _ = pipe.Exec(ctx)
	}
}

func (l *link) idlePipes() uint32 {
	if s := l.client.PoolStats().PipelineStats; s != nil {
		return s.IdleConns
	}
	return 0
}

// A sender is a client, or one connection of it.
type sender interface {
	Process(context.Context, goredis.Cmder) error
	Pipeline() goredis.Pipeliner
}

// introduce sends calls and sets their outcomes. If the server does not know a script
// it has not executed it, so introduce sends it once more, with its source.
func (l *link) introduce(ctx context.Context, by sender, calls []*Call) {
	l.exec(ctx, by, calls, false)
	var again []*Call
	for _, c := range calls {
		if c.Script != nil && noScript(c.Err) {
			again = append(again, c)
		}
	}
	if len(again) > 0 {
		l.exec(ctx, by, again, true)
	}
}

// exec sends the commands as one pipeline, or a single command by itself, and sets
// their errors. With sources, it also loads the scripts, because a server may forget
// a script that it got by EVAL alone. They come last: by its first reply the driver
// judges whether to keep the connection, and a replica loads scripts but runs none.
func (l *link) exec(ctx context.Context, by sender, batch []*Call, sources bool) {
	if len(batch) == 1 && !sources && !batch[0].Acks {
		l.lone(ctx, by, batch[0])
		return
	}
	pipe := by.Pipeline()
	var load []*Script
	var replicas *goredis.IntCmd
	for _, c := range batch {
		if sources && !slices.Contains(load, c.Script) {
			load = append(load, c.Script)
		}
		_ = pipe.Process(ctx, c.prepare(ctx, sources))
		if c.Acks && replicas == nil {
			replicas = goredis.NewIntCmd(ctx, "wait", l.Replicas, l.ReplicaTimeout.Milliseconds())
		}
	}
	if replicas != nil {
		// WAIT covers everything that this connection has written, so a single one at
		// the end is enough.
		_ = pipe.Process(ctx, replicas)
	}
	for _, s := range load {
		_ = pipe.Process(ctx, command{goredis.NewCmd(ctx, "script", "load", s.Source)})
	}
	_, err := pipe.Exec(ctx)
	for _, c := range batch {
		c.Value, c.Err = c.cmd.Val(), unwrapped(c.cmd.Err())
		if c.Err == nil && c.Value == nil && err != nil {
			c.Err = err // There was no connection: it could not be had, or the login was refused.
		}
		if c.Acks && c.Err == nil {
			c.Replicas, c.AcksErr = replicas.Result()
		}
	}
}

// lone sends one call by itself and sets its outcome.
func (l *link) lone(ctx context.Context, by sender, c *Call) {
	c.Err = unwrapped(by.Process(ctx, c.prepare(ctx, false)))
	c.Value = c.cmd.Val()
}

// noScript reports whether the server did not know a script, and so did nothing.
func noScript(err error) bool { return err != nil && goredis.HasErrorPrefix(err, "NOSCRIPT") }

// Answered reports whether err is an answer of the server, rather than the lack
// of one.
func Answered(err error) bool {
	var answer goredis.Error
	return errors.As(err, &answer)
}
