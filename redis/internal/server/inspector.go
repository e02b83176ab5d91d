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
type Inspector struct{ provider *Provider }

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
		objects = append(objects, i.provider.Object(kind, name))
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
			kind, name, _ := i.provider.space.ParseState(state)
			c := i.provider.Object(kind, name)
			c.Keys = i.provider.space.KeysOf(state) // A long name is cut in its key, so name may give other keys.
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
	err := i.provider.scanAll(ctx, prefix, func(keys []string) error {
		for _, key := range keys {
			state, ok := i.provider.space.StateOf(key)
			if !ok {
				continue
			}
			kind, name, _ := i.provider.space.ParseState(state)
			internal := kind == script.KindGate || driver.IsInternalName(name)
			if !internal && strings.HasPrefix(name, prefix) { // The pattern of SCAN may match other names too.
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
		_, names[at], _ = i.provider.space.ParseState(state)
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
	i.provider.Servers.Send(calls...)
	var all []core.Status
	for at, c := range calls {
		if err := c.Wait(ctx); err != nil {
			return nil, i.provider.explain.DiagnoseContext(ctx, err)
		}
		object := objects[at]
		status := i.status(ctx, object, ParseSnapshot(object.kind, c.Reply()))
		if len(status.Holders) > 0 || len(status.Waiters) > 0 {
			all = append(all, status)
		}
	}
	return all, nil
}

// status makes the status of an object from its snapshot, and looks up the owners of its holders and waiters.
func (i Inspector) status(ctx context.Context, c *Claimer, snapshot Snapshot) core.Status {
	status := core.Status{Name: c.name, Kind: c.kind, Limit: snapshot.Limit, Holders: []core.Holder{}, Waiters: []core.Waiter{}}
	for _, entry := range snapshot.Holders {
		holder := core.Holder{Shared: entry.Shared, ID: HoldID(entry.AttemptID), Until: entry.Until}
		// A lock that another program has set has neither an owner nor a fencing token.
		if providerID, isDistlock := script.ProviderOf(entry.AttemptID); isDistlock {
			token := uint64(entry.Number)
			holder.Owner = i.provider.owners.lookup(ctx, providerID)
			holder.Token = token
			holder.Since = grantTime(token)
		}
		status.Holders = append(status.Holders, holder)
	}
	for _, entry := range snapshot.Waiters {
		providerID, _ := script.ProviderOf(entry.AttemptID)
		status.Waiters = append(status.Waiters, core.Waiter{
			Owner:  i.provider.owners.lookup(ctx, providerID),
			Shared: entry.Shared,
			Since:  time.UnixMicro(entry.Number), // A waiter's ticket is the time at which it has queued.
		})
	}
	return status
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

// BreakHolds ends the holds that an earlier inspection has shown, and returns how many of them still existed.
func (i Inspector) BreakHolds(ctx context.Context, kind core.Kind, name string, shown []core.Holder) (ended int, err error) {
	if err := driver.CheckObject(kind, name); err != nil {
		return 0, err
	}
	inspect := i.provider.Object(kind, name).InspectCall(MaxReported)
	if err := i.provider.Servers.Call(ctx, inspect); err != nil {
		return 0, i.provider.explain.DiagnoseContext(ctx, err)
	}
	// The server knows each hold by a unique string, its member. The break script ends only the members that it is
	// given, so a hold that begins after this inspection is safe.
	var members []any
	for _, e := range ParseSnapshot(kind, inspect.Reply()).Holders {
		if driver.Shown(shown, HoldID(e.AttemptID)) {
			members = append(members, e.Member)
		}
	}
	for some := range slices.Chunk(members, BreakBatch) {
		n, err := i.BreakMembers(ctx, kind, name, some...)
		ended += n
		if err != nil {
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
	c := i.provider.Object(kind, name)
	for {
		call := i.provider.Servers.Script(c.Break, c.Keys[:], members...)
		call.AtMostOnce = true // Another execution would end the next hold too.
		if err := i.provider.Servers.Call(ctx, call); err != nil {
			return ended, i.provider.explain.DiagnoseContext(ctx, err)
		}
		endedNow := call.Reply().Int(0)
		remaining := call.Reply().Int(1) // One script ends only a limited number of holds.
		if endedNow < 0 {
			return ended, errclass.Invalid(
				"the key %q is not a string with a TTL, so it is no lock; delete it yourself if it should go",
				c.Keys[script.StateKey])
		}
		ended += int(endedNow)
		if remaining == 0 {
			return ended, nil
		}
	}
}

// A Snapshot is the reply of an inspect script: the holders and waiters of one object on one server.
type Snapshot struct {
	Limit   int // of a semaphore
	Holders []Entry
	Waiters []Entry // in the order of the queue
}

// An Entry is one holder or waiter.
type Entry struct {
	Member    string    // how the state names a holder: its attempt ID, after its mode unless the object is a lock
	AttemptID string    // "providerID|seq", or the value that another program has set
	Shared    bool      // it is a reader
	Number    int64     // the fencing token of a holder, or the ticket of a waiter
	Until     time.Time // when a holder's lease ends; zero: never
}

// ParseSnapshot parses the reply of an inspect script: {server's time in ms, limit, holders, waiters}.
func ParseSnapshot(kind core.Kind, reply wire.Reply) (s Snapshot) {
	serverMillis := reply.Int(0)
	if kind == core.KindSemaphore {
		s.Limit = int(reply.Int(1))
	}
	holders := reply.List(2)
	for i := range holders {
		s.Holders = append(s.Holders, parseHolder(kind, holders.List(i), serverMillis))
	}
	waiters := reply.List(3) // record, ticket, record, ticket, ...
	for i := 0; i+1 < len(waiters); i += 2 {
		providerID, seq, mode := script.ParseRecord(waiters.Text(i))
		s.Waiters = append(s.Waiters, Entry{
			AttemptID: providerID + "|" + seq,
			Shared:    kind == core.KindRWLock && mode == "r",
			Number:    waiters.Int(i + 1),
		})
	}
	return s
}

// parseHolder parses one holder in the reply of an inspect script: {member, fencing token, ms left of its lease}.
func parseHolder(kind core.Kind, fields wire.Reply, serverMillis int64) Entry {
	entry := Entry{Member: fields.Text(0), Number: fields.Int(1)}
	if kind == core.KindLock || kind == script.KindGate {
		entry.AttemptID = entry.Member
	} else { // An object with several holders stores each as "mode|attemptID".
		mode, attemptID, _ := strings.Cut(entry.Member, "|")
		entry.AttemptID = attemptID
		entry.Shared = kind == core.KindRWLock && mode == "r"
	}
	if millisLeft := fields.Int(2); millisLeft >= 0 { // Otherwise the key has no TTL.
		entry.Until = time.UnixMilli(serverMillis + millisLeft)
	}
	return entry
}

// HoldID returns the core.Holder.ID of the hold with that attempt ID. Another program can release its
// lock by the value that it has set, so that value is not revealed.
func HoldID(attemptID string) string {
	if _, isDistlock := script.ProviderOf(attemptID); isDistlock {
		return attemptID
	}
	sum := sha256.Sum256([]byte(attemptID))
	return hex.EncodeToString(sum[:8])
}
