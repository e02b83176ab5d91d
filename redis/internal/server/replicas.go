package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// This file implements Config.ReplicaAcks.

// errHoldNotFound says that the master which was asked for its replicas does not know a hold that was just granted.
var errHoldNotFound = errors.New("the master of the lock does not have the hold that was just granted")

// countReplicas sets the number of replicas in an acquire that was granted, if no WAIT could follow the acquire on its
// connection. If countReplicas fails, the attempt is cancelled in the background.
//
// It renews the hold at the master, with WAIT behind the renewal. A renewal that finds the hold has written after
// the grant, and on the same server, so the replicas that acknowledge the renewal have the grant too. At any other
// server, or with other keys, the renewal finds nothing. It never creates a hold, so it may arrive late or twice.
func (c *Claimer) countReplicas(ctx context.Context, a *Attempt, acquire *wire.Call) error {
	p := c.provider
	if p.opts.ReplicaAcks == 0 || acquire.WaitReplicas {
		return nil
	}
	// A hook of the cluster client does not see the renewal, which so needs the keys of the acquire. A hook of the
	// master's own client does, and would change those keys a second time.
	for _, keysOf := range []*wire.Call{acquire, nil} {
		renewal := p.renewCalls([]driver.Claim{c.newHold(a, Grant{})})[0].call
		renewal.AwaitUntil = time.Time{} // The caller waits, so the usual timeout applies.
		renewal.MoveTimeout = 0
		renewal.WaitReplicas = true
		renewal.SendToMaster(keysOf)
		if err := p.Servers.Call(ctx, renewal); err != nil {
			c.cancelInBackground(*a)
			return p.explain.DiagnoseContext(ctx, err)
		}
		if renewal.Reply().Int(0) == 1 {
			acquire.Replicas = renewal.Replicas
			acquire.ReplicasErr = renewal.ReplicasErr
			return nil
		}
	}
	c.cancelInBackground(*a)
	return p.explain(NoReplicas, fmt.Sprintf("if there was no failover and no eviction, a hook of the client changes keys in a way that cannot be followed; "+
		"use %v instead of the hook, or a provider from Open", core.Option("Namespace")), errHoldNotFound)
}

// checkReplicas returns an error if fewer replicas than the options demand have
// what the call wrote, or if the server did not say how many.
func (c *Claimer) checkReplicas(call *wire.Call) error {
	want := int64(c.provider.opts.ReplicaAcks)
	if want == 0 {
		return nil
	}
	if call.ReplicasErr != nil {
		return c.provider.explain.Diagnose(call.ReplicasErr)
	}
	if call.Replicas >= want {
		return nil
	}
	err := fmt.Errorf("%d of %d replicas acknowledged the lock within %v", call.Replicas, want, c.provider.opts.ReplicaTimeout)
	return c.provider.explain(NoReplicas, "the lock was released; start the replicas that are missing, or ask for fewer", err)
}
