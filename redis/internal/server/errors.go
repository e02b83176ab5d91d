package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/tlsprobe"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A Reason says why a server cannot be used. The errors that an Explainer makes for users match
// it.
type Reason string //nolint:errname // An error matches it, and it is none by itself.

// The reasons that one server may have. They have no type, because package redis gives them
// one of its own.
const (
	Unreachable  = "unreachable"   // no reply, in time or at all
	WrongLogin   = "wrong login"   // NOAUTH, WRONGPASS
	NoPermission = "no permission" // NOPERM
	ReadOnly     = "read only"     // the server is a replica
	Loading      = "loading"       // the server is still loading its data
	OutOfMemory  = "out of memory" // maxmemory is reached, and nothing can be evicted
	NotSaving    = "not saving"    // MISCONF
	ScriptRuns   = "script runs"   // BUSY: another script has been running for long
	ClusterDown  = "cluster down"  // hash slots are not served, or are being moved
	NoReplicas   = "no replicas"   // fewer replicas acknowledged than are required
	Restarted    = "restarted"     // the server may have forgotten holds, and grants none yet
	WrongType    = "wrong type"    // a key of this package has a value of another type
	WrongMode    = "wrong mode"    // the client is for another kind of server: a cluster or not, with TLS or not
	Evicting     = "evicting"      // the server may have evicted holds, and grants none yet
	Unsupported  = "unsupported"   // the server lets no script call a command that locks need
	Refused      = "refused"       // any other error that the server replied
)

// Error implements error.
func (r Reason) Error() string { return string(r) }

// ReasonOf returns the reason of an error, or "".
func ReasonOf(err error) Reason {
	r, _ := errors.AsType[Reason](err)
	return r
}

// An Explainer makes the error that says why a server cannot be used, and how to fix that. The
// type of the error belongs to package redis, which passes the Explainer down. The error matches
// core.ErrUnavailable, the reason, and err; remedy may be empty.
type Explainer func(why Reason, remedy string, err error) error

// Diagnose explains an error of the driver. Errors that match a sentinel of core already
// stay as they are.
func (explain Explainer) Diagnose(err error) error {
	if err == nil || errors.Is(err, core.ErrUnavailable) || errors.Is(err, core.ErrClosed) {
		return err
	}
	reason, remedy := classify(err)
	return explain(reason, remedy, err)
}

// networkRemedy returns the remedy for an error of the connection, or "".
func networkRemedy(err error) string {
	remedy := core.Explain(ClassifyNetwork(err)).Fix
	netErr, ok := errors.AsType[net.Error](err)
	timedOut := ok && netErr.Timeout()
	if timedOut && remedy != "" {
		remedy += " A server without TLS also leaves a client with TLS waiting"
	}
	return remedy
}

// classify returns the reason and the remedy for an error of go-redis. The first rule that matches decides. An
// error that matches none is not a reply of the server, which is therefore unreachable.
func classify(err error) (reason Reason, remedy string) {
	rules := []struct {
		matches bool
		reason  Reason
		remedy  string
	}{
		{errors.Is(err, wire.ErrClientClosed), Unreachable, "close the provider before its go-redis client"},
		{goredis.IsAuthError(err), WrongLogin, loginRemedy(err)},
		{wire.IsPermissionError(err), NoPermission, permissionRemedy(err)},
		{wire.IsUnsupported(err), Unsupported, "locks cannot work on this server; use a Redis or Valkey without that restriction, or another backend"},
		{goredis.IsReadOnlyError(err), ReadOnly, "this is a replica; connect to the master, or through Sentinel or the cluster"},
		{goredis.IsLoadingError(err), Loading, "the server is starting; try again"},
		{goredis.IsOOMError(err), OutOfMemory, "raise maxmemory or free memory; holds that exist are renewed and released all the same"},
		{goredis.HasErrorPrefix(err, "MISCONF"), NotSaving, "the server cannot write its snapshot to the disk and refuses writes"},
		{goredis.HasErrorPrefix(err, "BUSY "), ScriptRuns, "a script of somebody else keeps the server; see SCRIPT KILL"},
		{goredis.IsClusterDownError(err), ClusterDown, "some slots of the cluster are not served"},
		{wire.IsMigrating(err), ClusterDown, "the slot is being moved; try again"},
		{strings.Contains(err.Error(), "cluster support disabled"), WrongMode, "this is no cluster; use a client for one server, or a URL with one host and without mode=cluster"},
		{goredis.HasErrorPrefix(err, "DB index is out of range"), WrongMode, "the server has no such database, and a cluster usually has only database 0; name another one"},
		{errors.Is(err, wire.ErrNoNode), ClusterDown, cmp.Or(networkRemedy(err), "no node of the cluster could be asked for its slots")},
		{goredis.IsMasterDownError(err), ReadOnly, "the replica has lost its master"},
		{goredis.IsNoReplicasError(err), NoReplicas, "min-replicas-to-write is not met"},
		{goredis.HasErrorPrefix(err, "UNBLOCKED force unblock"), NoReplicas, "the master was replaced before its replicas had acknowledged the lock; try again"},
		{goredis.HasErrorPrefix(err, "WRONGTYPE"), WrongType, "another program writes to keys of this namespace, or to the key of a raw name; choose another one"},
		{goredis.HasErrorPrefix(err, "MOVED"), WrongMode, "this is a cluster; use a cluster client, which is mode=cluster in a URL"},
		{wire.IsCrossSlot(err), WrongMode, "the keys of one lock fell into several slots; the HashTag option must return the same for the same name"},
		{errors.Is(err, wire.ErrMaxClients), Unreachable, "raise maxclients, or find out who has so many connections"},
		{goredis.HasErrorPrefix(err, "SELECT is not allowed in cluster mode"), Refused, "this is a cluster, which has only the database 0"},
		{goredis.HasErrorPrefix(err, "No such master"), Refused, "name the master as SENTINEL MASTERS lists it"},
		{wire.IsServerError(err), Refused, unknownCommandRemedy(err)},
	}
	for _, rule := range rules {
		if rule.matches {
			return rule.reason, rule.remedy
		}
	}
	return Unreachable, networkRemedy(err)
}

// loginRemedy tells the login of the sentinels from that of the servers. Only a sentinel refuses a login during a dial.
func loginRemedy(err error) string {
	const remedy = "check the user name and the password"
	_, inDial := errors.AsType[*net.OpError](err)
	if inDial || strings.Contains(err.Error(), "all sentinels") { // The text is that of go-redis.
		return remedy + " of the sentinels: sentinel_user and sentinel_password in a URL, or SentinelUsername and SentinelPassword of your client"
	}
	return remedy
}

// permissionRemedy names the rule that is missing, because redis.ACL does not have those for List, raw names and a client's name.
func permissionRemedy(err error) string {
	const remedy = "grant the rights that are missing, by ACL SETUSER: "
	const others = "the rules that the function redis.ACL returns"
	command := quotedAfter(err, "to run the ")
	switch {
	case command != "":
		return remedy + "+" + command + ", and " + others
	case strings.Contains(err.Error(), " key"):
		return remedy + others + " for this namespace, and ~PREFIX* for raw names"
	}
	return remedy + others
}

// unknownCommandRemedy returns the remedy for a server that lacks a command, or "".
func unknownCommandRemedy(err error) string {
	switch UnknownCommand(err) {
	case "auth", "hello":
		return "the server has no login; leave out the user name and the password"
	case "sentinel":
		return "this is no sentinel; name the sentinels, whose usual port is 26379"
	case "get", "evalsha":
		return "if this is a sentinel, use mode=sentinel&master=NAME in a URL, or a failover client"
	}
	return ""
}

// UnknownCommand returns the command that the server does not know, in lower case, or "".
func UnknownCommand(err error) string { return quotedAfter(err, "unknown command ") }

// quotedAfter returns the quoted word after a phrase of the server, in lower case, or "". Redis 6 quotes with backticks.
func quotedAfter(err error, phrase string) string {
	_, rest, _ := strings.Cut(strings.ReplaceAll(err.Error(), "`", "'"), phrase+"'")
	word, _, _ := strings.Cut(rest, "'")
	return strings.ToLower(word)
}

// ClassifyNetwork returns the class and the fix of an error that is no reply of the server.
func ClassifyNetwork(err error) error {
	return errclass.Network(err, core.Unreachable, tlsHints())
}

// tlsHints names the settings of both a URL and a client of go-redis.
func tlsHints() errclass.TLSHints {
	return errclass.TLSHints{
		CA:         "ca=FILE in a URL, or TLSConfig.RootCAs of your client",
		ClientCert: "cert=FILE and key=FILE in a URL, or TLSConfig.Certificates of your client",
		On:         "rediss: instead of redis: in a URL, or a TLSConfig for your client",
		Off:        "use redis: instead of rediss: and no parameters for TLS in a URL, or no TLSConfig for your client",
	}
}

// CheckTLS returns an error with that cause if all servers disagree with the client about TLS, and otherwise nil.
func (explain Explainer) CheckTLS(ctx context.Context, addrs []string, config *tls.Config, cause error) error {
	class, fix := tlsprobe.Probe{Addrs: addrs, TLS: config, Greeting: "PING\r\n", Hints: tlsHints()}.Mistake(ctx)
	if class == "" {
		return nil
	}
	return explain(map[core.ErrorClass]Reason{core.Denied: WrongLogin, core.Misconfigured: WrongMode}[class], fix, cause)
}

// DiagnoseContext is Diagnose, but returns the error of ctx unchanged.
func (explain Explainer) DiagnoseContext(ctx context.Context, err error) error {
	if wire.IsContextError(ctx, err) {
		return err
	}
	return explain.Diagnose(err)
}

// DiagnoseTransient is DiagnoseContext, and marks a transient error so that the engine retries.
func (explain Explainer) DiagnoseTransient(ctx context.Context, err error) error {
	return driver.MarkTransient(explain.DiagnoseContext(ctx, err))
}
