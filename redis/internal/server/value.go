package server

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A lockClaimer is the claimer of a Lock, which also has a value and can be imported.
type lockClaimer struct{ *Claimer }

var (
	_ driver.Worded   = lockClaimer{}
	_ driver.Queuer   = lockClaimer{}
	_ driver.Portable = lockClaimer{}
	_ driver.Termed   = lockClaimer{}
	_ driver.Termed   = (*Claimer)(nil)
)

// ValueKey returns the key of the value of a Lock.
func (c *Claimer) ValueKey() string { return c.provider.space.ValueKey(c.Keys[script.StateKey]) }

// ReadWord implements driver.Worded. It returns the value of the lock, which is stored as "fencingToken text", or
// the zero Value if there is none. Requests of earlier holders that are still in flight cannot change the value,
// because the server accepts a value only from the holder.
func (c lockClaimer) ReadWord(ctx context.Context) (core.Value, error) {
	key := c.ValueKey()
	reply, err := c.fetchValue(ctx, key)
	if err != nil {
		return core.Value{}, c.provider.explain.DiagnoseTransient(ctx, err)
	}
	stored, exists := reply.(string)
	if !exists {
		return core.Value{}, nil
	}
	digits, text, _ := strings.Cut(stored, " ")
	token, err := strconv.ParseUint(digits, 10, 64)
	if err != nil {
		return core.Value{}, c.provider.explain(WrongType, "another program writes to "+key+"; delete it", err)
	}
	return core.Value{Token: token, Text: text}, nil
}

// fetchValue reads the key of a lock's value. The reply is a string only if the key exists. It uses a script,
// because a proxy may send a GET to a replica, whose older value would make a job run twice.
func (c lockClaimer) fetchValue(ctx context.Context, key string) (reply any, err error) {
	p := c.provider
	call := p.Servers.Script(p.lockScripts.ReadValue, []string{key, c.Keys[script.QueueKey]})
	err = p.Servers.Call(ctx, call)
	if err == nil {
		return call.Result, nil
	}
	if !wire.IsPermissionError(err) {
		return nil, err
	}

	// A user who may not run the script cannot lock either, and so runs no job. GET is safe for such a user.
	get := p.Servers.Plain(key, "get", key)
	if getErr := p.Servers.Call(ctx, get); getErr == nil || errors.Is(getErr, goredis.Nil) {
		return get.Result, nil
	}
	return nil, err
}

// WithLease implements driver.Termed.
func (c lockClaimer) WithLease(lease time.Duration) (driver.Claimer, error) {
	return asLockClaimer(c.withLease(lease, renewedLease))
}

// ForFixedTime implements driver.FixedTimed.
func (c lockClaimer) ForFixedTime(d time.Duration) (driver.Claimer, error) {
	return asLockClaimer(c.withLease(d, fixedTime))
}

func asLockClaimer(other driver.Claimer, err error) (driver.Claimer, error) {
	if err != nil {
		return nil, err
	}
	return lockClaimer{other.(*Claimer)}, nil
}

// Import implements driver.Portable. It takes over an exported hold. That is an acquire with another script, which
// grants the lock only if exportedID still holds it.
func (c lockClaimer) Import(ctx context.Context, exportedID string) (driver.Claim, error) {
	ctx, stop := c.provider.untilClosed(ctx)
	defer stop()
	importer := c.provider.Claimer(c.kind, c.name, c.mode, c.limit)
	importer.leaseScripts = leaseScripts{
		ScriptSet:   c.ScriptSet,
		lease:       c.lease,
		customLease: true,
		importedID:  exportedID,
		Acquire:     c.provider.customLeaseScripts().importHold,
		Extend:      c.provider.customLeaseScripts().extend[c.ScriptSet], // for countReplicas
	}
	attempt := importer.newAttempt(withoutSubscription)
	reply, err := importer.request(ctx, &attempt, noTicket)
	if err != nil {
		return nil, err
	}
	if reply.Status != ReplyGranted {
		return nil, core.ErrLost
	}
	return c.holdFromReply(&attempt, reply) // The hold belongs to c, whose scripts renew it like any other.
}
