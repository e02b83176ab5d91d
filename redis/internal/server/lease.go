package server

import (
	"strconv"
	"time"

	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// customLeaseScripts are for locks whose lease is not the provider's, which is a constant in its
// scripts. They take the lease as an argument: a script for each lease would stay in the memory
// of the server.
type customLeaseScripts struct {
	acquire     map[*script.ScriptSet]*wire.Script // by the set whose script it replaces
	extend      map[*script.ScriptSet]*wire.Script // likewise
	importHold  *wire.Script                       // takes over an exported hold
	extendState *wire.Script                       // renews only the key of a lock, during a hash slot migration
	extendGuard *wire.Script                       // renews only its eviction guard, likewise
}

// A leaseKind says whether holds are renewed.
type leaseKind uint8

const (
	renewedLease leaseKind = iota
	fixedTime              // the lease is the time of core.HoldFor
)

// leaseScripts are the lease of a claimer and its scripts. Those that depend on the lease replace
// those of the script set.
type leaseScripts struct {
	*script.ScriptSet
	lease       time.Duration
	leaseKind   leaseKind
	customLease bool   // the scripts take the lease as their last argument
	importedID  string // the attempt ID of the exported hold to replace, or ""
	Acquire     *wire.Script
	Extend      *wire.Script
}

// appendExtraArgs appends the arguments that only the scripts for imports and custom leases take.
func (l *leaseScripts) appendExtraArgs(to []any) []any {
	if l.importedID != "" {
		to = append(to, l.importedID)
	}
	if l.customLease {
		to = append(to, strconv.FormatInt(l.lease.Milliseconds(), 10))
	}
	return to
}
