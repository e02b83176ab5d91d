// Package script is the protocol: the Lua that the servers execute, and its client side: the keys,
// the constants, and the merging of several calls into one.
package script

import (
	"cmp"
	"crypto/fips140"
	"crypto/sha1" // the name that Redis gives to a script, not a safeguard
	"embed"
	"encoding/hex"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/distlock/distlock-go/redis/internal/wire"
)

// The scripts are the protocol. A script may be delivered twice and is still one attempt, and it
// repairs the keys that it touches. The state in Redis decides; messages are only hints.
//
//go:embed *.lua
var sources embed.FS

// A ScriptSet has the scripts that operate on one kind of stored object: a lock, a shared
// object, or a semaphore of RedLock.
type ScriptSet struct {
	Acquire *wire.Script // takes the object, or a place in its queue
	Release *wire.Script // ends a hold, and hands the object to the next waiters
	Cancel  *wire.Script // ends an attempt, whether it waits or holds
	Poll    *wire.Script // keeps the places of a provider's waiters, and returns their state
	Extend  *wire.Script // renews holds
	Break   *wire.Script // ends the holds of others
	Inspect *wire.Script // returns the holders and the waiters

	Merged     *wire.Script // executes several acquires and releases at once, or nil
	WriteValue *wire.Script // writes the value of a lock, or nil
	ReadValue  *wire.Script // reads it on the master, or nil
}

// Constants are the values that are compiled into the scripts of one provider. Passing them as
// arguments would cost every call more than the work itself.
type Constants struct {
	Lease       int64  // ms; 0: the lease is the last argument of each call
	Claim       int64  // ms for which a grant to a waiter lasts without a renewal
	Wait        int64  // ms for which the waiters of a silent provider keep their places
	Retention   int64  // ms for which the last fencing token is kept
	Channel     string // the prefix of the providers' pub/sub channels
	grants      int    // the most grants that one script makes; 0: the default
	dead        int    // the most dead waiters that one script removes; 0: the default
	TrustNumSub bool   // PUBSUB NUMSUB shows whether a process is subscribed
	Quarantine  int64  // ms for which a server that has started grants nothing: the longest lease; 0: none
	RawNames    bool   // see Keyspace.Raw
	guarded     string // the name of the script that guarded.lua runs, or ""
	acquires    bool   // the file that is being assembled is an acquire, or a part of one
	clock       string // for tests: the source of the server's time
}

// valueRetention is how long a value is kept at least after it was written. core.Once
// remembers by it what is done: if the value went before the next slot came, the job
// would run twice. So it outlives a slot of a year.
const valueRetention = 400 * 24 * time.Hour

// maxPerScript is how many holds one script ends or grants, and maxDeadPerScript is how many dead
// waiters it removes. So no call blocks the server for more than a few milliseconds.
const (
	maxPerScript     = 200
	maxDeadPerScript = 2000
)

// ScriptSet returns the scripts whose names begin with kind.
func (c Constants) ScriptSet(kind string) *ScriptSet {
	f := &ScriptSet{
		Acquire: c.Script(kind + "_acquire"),
		Release: c.Script(kind + "_release"),
		Cancel:  c.Script(kind + "_cancel"),
		Poll:    c.Script(kind + "_poll"),
		Extend:  c.Script(kind + "_extend"),
		Break:   c.Script(kind + "_break"),
		Inspect: c.Script(kind + "_inspect"),
	}
	if kind == "lock" {
		f.Merged = c.Script("lock_merged")
		f.ReadValue = c.Script("lock_read_value")
		f.WriteValue = c.Script("lock_write_value")
	}
	return f
}

// AnyLease returns a script that takes the lease as its last argument.
func (c Constants) AnyLease(name string) *wire.Script {
	c.Lease = 0
	return c.Script(name)
}

// Script assembles a script from its file and the parts that the file names by lines such as
// "--@queue". Its guarded variant is assembled when a server first needs it.
func (c Constants) Script(name string) *wire.Script {
	s := c.Unguarded(name)
	s.Guarded = sync.OnceValue(func() *wire.Script {
		c.guarded = name
		return c.Unguarded("guarded")
	})
	return s
}

// Unguarded is Script for a script that is the same on a server that evicts.
func (c Constants) Unguarded(name string) *wire.Script {
	var source strings.Builder
	c.assemble(&source, name)
	var sum [sha1.Size]byte
	fips140.WithoutEnforcement(func() { sum = sha1.Sum([]byte(source.String())) })
	return &wire.Script{Name: name, Source: source.String(), Digest: hex.EncodeToString(sum[:])}
}

// assemble writes the file name.lua with its constants filled in, and without its comment lines. A line "--@part"
// includes another file.
func (c Constants) assemble(to *strings.Builder, name string) {
	text, err := sources.ReadFile(name + ".lua")
	if err != nil {
		panic(err) // The file is part of the package.
	}
	to.Grow(len(text))
	if strings.HasSuffix(name, "_acquire") || name == "lock_merged" {
		c.acquires = true // c is a copy, so this sets @ACQUIRES@ only for this file and those that it includes.
	}
	for line := range strings.Lines(string(text)) {
		trimmed := strings.TrimSpace(line)
		if part, isInclude := strings.CutPrefix(trimmed, "--@"); isInclude {
			c.include(to, part)
		} else if !strings.HasPrefix(trimmed, "--") {
			c.fill(to, line)
		}
	}
}

// include writes what a line "--@part" stands for.
func (c Constants) include(to *strings.Builder, part string) {
	if part == "quarantine" && c.Quarantine == 0 {
		return
	}
	if part == "script" { // Here guarded.lua runs the script that it wraps.
		part = c.guarded
	}
	c.assemble(to, part)
}

// fill writes a line of Lua, and replaces each @NAME@ by the value of that constant. It avoids a strings.Replacer,
// which would be most of the cost of creating a provider.
func (c Constants) fill(to *strings.Builder, line string) {
	if c.clock != "" { // A test supplies the server's time.
		line = strings.ReplaceAll(line, "redis.pcall('TIME')", c.clock)
	}
	// The scripts write some numbers as string literals. Where the value is an expression, the quotes must go.
	if c.leaseIsArgument() {
		line = strings.ReplaceAll(line, "'@LEASE@'", "ARGV[#ARGV]")
	}
	if c.retentionVaries() {
		line = strings.ReplaceAll(line, "'@RETENTION@'", "@RETENTION@")
	}
	for {
		text, rest, found := strings.Cut(line, "@")
		to.WriteString(text)
		if !found {
			return
		}
		name, afterName, _ := strings.Cut(rest, "@")
		to.WriteString(c.constant(name))
		line = afterName
	}
}

// leaseIsArgument reports whether the script takes the lease as its last argument.
func (c Constants) leaseIsArgument() bool { return c.Lease == 0 }

// isGuarded reports whether the script is the variant for a server that may evict keys.
func (c Constants) isGuarded() bool { return c.guarded != "" }

// retentionVaries reports whether RETENTION depends on the arguments of a call.
func (c Constants) retentionVaries() bool { return c.leaseIsArgument() || c.isGuarded() }

// constant returns the Lua that replaces @name@ in a script. Durations are in milliseconds.
func (c Constants) constant(name string) string {
	switch name {
	case "LEASE":
		return c.leaseLua()
	case "CLAIM":
		return strconv.FormatInt(c.Claim, 10)
	case "WAIT":
		return strconv.FormatInt(c.Wait, 10)
	case "RETENTION":
		return c.retentionLua()
	case "IDLE_RETENTION":
		return c.idleRetentionLua()
	case "VALUE_RETENTION":
		return strconv.FormatInt(max(c.Retention, valueRetention.Milliseconds()), 10)
	case "BOUND":
		return strconv.Itoa(maxPerScript)
	case "GRANTS":
		return strconv.Itoa(cmp.Or(c.grants, maxPerScript))
	case "DEAD":
		return strconv.Itoa(cmp.Or(c.dead, maxDeadPerScript))
	case "CHANNEL":
		return c.Channel
	case "TRUST_NUMSUB":
		return strconv.FormatBool(c.TrustNumSub)
	case "QUARANTINE":
		return strconv.FormatInt(c.Quarantine, 10)
	case "QUARANTINE_LEFT":
		return c.quarantineLeftLua()
	case "ACQUIRES":
		return strconv.FormatBool(c.acquires)
	case "GUARDED":
		return strconv.FormatBool(c.isGuarded())
	case "FOR_LOCKS": // The script that guarded.lua wraps is for plain locks, and not for sets of holders.
		return strconv.FormatBool(!strings.Contains(c.guarded, "shared_") && !strings.Contains(c.guarded, "permit_"))
	case "EVICTING":
		return strconv.FormatInt(EvictingFor.Milliseconds(), 10)
	case "RAW_NAMES":
		return strconv.FormatBool(c.RawNames)
	}
	panic("script: no constant " + name) // The file that names it is part of the package.
}

// leaseLua returns the Lua for the lease.
func (c Constants) leaseLua() string {
	if c.leaseIsArgument() {
		return "tonumber(ARGV[#ARGV])"
	}
	return strconv.FormatInt(c.Lease, 10)
}

// retentionLua returns the Lua for the TTL of a hold's fencing token, which must last until the next renewal.
func (c Constants) retentionLua() string {
	if c.retentionVaries() {
		return "math.max(" + c.idleRetentionLua() + ", " + c.leaseLua() + ")"
	}
	return strconv.FormatInt(max(c.Retention, c.Lease), 10)
}

// idleRetentionLua returns the Lua for the TTL of the fencing token of an object that nobody holds.
func (c Constants) idleRetentionLua() string {
	if c.isGuarded() {
		return "retention" // a variable of guarded.lua
	}
	return strconv.FormatInt(c.Retention, 10)
}

// quarantineLeftLua returns the Lua for how much longer the server grants nothing, after a restart or an eviction.
func (c Constants) quarantineLeftLua() string {
	afterRestart := "0"
	if c.Quarantine > 0 {
		afterRestart = "quarantineLeft()"
	}
	if c.isGuarded() {
		return "math.max(evicting(), " + afterRestart + ")"
	}
	return afterRestart
}
