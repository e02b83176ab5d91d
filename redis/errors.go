package redis

import (
	"cmp"
	"errors"
	"net"
	"slices"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/redis/internal/redlock"
	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A Trouble is a reason why a server cannot be used.
type Trouble string

// The reasons that a [TroubleError] may have.
const (
	Unreachable  Trouble = server.Unreachable  // no reply, in time or at all
	WrongLogin   Trouble = server.WrongLogin   // NOAUTH, WRONGPASS
	NoPermission Trouble = server.NoPermission // NOPERM
	ReadOnly     Trouble = server.ReadOnly     // the server is a replica
	Loading      Trouble = server.Loading      // the server is still loading its data
	OutOfMemory  Trouble = server.OutOfMemory  // maxmemory is reached, and nothing can be evicted
	NotSaving    Trouble = server.NotSaving    // MISCONF
	ScriptRuns   Trouble = server.ScriptRuns   // BUSY: another script has been running for a long time
	ClusterDown  Trouble = server.ClusterDown  // hash slots are not served, or are being moved
	NoReplicas   Trouble = server.NoReplicas   // fewer replicas acknowledged than are required
	Restarted    Trouble = server.Restarted    // the server may have lost holds, and grants no locks yet; see Options.Quarantine
	WrongType    Trouble = server.WrongType    // a key of this package has a value of another type
	WrongMode    Trouble = server.WrongMode    // the client is for another kind of server: a cluster or not, with TLS or not
	Evicting     Trouble = server.Evicting     // the server may have evicted holds, and grants no locks yet; see Options.AllowEviction
	Unsupported  Trouble = server.Unsupported  // the server does not allow scripts to call a command that locks need
	Refused      Trouble = server.Refused      // any other error reply
)

// The reasons that only a [RedLock] has.
const (
	NoMajority Trouble = redlock.NoMajority // too few servers replied
	SameServer Trouble = redlock.SameServer // two clients reach the same server
)

// A TroubleError says why the server could not be used (Trouble), and how to fix that
// (Cure). It matches core.ErrUnavailable and the driver's error that it wraps. WrongLogin
// and NoPermission also match fs.ErrPermission, and WrongMode and Unsupported also
// match errors.ErrUnsupported; so does Unreachable, if a TLS setting is wrong.
// [core.Explain] has the same in the terms of all backends.
type TroubleError struct {
	Trouble Trouble
	Cure    string
	Err     error
}

// Error returns the cause and the remedy.
func (e *TroubleError) Error() string {
	s := "redis: " + string(e.Trouble)
	if e.Err != nil {
		s += ": " + e.Err.Error()
	}
	if e.Cure != "" {
		s += "; " + e.Cure
	}
	return s
}

// Unwrap returns the errors that e matches. The first has its class.
func (e *TroubleError) Unwrap() []error {
	cause := (&TroubleError{Trouble: e.Trouble, Err: e.Err}).Error()
	class := &core.BackendError{Class: e.class(), Err: errors.New(cause), Fix: e.Cure}
	if e.Trouble == NoMajority && e.Cure == "" {
		class.Fix = core.Explain(e.Err).Fix
	}
	all := []error{class, server.Reason(e.Trouble)} // The internal packages match the reason.
	if e.Err != nil {
		all = append(all, e.Err)
	}
	return all
}

// class maps the reason to the error class that all backends share.
func (e *TroubleError) class() core.ErrorClass {
	switch e.Trouble {
	case Unreachable:
		if errors.Is(e.Err, wire.ErrClientClosed) { // No retry helps.
			return core.Misconfigured
		}
		return networkClass(e.Err)
	case ClusterDown:
		if errors.Is(e.Err, wire.ErrNoNode) { // No node could be asked at all.
			return networkClass(e.Err)
		}
		return core.NotReady
	case NoMajority:
		return noMajorityClass(e.Err)
	case Loading, ReadOnly, ScriptRuns, Restarted, Evicting:
		return core.NotReady
	case NoReplicas:
		// The server replies NOREPLICAS for a while in a failover, when both masters lack their replicas.
		if goredis.IsNoReplicasError(e.Err) {
			return core.NotReady
		}
		return core.Refused // Options.ReplicaAcks was not met.
	case WrongLogin, NoPermission:
		return core.Denied
	case WrongMode:
		return core.Misconfigured
	case Unsupported:
		return core.Unsupported
	default:
		return core.Refused
	}
}

// networkClass returns the class of a failure to reach a server, which may be a wrong TLS setting. cause may be nil.
func networkClass(cause error) core.ErrorClass {
	if cause == nil {
		cause = core.ErrUnavailable
	}
	return core.Explain(server.ClassifyNetwork(cause)).Class
}

// noMajorityClass returns the class of that error of a RedLock's servers which matters most.
func noMajorityClass(serverErrs error) core.ErrorClass {
	if !driver.IsPermanent(serverErrs) && errors.Is(serverErrs, server.Reason(Unreachable)) {
		return core.Unreachable
	}
	return cmp.Or(core.Explain(serverErrs).Class, core.NotReady)
}

// explain builds a TroubleError for the internal packages.
func explain(why server.Reason, remedy string, err error) error {
	if errors.Is(err, wire.ErrClientClosed) { // That ends waits and elections, as a closed provider does.
		err = errclass.WithKind(err, core.ErrClosed)
	}
	return &TroubleError{Trouble(why), remedy, withoutPasswords(err)}
}

// explainForRedLock is explain without the advice to use Sentinel or a cluster, which a RedLock refuses. It also
// hides the given addresses.
func explainForRedLock(secretAddrs []string) server.Explainer {
	return func(why server.Reason, remedy string, err error) error {
		if why != redlock.NoMajority {
			remedy = cmp.Or(redLockRemedy(why, err), remedy)
		}
		// A closed client is no core.ErrClosed here, because the other servers may be a majority.
		return &TroubleError{Trouble(why), remedy, withoutPasswords(hide(err, secretAddrs...))}
	}
}

// redLockRemedy returns the remedy for a server that is of the wrong kind for a RedLock, or "".
func redLockRemedy(why server.Reason, err error) string {
	const independent = "RedLock needs independent servers, each a master that is in no cluster"
	switch {
	case why == server.ReadOnly:
		return "this is a replica; " + independent
	case err == nil:
		return ""
	case wire.IsCrossSlot(err), goredis.HasErrorPrefix(err, "MOVED"), goredis.HasErrorPrefix(err, "SELECT is not allowed in cluster mode"):
		return "this is a node of a cluster; " + independent
	case slices.Contains([]string{"get", "evalsha"}, server.UnknownCommand(err)):
		return "this may be a sentinel; " + independent
	}
	return ""
}

// withoutPasswords returns err with those parts of its text hidden that may quote a password.
func withoutPasswords(err error) error {
	if err == nil {
		return nil
	}
	var secrets []string
	// A server that does not know AUTH or HELLO quotes their arguments. Joined errors have one line each.
	for line := range strings.SplitSeq(err.Error(), "\n") {
		command := server.UnknownCommand(errors.New(line))
		if command != "auth" && command != "hello" {
			continue
		}
		if at := strings.Index(line, "with args beginning with"); at >= 0 {
			secrets = append(secrets, line[at:])
		}
	}
	// Package net quotes a bad address, such as a whole URL in the Addr of the program's client.
	for _, addr := range badAddrs(err) {
		if mayHavePassword(addr) {
			secrets = append(secrets, addr)
		}
	}
	return hide(err, secrets...)
}

// badAddrs returns the addresses that package net has rejected. A failover client joins an error for each sentinel.
func badAddrs(err error) (addrs []string) {
	switch e := err.(type) { //nolint:errorlint // errors.As would stop at the first.
	case *net.AddrError:
		return []string{e.Addr}
	case *net.DNSError:
		return []string{e.Name}
	case interface{ Unwrap() error }:
		return badAddrs(e.Unwrap())
	case interface{ Unwrap() []error }:
		for _, inner := range e.Unwrap() {
			addrs = append(addrs, badAddrs(inner)...)
		}
	}
	return addrs
}

// mayHavePassword reports whether an address has more than a host and a port.
func mayHavePassword(addr string) bool {
	afterIPv6 := addr[strings.LastIndex(addr, "]")+1:]
	return strings.ContainsAny(addr, "@=") || strings.Count(afterIPv6, ":") > 1
}

// hide returns an error that matches err, and whose text lacks the secrets.
func hide(err error, secrets ...string) error {
	if err == nil || len(secrets) == 0 {
		return err
	}
	return &hiddenError{hideText(err.Error(), secrets), err}
}

func hideText(text string, secrets []string) string {
	for _, secret := range secrets {
		text = strings.ReplaceAll(text, secret, "(hidden, because it may have a password)")
	}
	return text
}

type hiddenError struct {
	text  string
	cause error
}

func (e *hiddenError) Error() string { return e.text }
func (e *hiddenError) Unwrap() error { return e.cause }
