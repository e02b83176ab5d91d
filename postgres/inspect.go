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

// withSnapshot calls f with a new snapshot. It generates no token.
// It returns invalid instead, unless that is nil. Each error names op and name.
func withSnapshot[T any](ctx context.Context, p *Provider, op, name string, invalid error, f func(*lockSnapshot) (T, error)) (zero T, err error) {
	defer runtime.KeepAlive(p)
	defer func() { err = driver.OpError(op, name, err) }()
	if err := cmp.Or(invalid, p.engine.Usable(ctx)); err != nil {
		return zero, err
	}
	s := &lockSnapshot{opts: p.opts}
	if s.conn, err = p.pool.Dialer.Open(ctx); err != nil {
		return zero, err
	}
	defer s.conn.Close()
	if s.grants, err = s.conn.Grants(ctx); err != nil {
		return zero, err
	}
	return f(s)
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

// byName returns the status of each object of that name that is held or waited for. A session
// waits if it is queued for the key or a gate, if it holds a gate but not the key, or if it has
// set the notify flag.
func (s *lockSnapshot) byName(name string) (all []core.Status, err error) {
	for _, kind := range []core.Kind{core.KindLock, core.KindRWLock, core.KindSemaphore} {
		k, err := s.opts.keys(kind, name)
		if err != nil {
			return nil, err
		}
		st := core.Status{Name: name, Kind: kind}
		holding, waiting := make(map[int]bool), make(map[int]bool)
		for _, g := range s.grants {
			if g.Granted && isLockKey(k, kind, g.Key) {
				holding[g.PID] = true
				st.Holders = append(st.Holders, g.Holder())
			}
		}
		for _, g := range s.grants {
			isFlag := g.Key == session.Int64Key(k.Flag)
			waits := !g.Granted && g.Key == k.Data || g.Granted && isFlag || isGateKey(k, kind, g.Key)
			if waits && !waiting[g.PID] && !(g.Granted && holding[g.PID]) {
				waiting[g.PID] = true
				w := core.Waiter{Owner: g.Owner, Shared: kind == core.KindRWLock && g.Shared && !isFlag}
				if !g.Granted {
					w.Since = g.Since
				}
				st.Waiters = append(st.Waiters, w)
			}
		}
		if len(st.Holders)+len(st.Waiters) > 0 {
			all = append(all, st)
		}
	}
	return all, nil
}

func isLockKey(k holds.Keys, kind core.Kind, key session.Key) bool {
	return key == k.Data || kind == core.KindSemaphore && k.IsSlot(key)
}

func isGateKey(k holds.Keys, kind core.Kind, key session.Key) bool {
	if k.Gate == 0 {
		return false
	}
	return key == session.Int64Key(k.Gate) || kind == core.KindSemaphore && k.IsLimitGate(key)
}

// list returns the keys of this library's sessions whose names begin with prefix.
func (s *lockSnapshot) list(prefix string) ([]core.Status, error) {
	if !strings.HasPrefix(prefix, keyPrefix) && !strings.HasPrefix(keyPrefix, prefix) {
		return nil, fmt.Errorf("%w: PostgreSQL keeps the keys of locks and not their names: list all of them, or inspect one name", errors.ErrUnsupported)
	}
	return s.byKey(func(g session.Grant) bool { return g.Ours && strings.HasPrefix(keyPrefix+g.Key.String(), prefix) }), nil
}

// byKey returns a status for each key among the wanted grants, in order of name. It leaves out
// the common notify flag, and the keys that advertise a limit.
func (s *lockSnapshot) byKey(wanted func(session.Grant) bool) (all []core.Status) {
	index, commonFlag := make(map[session.Key]int), session.Int64Key(s.opts.commonFlag())
	for _, g := range s.grants {
		if !wanted(g) || g.Key == commonFlag || g.Shared && holds.IsLimitKey(g.Key) {
			continue
		}
		if _, ok := index[g.Key]; !ok {
			index[g.Key] = len(all)
			all = append(all, core.Status{Name: keyPrefix + g.Key.String()})
		}
		st := &all[index[g.Key]]
		if st.Kind = cmp.Or(st.Kind, g.Kind); g.Granted {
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
// sessions that block it at a gate.
func (s *lockSnapshot) breakTargets(kind core.Kind, name string, selected func(session.Grant) bool) (holders, gates []session.Grant, err error) {
	key, isKey := s.listedKey(name)
	k, err := s.opts.keys(kind, name)
	if err != nil && !isKey {
		return nil, nil, err
	}
	var firstWaiters []session.Grant
	multiGate := hashedKeys(s.opts.Namespace, kindGate, name).Data
	for _, g := range s.grants {
		switch {
		case !g.Granted || !selected(g):
		case isKey && g.Key == key, !isKey && isLockKey(k, kind, g.Key):
			if g.PID == 0 {
				return nil, nil, fmt.Errorf("%w: the holder is the %s: end it by ROLLBACK PREPARED", core.ErrUnavailable, g.Prepared())
			}
			holders = append(holders, g)
		case isKey:
		case kind == core.KindSemaphore && g.PID != 0 && g.Key == multiGate:
			gates = append(gates, g) // It ends too, but is not counted as a permit.
		case g.Ours && isGateKey(k, kind, g.Key):
			firstWaiters = append(firstWaiters, g)
		}
	}
	if len(holders) == 0 {
		gates = append(gates, firstWaiters...) // A waiter that holds the gate of a free object was stopped.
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
