package wire

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"

	goredis "github.com/redis/go-redis/v9"
)

// A command is a driver command that the driver never retries: if a script was executed
// twice, the caller would see only the second reply. This package retries what is safe to
// retry. The driver's client-side cache does not serve such commands either.
type command struct {
	*goredis.Cmd
	redirection  error // the latest MOVED or ASK that a node of a cluster has replied, or nil
	isRedirected bool  // the command's present error is that redirection

	first *command     // of the request, whose state applies to the commands of all its calls; nil for other commands
	state atomic.Int32 // unwritten, written or withdrawn
}

// The states of a request. A request leaves the first state only once.
const (
	unwritten = iota
	written   // the driver has read the arguments, and may have sent them
	withdrawn // PINGs take the place of the calls
)

func newCommand(ctx context.Context, args ...any) *command {
	return &command{Cmd: goredis.NewCmd(ctx, args...)}
}

// A driver without NoRetry would repeat commands unnoticed, and so must not compile.
var _ = goredis.Cmder.NoRetry

// NoRetry implements goredis.Cmder.
func (*command) NoRetry() bool { return true }

// Args implements goredis.Cmder.
//
// The driver reads the arguments to send a redirected command again, so Args clears the error of the redirection.
// If the connection then breaks, the driver sets an error only on commands that have none. With its old error, a
// command that may have been executed would count as refused.
func (c *command) Args() []any {
	if c.isRedirected {
		c.SetErr(nil)
	}
	if c.first != nil {
		c.first.state.CompareAndSwap(unwritten, written)
		if c.first.state.Load() == withdrawn {
			return []any{"ping"}
		}
	}
	return c.Cmd.Args()
}

// SetErr implements goredis.Cmder. A cluster client sets the error of each redirection before
// it follows the redirection.
func (c *command) SetErr(err error) {
	c.isRedirected = isRedirect(err)
	if c.isRedirected {
		c.redirection = err
	}
	c.Cmd.SetErr(err)
}

// A sender is a client, a cluster client, or one connection.
type sender interface {
	Process(context.Context, goredis.Cmder) error
	Pipeline() goredis.Pipeliner
}

// A request is the commands of one round trip. The driver sees only the commands, never the
// calls. So after a timeout the calls can be retried while the driver is still blocked.
type request struct {
	via  sender
	pipe goredis.Pipeliner // nil: the only command is sent without a pipeline
	cmds []*command        // one for each call
	wait *command          // WAIT, or nil
	err  error             // of the round trip
}

// withoutAsking is the argument asking for a request that follows no ASK redirection.
const withoutAsking = false

// newRequest builds the commands of the calls. asking sends ASKING ahead of them.
//
// On a client of the user's, every request is a pipeline. The same hooks then see every command,
// whether it is alone or not. And the driver has a separate pool for pipelines by default, so
// the provider and the application's ordinary commands do not use each other's connections.
func newRequest(ctx context.Context, via sender, cfg *Config, asking bool, calls ...*Call) request {
	_, clustered := via.(*goredis.ClusterClient)
	r := request{via: via, cmds: make([]*command, len(calls))}
	var load []*Script // that the server may not have yet
	for i, c := range calls {
		if c.hasGuardedVariant() && cfg.Adapter != nil {
			c.Variant = cfg.Adapter.Variant(c)
		}
		cmd := commandOf(ctx, c, cfg, clustered)
		r.cmds[i] = cmd
		cmd.first = r.cmds[0] // The first command has the state of the whole request.
		if c.withSource && !clustered && !slices.Contains(load, c.sentScript()) {
			load = append(load, c.sentScript())
		}
		if c.WaitReplicas && r.wait == nil {
			r.wait = newCommand(ctx, "wait", cfg.Replicas, cfg.ReplicaTimeout.Milliseconds())
		}
	}
	hasExtraCommands := asking || r.wait != nil || load != nil
	if !cfg.OwnsClient || len(calls) != 1 || hasExtraCommands {
		r.buildPipeline(ctx, asking, load)
	}
	return r
}

// commandOf returns the driver's command for a call. clustered says that a cluster client will route it.
func commandOf(ctx context.Context, c *Call, cfg *Config, clustered bool) *command {
	keysByPointer := cfg.OwnsClient && !clustered
	cmd := newCommand(ctx, c.CommandArgs(keysByPointer)...)
	if c.Script != nil {
		cmd.SetFirstKeyPos(ScriptArgs)
	}
	return cmd
}

// buildPipeline queues the commands of the request in a new pipeline: ASKING if needed, the calls, WAIT if
// needed, and SCRIPT LOAD for each script in load.
func (r *request) buildPipeline(ctx context.Context, asking bool, load []*Script) {
	r.pipe = r.via.Pipeline()
	if asking {
		_ = r.pipe.Process(ctx, newCommand(ctx, "asking"))
	}
	for _, cmd := range r.cmds {
		_ = r.pipe.Process(ctx, cmd)
	}
	// WAIT covers everything that its connection has written, so one at the end is enough.
	if r.wait != nil {
		_ = r.pipe.Process(ctx, r.wait)
	}
	// A server may forget a script that it got by EVAL alone. SCRIPT LOAD comes last: the
	// driver decides by the first reply whether to keep the connection, and a replica loads
	// scripts but runs none.
	for _, s := range load {
		_ = r.pipe.Process(ctx, newCommand(ctx, "script", "load", s.Source))
	}
}

// exec sends the request and waits for the replies.
func (r *request) exec(ctx context.Context) {
	if r.pipe == nil {
		r.err = r.via.Process(ctx, r.cmds[0])
	} else {
		_, r.err = r.pipe.Exec(ctx)
	}
}

// store copies the results into the calls from which the request was built.
func (r *request) store(calls ...*Call) {
	_, clustered := r.via.(*goredis.ClusterClient)
	for i, c := range calls {
		cmd := r.cmds[i]
		c.Result = cmd.Val()
		c.Err = normalizeScriptError(cmd.Err())
		if c.Err == nil && c.Result == nil {
			// A hook has read the arguments after a redirection that the driver did not follow. Or no
			// connection was available, or the login or a hook failed.
			c.Err = cmp.Or(cmd.redirection, r.err)
		}
		if clustered {
			c.sentArgs = cmd.Args()
		}
		if clustered && cmd.redirection != nil {
			c.Clock = new(Clock) // Another node has replied, by its own clock.
		}
		if c.WaitReplicas && c.Err == nil {
			c.Replicas, c.ReplicasErr = r.wait.Int64()
		}
	}
}

// roundTrip sends one call, without a retry after an error of the connection. A server that
// does not know the script has not executed it, and gets the call again with the source.
func roundTrip(ctx context.Context, via sender, cfg *Config, asking bool, c *Call) {
	for again := true; again; again = c.fallBackToEval() {
		r := newRequest(ctx, via, cfg, asking, c)
		r.exec(ctx)
		r.store(c)
	}
}
