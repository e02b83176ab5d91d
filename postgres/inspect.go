package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/holds"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A lockSnapshot is the advisory locks of the database at one moment, and the connection on which
// they were read. That is a connection of its own, because the reply may be long.
type lockSnapshot struct {
	opts   *Options
	conn   *session.Conn
	grants []session.Grant
}

// withSnapshot reads the advisory locks over a new connection, and calls f with them. It generates no token.
// argErr is the result of checking the caller's arguments, and is returned first. Each error names op and name.
func withSnapshot[T any](
	ctx context.Context, p *Provider, op, name string, argErr error, f func(*lockSnapshot) (T, error),
) (_ T, err error) {
	defer runtime.KeepAlive(p) // A provider that is garbage collected is closed.
	defer func() { err = driver.OpError(op, name, err) }()
	var zero T
	if argErr != nil {
		return zero, argErr
	}
	if err := p.engine.Usable(ctx); err != nil {
		return zero, err
	}
	conn, err := p.pool.Dialer.Open(ctx)
	if err != nil {
		return zero, err
	}
	defer conn.Close()
	grants, err := conn.Grants(ctx)
	if err != nil {
		return zero, err
	}
	return f(&lockSnapshot{opts: p.opts, conn: conn, grants: grants})
}

// inspect returns the status of the objects of that name, or of the key that it names.
func (s *lockSnapshot) inspect(name string) ([]core.Status, error) {
	if key, ok := s.listedKey(name); ok {
		return s.byKey(func(g session.Grant) bool { return g.Key == key }), nil
	}
	return s.byName(name)
}

// listedKey is parseKeyName, unless an object of that very name is in use.
func (s *lockSnapshot) listedKey(name string) (session.Key, bool) {
	key, ok := parseKeyName(name)
	named, _ := s.byName(name) // With raw keys it is not a valid name.
	return key, ok && len(named) == 0
}

// byName returns the status of each object of that name that is held or waited for.
func (s *lockSnapshot) byName(name string) (all []core.Status, err error) {
	for _, kind := range []core.Kind{core.KindLock, core.KindRWLock, core.KindSemaphore} {
		keys, err := s.opts.keys(kind, name)
		if err != nil {
			return nil, err
		}
		holders, holdingPIDs := s.holders(keys, kind)
		waiters := s.waiters(keys, kind, holdingPIDs)
		if len(holders)+len(waiters) > 0 {
			all = append(all, core.Status{Name: name, Kind: kind, Holders: holders, Waiters: waiters})
		}
	}
	return all, nil
}

// holders returns the holders of an object, and the process IDs of their sessions.
func (s *lockSnapshot) holders(keys holds.Keys, kind core.Kind) (holders []core.Holder, pids map[int]bool) {
	pids = make(map[int]bool)
	for _, g := range s.grants {
		if g.Granted && isLockKey(keys, kind, g.Key) {
			pids[g.PID] = true
			holders = append(holders, g.Holder())
		}
	}
	return holders, pids
}

// waiters returns one waiter for each session that waits for an object.
func (s *lockSnapshot) waiters(keys holds.Keys, kind core.Kind, holdingPIDs map[int]bool) (waiters []core.Waiter) {
	listed := make(map[int]bool)
	for _, g := range s.grants {
		if listed[g.PID] || !showsWait(g, keys, kind, holdingPIDs[g.PID]) {
			continue
		}
		listed[g.PID] = true
		isNotifyFlag := g.Key == session.Int64Key(keys.Flag) // Writers lock that key shared too.
		isReader := kind == core.KindRWLock && g.Shared && !isNotifyFlag
		w := core.Waiter{Owner: g.Owner, Shared: isReader}
		if !g.Granted { // The server knows the start of a wait only while the session is blocked.
			w.Since = g.Since
		}
		waiters = append(waiters, w)
	}
	return waiters
}

// showsWait reports whether a row of pg_locks shows that its session waits for an object. The session is then
// queued for the lock or a gate; or it is no holder, and holds a gate or has set the notify flag.
func showsWait(g session.Grant, keys holds.Keys, kind core.Kind, isHolder bool) bool {
	atGate := isGateKey(keys, kind, g.Key)
	if !g.Granted {
		return atGate || g.Key == keys.Data
	}
	if isHolder {
		return false
	}
	return atGate || g.Key == session.Int64Key(keys.Flag)
}

// isLockKey reports whether key is the object itself, or one of its permits.
func isLockKey(k holds.Keys, kind core.Kind, key session.Key) bool {
	isPermit := kind == core.KindSemaphore && k.IsPermit(key)
	return key == k.Data || isPermit
}

// isGateKey reports whether key is a turnstile or a gate at which the object's waiters queue.
func isGateKey(k holds.Keys, kind core.Kind, key session.Key) bool {
	if k.Gate == 0 {
		return false
	}
	isLimitGate := kind == core.KindSemaphore && k.IsLimitGate(key)
	return key == session.Int64Key(k.Gate) || isLimitGate
}

// list returns the keys of this library's sessions whose names begin with prefix.
func (s *lockSnapshot) list(prefix string) ([]core.Status, error) {
	if !strings.HasPrefix(prefix, keyPrefix) && !strings.HasPrefix(keyPrefix, prefix) {
		return nil, fmt.Errorf("%w: PostgreSQL keeps the keys of locks and not their names: list all of them, or inspect one name", errors.ErrUnsupported)
	}
	return s.byKey(func(g session.Grant) bool { return g.Ours && strings.HasPrefix(keyPrefix+g.Key.String(), prefix) }), nil
}

// byKey returns a status for each key among the wanted grants, in order of name. It leaves out
// notify flags as far as they can be told from locks, and the keys that advertise a limit.
func (s *lockSnapshot) byKey(wanted func(session.Grant) bool) (all []core.Status) {
	index := make(map[session.Key]int)
	commonFlag := session.Int64Key(s.opts.commonFlag())
	for _, g := range s.grants {
		advertisesLimit := g.Shared && holds.IsLimitKey(g.Key)
		if !wanted(g) || g.Key == commonFlag || advertisesLimit || g.Marker {
			continue
		}
		if _, ok := index[g.Key]; !ok {
			index[g.Key] = len(all)
			all = append(all, core.Status{Name: keyPrefix + g.Key.String()})
		}
		st := &all[index[g.Key]]
		st.Kind = cmp.Or(st.Kind, g.Kind) // Not every session reveals the kind.
		if g.Granted {
			st.Holders = append(st.Holders, g.Holder())
		} else {
			st.Waiters = append(st.Waiters, core.Waiter{Owner: g.Owner, Shared: g.Shared, Since: g.Since})
		}
	}
	slices.SortFunc(all, func(a, b core.Status) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// checkBreakable checks the arguments of Break. A listed key needs no kind.
func checkBreakable(kind core.Kind, name string) error {
	if _, isKey := parseKeyName(name); isKey && kind == "" {
		return nil
	}
	return driver.CheckObject(kind, name)
}

// breakTargets returns the selected grants whose sessions Break ends: the holders of the object, and the
// sessions that block it at a gate. name may be a bare key as List shows it, which has no gates.
func (s *lockSnapshot) breakTargets(
	kind core.Kind, name string, selected func(session.Grant) bool,
) (holders, gates []session.Grant, err error) {
	candidates := slices.DeleteFunc(slices.Clone(s.grants), func(g session.Grant) bool { return !g.Granted || !selected(g) })
	if key, ok := s.listedKey(name); ok {
		holders = slices.DeleteFunc(candidates, func(g session.Grant) bool { return g.Key != key })
	} else {
		holders, gates, err = s.objectTargets(kind, name, candidates)
		if err != nil {
			return nil, nil, err
		}
	}
	for _, g := range holders {
		if g.PID == 0 { // A prepared transaction has no session to end.
			return nil, nil, fmt.Errorf("%w: the holder is the %s: end it by ROLLBACK PREPARED", core.ErrUnavailable, g.Prepared())
		}
	}
	return holders, gates, nil
}

// objectTargets returns those of the granted locks that hold the named object, and those that keep others from it
// at a gate, an internal lock at which waiters queue.
func (s *lockSnapshot) objectTargets(kind core.Kind, name string, granted []session.Grant) (holders, gates []session.Grant, err error) {
	keys, err := s.opts.keys(kind, name)
	if err != nil {
		return nil, nil, err
	}
	multiPermitGate := hashedKeys(s.opts.Namespace, kindGate, name).Data // held while several permits are taken at once
	var firstWaiters []session.Grant
	for _, g := range granted {
		hasSession := g.PID != 0
		switch {
		case isLockKey(keys, kind, g.Key):
			holders = append(holders, g)
		case kind == core.KindSemaphore && hasSession && g.Key == multiPermitGate:
			gates = append(gates, g) // Its session ends too, but is not counted as a permit.
		case g.Ours && isGateKey(keys, kind, g.Key):
			firstWaiters = append(firstWaiters, g)
		}
	}
	if len(holders) == 0 {
		// A running waiter would have taken the free object, so the process that holds the gate was stopped.
		gates = append(gates, firstWaiters...)
	}
	return holders, gates, nil
}

// terminate ends the sessions of breakTargets, and returns how many holds have ended.
func (s *lockSnapshot) terminate(ctx context.Context, kind core.Kind, name string, selected func(session.Grant) bool) (n int, err error) {
	holders, gates, err := s.breakTargets(kind, name, selected)
	if len(holders) > 0 {
		n, err = s.conn.Terminate(ctx, holders)
	}
	if err == nil && len(gates) > 0 {
		_, err = s.conn.Terminate(ctx, gates)
	}
	if err != nil {
		return 0, err
	}
	return n, nil
}

// otherHolds returns the other keys that the sessions of breakTargets hold.
func (s *lockSnapshot) otherHolds(kind core.Kind, name string) ([]core.Status, error) {
	holders, gates, err := s.breakTargets(kind, name, func(session.Grant) bool { return true })
	ending := slices.Concat(holders, gates)
	return s.byKey(func(g session.Grant) bool {
		return g.Granted && !slices.Contains(ending, g) && slices.ContainsFunc(ending, func(e session.Grant) bool { return e.PID == g.PID })
	}), err
}
