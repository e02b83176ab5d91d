package script

import (
	"strings"
	"time"

	"github.com/distlock/distlock-go/redis/internal/wire"
)

// EvictingFor is the time in the reply of a script that grants nothing because the server evicts.
const EvictingFor = time.Second

// NoCount is a count of evicted keys that no server has.
const NoCount = "-"

// AlwaysGuarded reports whether a script is guarded also on a server that never evicts. A break is:
// a holder whose user may not call INFO has a guard there too, from which its hold would come back.
func AlwaysGuarded(s *wire.Script) bool { return strings.HasSuffix(s.Name, "_break") }

// Guarded returns what to send for a call to a server that may evict keys; see guarded.lua.
// quietCount is the only number of evicted keys at which the server may grant, or "" for any.
// retention replaces Constants.Retention for tokens, because it depends on the server's policy.
func (k Keyspace) Guarded(c *wire.Call, quietCount string, retention time.Duration) wire.Variant {
	states := stateKeys(c, make([]string, 0, 2))
	keys := make([]string, 0, 2*len(states))
	for _, state := range states {
		keys = append(keys, state, k.GuardKey(state))
	}
	return wire.Variant{Script: c.Script.Guarded(), Keys: keys, Args: []any{retention.Milliseconds(), len(states), quietCount}}
}

// stateKeys returns the state key, which stores the holders, of each object that a call touches. Where these are
// among the call's keys depends on its script. The result may use the empty slice buf, to save an allocation.
func stateKeys(c *wire.Call, buf []string) []string {
	switch c.Script.Name {
	case "lock_read_value": // It touches no holders.
		return nil
	case "lock_extend": // one key for each hold
		return c.Keys
	case "shared_extend", "redlock_permit_extend": // two keys for each hold, of which the state is the first
		for i := 0; i < len(c.Keys); i += 2 {
			buf = append(buf, c.Keys[i])
		}
		return buf
	case "lock_merged": // several calls in one
		for _, part := range c.Parts {
			buf = append(buf, part.Keys[StateKey])
		}
		return buf
	default: // one object, whose state comes first
		return c.Keys[:1]
	}
}
