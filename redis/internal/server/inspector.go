package server

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// An Inspector shows an operator who holds the objects of a provider and who waits for them,
// and ends holds.
type Inspector struct{ p *Provider }

// MaxReported bounds the holders, and the waiters, in one status.
const MaxReported = 1000

// Kinds are the kinds of objects that users can name.
var Kinds = [...]core.Kind{core.KindLock, core.KindRWLock, core.KindSemaphore}

// inspectBatch is how many objects List inspects at a time.
const inspectBatch = 256

// Inspect returns the states of the objects of that name that are in use.
func (i Inspector) Inspect(ctx context.Context, name string) ([]core.Status, error) {
	if err := driver.CheckName(name); err != nil {
		return nil, err
	}
	var objects []*Claimer
	for _, kind := range Kinds {
		objects = append(objects, i.p.Object(kind, name))
	}
	return i.statuses(ctx, objects)
}

// List returns the states of all objects in use whose names have that prefix.
func (i Inspector) List(ctx context.Context, prefix string) ([]core.Status, error) {
	states, err := i.scan(ctx, prefix)
	if err != nil {
		return nil, err
	}
	var all []core.Status
	for part := range slices.Chunk(states, inspectBatch) {
		var objects []*Claimer
		for _, state := range part {
			kind, name, _ := i.p.space.ParseState(state)
			c := i.p.Object(kind, name)
			c.Keys = i.p.space.KeysOf(state)
			objects = append(objects, c)
		}
		some, err := i.statuses(ctx, objects)
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	slices.SortFunc(all, driver.CompareStatus)
	return all, nil
}

// scan returns the state keys of all objects with that prefix that have a state or a
// queue.
func (i Inspector) scan(ctx context.Context, prefix string) ([]string, error) {
	states := make(map[string]bool)
	err := i.p.scanAll(ctx, prefix, func(keys []string) error {
		for _, key := range keys {
			state, ok := i.p.space.StateOf(key)
			if kind, name, _ := i.p.space.ParseState(state); ok && kind != script.KindGate && !driver.IsInternalName(name) && strings.HasPrefix(name, prefix) {
				states[state] = true
			}
		}
		return nil
	})
	return slices.Sorted(maps.Keys(states)), err
}

// Names returns the names with that prefix of objects that have a state or a queue.
func (i Inspector) Names(ctx context.Context, prefix string) ([]string, error) {
	states, err := i.scan(ctx, prefix)
	names := make([]string, len(states))
	for at, state := range states {
		_, names[at], _ = i.p.space.ParseState(state)
	}
	return names, err
}

// statuses asks for the states of objects, and leaves out those that nobody holds or waits
// for.
func (i Inspector) statuses(ctx context.Context, objects []*Claimer) ([]core.Status, error) {
	calls := make([]*wire.Call, len(objects))
	for at, c := range objects {
		calls[at] = c.InspectCall(MaxReported)
	}
	i.p.Servers.Send(calls...)
	var all []core.Status
	for at, c := range calls {
		if err := c.Wait(ctx); err != nil {
			return nil, i.p.explain.DiagnoseContext(ctx, err)
		}
		if st := i.status(ctx, objects[at], ParseSnapshot(objects[at].kind, c.Reply())); len(st.Holders)+len(st.Waiters) > 0 {
			all = append(all, st)
		}
	}
	return all, nil
}

// status makes the status of an object from its snapshot.
func (i Inspector) status(ctx context.Context, c *Claimer, s Snapshot) core.Status {
	st := core.Status{Name: c.name, Kind: c.kind, Limit: s.Limit, Holders: []core.Holder{}, Waiters: []core.Waiter{}}
	for _, e := range s.Holders {
		h := core.Holder{Shared: e.Shared, ID: HoldID(e.Token), Until: e.Until}
		if inst, ours := script.ProviderOf(e.Token); ours {
			h.Owner, h.Token, h.Since = i.p.owners.lookup(ctx, inst), uint64(e.Number), grantTime(uint64(e.Number))
		}
		st.Holders = append(st.Holders, h)
	}
	for _, e := range s.Waiters {
		inst, _, _ := strings.Cut(e.Token, "|")
		st.Waiters = append(st.Waiters, core.Waiter{Owner: i.p.owners.lookup(ctx, inst), Shared: e.Shared, Since: time.UnixMicro(e.Number)})
	}
	return st
}

// Break ends all holds on an object, and returns how many there were. The gate of a
// semaphore does not count.
func (i Inspector) Break(ctx context.Context, kind core.Kind, name string) (int, error) {
	if err := driver.CheckObject(kind, name); err != nil {
		return 0, err
	}
	if kind == core.KindSemaphore {
		// The gate first, so that an acquire of several permits does not get those that become
		// free.
		if _, err := i.BreakMembers(ctx, script.KindGate, name); err != nil {
			return 0, err
		}
	}
	return i.BreakMembers(ctx, kind, name)
}

// BreakHolds ends those holds that were shown, and returns how many there still were.
func (i Inspector) BreakHolds(ctx context.Context, kind core.Kind, name string, shown []core.Holder) (ended int, err error) {
	if err := driver.CheckObject(kind, name); err != nil {
		return 0, err
	}
	inspect := i.p.Object(kind, name).InspectCall(MaxReported)
	if err := i.p.Servers.Call(ctx, inspect); err != nil {
		return 0, i.p.explain.DiagnoseContext(ctx, err)
	}
	// Each hold has a unique member in the state, which the break script compares. So it does
	// not matter how old this reply is by then.
	var members []any
	for _, e := range ParseSnapshot(kind, inspect.Reply()).Holders {
		if driver.Shown(shown, HoldID(e.Token)) {
			members = append(members, e.Member)
		}
	}
	for some := range slices.Chunk(members, BreakBatch) {
		n, err := i.BreakMembers(ctx, kind, name, some...)
		if ended += n; err != nil {
			return ended, err
		}
	}
	return ended, nil
}

// BreakBatch is how many holds one script ends, so that it blocks the server only briefly.
const BreakBatch = 200

// BreakMembers ends all holds on an object, or those with these members (see Entry), and returns
// how many there were.
func (i Inspector) BreakMembers(ctx context.Context, kind core.Kind, name string, members ...any) (ended int, err error) {
	c := i.p.Object(kind, name)
	for {
		call := i.p.Servers.Script(c.Break, c.Keys[:], members...)
		call.AtMostOnce = true // Another execution would end the next hold too.
		if err := i.p.Servers.Call(ctx, call); err != nil {
			return ended, i.p.explain.DiagnoseContext(ctx, err)
		}
		n, more := call.Reply().Int(0), call.Reply().Int(1) != 0
		if n < 0 {
			return ended, errclass.Invalid("the key %q is not a string with a TTL, so it is no lock; delete it yourself if it should go", c.Keys[script.StateKey])
		}
		if ended += int(n); !more {
			return ended, nil
		}
	}
}

// A Snapshot is the reply of an inspect script: the holders and waiters of one object on one server.
type Snapshot struct {
	Limit            int // of a semaphore
	Holders, Waiters []Entry
}

// An Entry is one holder or waiter.
type Entry struct {
	Member string    // how the state names a holder: its token, after its mode unless the object is a lock
	Token  string    // of the attempt
	Shared bool      // it is a reader
	Number int64     // the fencing token of a holder, or the ticket of a waiter
	Until  time.Time // when a holder's lease ends; zero: never
}

// ParseSnapshot parses the reply of an inspect script.
func ParseSnapshot(kind core.Kind, r wire.Reply) (s Snapshot) {
	if kind == core.KindSemaphore {
		s.Limit = int(r.Int(1))
	}
	holders, waiters := r.List(2), r.List(3)
	for i := range holders {
		h := holders.List(i)
		e := Entry{Member: h.Text(0), Token: h.Text(0), Number: h.Int(1)}
		if kind != core.KindLock && kind != script.KindGate {
			mode, token, _ := strings.Cut(e.Member, "|")
			e.Token, e.Shared = token, kind == core.KindRWLock && mode == "r"
		}
		if left := h.Int(2); left >= 0 {
			e.Until = time.UnixMilli(r.Int(0) + left)
		}
		s.Holders = append(s.Holders, e)
	}
	for i := 0; i+1 < len(waiters); i += 2 {
		inst, seq, mode := script.ParseRecord(waiters.Text(i))
		s.Waiters = append(s.Waiters, Entry{Token: inst + "|" + seq, Shared: kind == core.KindRWLock && mode == "r", Number: waiters.Int(i + 1)})
	}
	return s
}

// HoldID returns the core.Holder.ID of the hold with that token. Another program can release its
// lock by the value that it has set, so that value is not revealed.
func HoldID(token string) string {
	if _, ours := script.ProviderOf(token); ours {
		return token
	}
	sum := sha256.Sum256([]byte(token))
	return hex.EncodeToString(sum[:8])
}
