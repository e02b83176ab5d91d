//go:build unix

package redistest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

// With any one permission missing, each operation either works or names that permission, and
// never reports the lock as held. Nothing stays held for longer than its lease. And each
// permission is needed by some operation.
func TestMissingPermissions(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{Settings: map[string]string{"acllog-max-len": "1000"}})
	c := admin(t, server)
	all := redis.ACL("", false)
	for _, right := range all {
		if !strings.HasPrefix(right, "+") {
			continue
		}
		t.Run(right[1:], func(t *testing.T) {
			t.Parallel()
			server, c := server, c
			if right == "+eval" || right == "+script|load" { // The scripts must not be loaded already.
				server = start(t, testenv.RedisConfig{})
				c = admin(t, server)
			}
			user := "no-" + strings.ReplaceAll(right[1:], "|", "-")
			setUser(t, c, append([]string{user, "on", ">pw"}, slices.DeleteFunc(slices.Clone(all), func(r string) bool { return r == right })...))
			l := &restrictedUser{t: t, admin: c, server: server, right: right[1:], url: withUser(t, server.URL(), user, "pw")}
			if right == "+select" {
				l.url += "?db=2"
			}
			l.tryAll()
			asked := deniedCommands(t, c, user)
			whole, _, _ := strings.Cut(l.right, "|")
			// The server allows HELLO for every user. PING is used only by the driver, on a subscription
			// that has long been idle, which the driver then closes with its connection.
			spare := slices.Contains([]string{"hello", "ping", "unsubscribe"}, l.right)
			if !spare && !slices.Contains(asked, l.right) && !slices.Contains(asked, whole) {
				t.Errorf("nothing needs the permission %s; refused were %q", l.right, asked)
			}
		})
	}
}

func TestReadingAValueNeedsOnlyGet(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	setUser(t, admin(t, server), []string{"reader", "on", ">pw", "~*", "+get"})
	require.NoError(t, core.WriteValue(testContext(t), acquire(t, open(t, server.URL(), longLease()).NewLock("a")), "done"))
	reader := open(t, withUser(t, server.URL(), "reader", "pw"), longLease())
	for name, want := range map[string]string{"a": "done", "b": ""} {
		value, err := core.ReadValue(testContext(t), reader.NewLock(name))
		require.NoError(t, err)
		require.Equal(t, want, value.Text)
	}
}

// A restrictedUser is a user that lacks one permission, next to users that have all.
type restrictedUser struct {
	t      *testing.T
	admin  *goredis.Client
	server *testenv.Redis
	right  string
	url    string
	rich   *redis.Provider
}

func (u *restrictedUser) options() *redis.Options {
	return &redis.Options{
		Lease: 3 * time.Second, Claim: time.Second, WaitLease: time.Second, Timeout: 10 * time.Second, ReleaseTimeout: 1500 * time.Millisecond,
	}
}

// tryAll runs every operation.
func (u *restrictedUser) tryAll() {
	u.rich = open(u.t, u.server.URL(), u.options())
	o := u.options()
	if u.right == "wait" {
		o.ReplicaAcks = 1
	}
	var events eventLog
	o.Observer = &events
	poor, err := redis.Open(testContext(u.t), u.url, o)
	if err != nil {
		requirePermissionError(u.t, "Open", err)
		return
	}
	if u.right == "mget" { // Only merged calls use MGET.
		require.Eventually(u.t, func() bool {
			u.acquireConcurrently(poor)
			return slices.Contains(deniedCommands(u.t, u.admin, "no-mget"), "mget")
		}, hangLimit, tick, "locks are asked for together")
	}
	if u.right == "info" {
		r, err := poor.Check(testContext(u.t))
		if err != nil || !slices.ContainsFunc(r.Warnings, func(w string) bool { return strings.Contains(w, "grant +info") }) {
			u.t.Errorf("Check says %+v, %v; it must name the missing permission", r, err)
		}
	}
	var all sync.WaitGroup
	for i, object := range []func(core.Provider, string) core.Lock{
		func(p core.Provider, name string) core.Lock { return p.NewLock(name) },
		func(p core.Provider, name string) core.Lock { return core.Writer(p.NewRWLock(name)) },
		func(p core.Provider, name string) core.Lock { return core.Reader(p.NewRWLock(name)) },
		func(p core.Provider, name string) core.Lock { return p.NewSemaphore(name, 1) },
	} {
		all.Go(func() { u.hold(poor, object, fmt.Sprint("held ", u.right, i), i == 2, &events) })
		all.Go(func() { u.wait(poor, object, fmt.Sprint("waited ", u.right, i), i == 2) })
	}
	for i, kind := range []core.Kind{core.KindLock, core.KindRWLock, core.KindSemaphore} {
		all.Go(func() { u.inspectAndBreak(poor, kind, fmt.Sprint("broken ", u.right, i)) })
	}
	all.Wait()
	if err := poor.Close(); err != nil {
		requirePermissionError(u.t, "Close", err)
	}
	// The leases of holds that could not be released began before this point.
	require.Eventually(u.t, func() bool {
		return len(u.leftoverKeys()) == 0
	}, hangLimit, tick, "only the keys of fencing tokens are left")
}

func (u *restrictedUser) leftoverKeys() []string {
	var left []string
	for _, key := range u.admin.Keys(context.Background(), "distlock:{*").Val() {
		name, suffix, _ := strings.Cut(key, "}")
		if !strings.HasSuffix(suffix, ":f") && strings.Contains(name+" ", " "+u.right) {
			left = append(left, key)
		}
	}
	return left
}

// allowed checks the result of an operation, and reports whether it succeeded.
func (u *restrictedUser) allowed(op string, err error) bool {
	if err != nil {
		requirePermissionError(u.t, op, err)
	}
	return err == nil
}

// acquireConcurrently acquires many locks concurrently.
func (u *restrictedUser) acquireConcurrently(poor core.Provider) {
	var all sync.WaitGroup
	for i := range 64 {
		all.Go(func() {
			h, err := poor.NewLock(fmt.Sprint("together ", i)).Acquire(testContext(u.t))
			if u.allowed("Acquire", err) {
				u.allowed("Release", h.Release(testContext(u.t)))
			}
		})
	}
	all.Wait()
}

// conflictingLock returns the lock that conflicts with a hold.
func conflictingLock(p core.Provider, object func(core.Provider, string) core.Lock, name string, shared bool) core.Lock {
	if shared {
		return core.Writer(p.NewRWLock(name))
	}
	return object(p, name)
}

// hold keeps a lock until a renewal has had its reply, and then hands it over to a waiter.
func (u *restrictedUser) hold(poor core.Provider, object func(core.Provider, string) core.Lock, name string, shared bool, events *eventLog) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	h, err := object(poor, name).Acquire(ctx)
	if u.allowed("Acquire", err) {
		w := acquireAsync(ctx, conflictingLock(u.rich, object, name, shared))
		require.Eventually(u.t, func() bool {
			return h.Err() != nil || events.saw(core.EventRenewed, core.EventRenewFailed)
		}, hangLimit, tick, "a renewal was answered")
		switch err := h.Release(ctx); {
		case errors.Is(err, core.ErrLost):
			if !events.saw(core.EventRenewFailed) {
				u.t.Errorf("%s: lost without a renewal that failed: %v", name, err)
			}
		default:
			u.allowed("Release", err)
		}
		next := <-w
		if next.err != nil {
			u.t.Errorf("%s: the next waiter got %v", name, next.err)
		} else if err := next.h.Release(ctx); err != nil {
			u.t.Errorf("%s: Release by the next waiter: %v", name, err)
		}
	}
}

// wait waits behind a hold, then waits again and gives up.
func (u *restrictedUser) wait(poor core.Provider, object func(core.Provider, string) core.Lock, name string, shared bool) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	h, err := conflictingLock(u.rich, object, name, shared).Acquire(ctx)
	if err != nil {
		u.t.Errorf("%s: %v", name, err)
		return
	}
	brief, stop := context.WithTimeout(ctx, 700*time.Millisecond) // More than a third of the wait lease: there is a poll.
	gaveUp, first := acquireAsync(brief, object(poor, name)), acquireAsync(ctx, object(poor, name))
	if o := <-gaveUp; o.err == nil {
		u.t.Errorf("%s: there are two holders", name)
	} else if !errors.Is(o.err, context.DeadlineExceeded) {
		u.allowed("Acquire", o.err)
	}
	stop()
	_, err = object(poor, name).TryAcquire(ctx)
	if err == nil {
		u.t.Errorf("%s: there are two holders", name)
	} else if !errors.Is(err, core.ErrNotAcquired) {
		u.allowed("TryAcquire", err)
	}
	if err := h.Release(ctx); err != nil {
		u.t.Errorf("%s: Release: %v", name, err)
	}
	bound := time.AfterFunc(10*time.Second, cancel) // Longer than any poll interval.
	defer bound.Stop()
	if o := <-first; u.allowed("Acquire", o.err) {
		u.allowed("Release", o.h.Release(ctx))
	}
}

// inspectAndBreak inspects a hold and then breaks it.
func (u *restrictedUser) inspectAndBreak(poor *redis.Provider, kind core.Kind, name string) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	h, err := objectsOf(u.rich, name)[kind].Acquire(ctx)
	if err != nil {
		u.t.Errorf("%s: %v", name, err)
		return
	}
	_, err = poor.Inspect(ctx, name)
	u.allowed("Inspect", err)
	if n, err := poor.Break(ctx, kind, name); u.allowed("Break", err) && n != 1 {
		u.t.Errorf("%s: Break returned %d", name, n)
	}
	_ = h.Release(ctx)
}

// objectsOf returns one object of each kind.
func objectsOf(p core.Provider, name string) map[core.Kind]core.Lock {
	return map[core.Kind]core.Lock{
		core.KindLock: p.NewLock(name), core.KindRWLock: core.Writer(p.NewRWLock(name)), core.KindSemaphore: p.NewSemaphore(name, 1),
	}
}

func requirePermissionError(t *testing.T, op string, err error) {
	t.Helper()
	var serverErr *redis.TroubleError
	if !errors.As(err, &serverErr) || serverErr.Trouble != redis.NoPermission || !errors.Is(err, core.ErrUnavailable) {
		t.Errorf("%s: %v; it must name the missing permission", op, err)
	}
	if !strings.Contains(strings.ToLower(err.Error()), "permission") {
		t.Errorf("%s: %v does not say what is missing", op, err)
	}
}
