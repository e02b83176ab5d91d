package wire

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
)

// Errors of calls that the driver does not report by itself.
var (
	ErrMaxClients = errors.New("the server has as many clients as it may have")
	ErrNoNode     = errors.New("no node of the cluster is known for the key")

	errReplaced = errors.New("the reply came late, from a node that is no longer the master of the key")
)

// isConnectionFault reports whether a call has failed because of its connection, so that it may
// succeed on a new one: the connection has ended or is silent, or it leads to a server
// that is no master, or not yet.
func isConnectionFault(err error) bool {
	switch {
	case err == nil:
		return false
	case IsServerError(err):
		return goredis.IsReadOnlyError(err) || goredis.IsLoadingError(err) || goredis.IsMasterDownError(err)
	}
	return !unsent(err) && !errors.Is(err, context.Canceled)
}

// IsServerError reports whether err is a reply of the server, rather than the lack of one.
func IsServerError(err error) bool {
	_, ok := errors.AsType[goredis.Error](err)
	return ok
}

// isNetworkError reports whether err comes from a connection.
func isNetworkError(err error) bool {
	_, ok := errors.AsType[net.Error](err)
	return ok || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// isRedirect reports whether a node of a cluster has replied MOVED or ASK.
func isRedirect(err error) bool {
	if err == nil {
		return false
	}
	_, moved := goredis.IsMovedError(err)
	_, ask := goredis.IsAskError(err)
	return moved || ask
}

// isClosedByPeer reports whether the server has ended the connection.
func isClosedByPeer(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET)
}

// IsCrossSlot reports whether a server refused a script because its keys are in several
// hash slots. A server that is the only master of a cluster does, though it has all of them.
func IsCrossSlot(err error) bool {
	return err != nil && goredis.HasErrorPrefix(err, "CROSSSLOT")
}

// IsMigrating reports whether a call failed because the keys of its hash slot are being
// moved one by one to another node.
func IsMigrating(err error) bool {
	if err == nil {
		return false
	}
	return goredis.IsTryAgainError(err) || abortedByMigration(err)
}

// abortedByMigration reports whether a script was aborted halfway. When a script deletes a key of
// a hash slot that is being migrated, the server concludes that the key has already moved, and aborts
// the script. A retry does the rest, but may find that the first part is done.
func abortedByMigration(err error) bool {
	if err == nil {
		return false
	}
	return strings.Contains(err.Error(), "non local key")
}

// A commandError is the server's refusal of a command that a script calls. The server names only
// the line of the script.
type commandError struct {
	command     string
	unsupported bool // the server lets no script call it; false: the user lacks the permission
	err         error
}

func (e *commandError) Error() string {
	if e.unsupported {
		return fmt.Sprintf("the server does not let scripts call %s: %v", e.command, e.err)
	}
	return fmt.Sprintf("no permission for %s: %v", e.command, e.err)
}

func (e *commandError) Unwrap() error { return e.err }

// scriptLine finds the line in the messages of Redis 6 and 7.
var scriptLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`user_script: ?(\d+)`) })

// scriptCommand finds what a line of a script calls.
var scriptCommand = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`call\('([A-Z]+)'`) })

// deniedInScript matches how servers say that a script lacks a permission: up to Redis 7.0, and since.
var deniedInScript = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`can't run this command|can't access at least one of the|ACL failure in script`)
})

// unsupportedInScript matches how Redis and Valkey say that a command is barred from scripts, or
// was removed.
var unsupportedInScript = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`command is not allowed from script|Unknown (\w+ )?command called from`)
})

// redis6ScriptError matches how Redis 6 reports the error of a command in a script. Since 7.0 the
// error comes first, as for any command.
var redis6ScriptError = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?s)^ERR Error running script \(call to \w+\): (@user_script: ?\d+): (?:@user_script: ?\d+: )?-?(.*)$`)
})

// A scriptError is an error of Redis 6 in the format of later versions.
type scriptError struct {
	text string
	err  error
}

func (e *scriptError) Error() string { return e.text }

func (e *scriptError) Unwrap() error { return e.err }

// RedisError makes the driver take it for a reply of the server.
func (e *scriptError) RedisError() {}

// normalizeScriptError returns the error of a script so that it begins with that of its command.
func normalizeScriptError(err error) error {
	if err == nil || !IsServerError(err) {
		return err
	}
	if m := redis6ScriptError().FindStringSubmatch(err.Error()); m != nil {
		return &scriptError{strings.TrimSpace(m[2]) + " script: on " + m[1], err}
	}
	return err
}

// explainRefusal adds the name of the command to the error of a script whose command was refused.
func explainRefusal(s *Script, err error) error {
	if s == nil {
		return err
	}
	unsupported := unsupportedInScript().MatchString(err.Error())
	if !unsupported && !deniedInScript().MatchString(err.Error()) {
		return err
	}
	return &commandError{failedCommand(s, err), unsupported, err}
}

// failedCommand returns the Redis command on the line of the script that err names, or "a command".
func failedCommand(s *Script, err error) string {
	const unknown = "a command"
	position := scriptLine().FindStringSubmatch(err.Error())
	if position == nil {
		return unknown
	}
	line, _ := strconv.Atoi(position[1])
	lines := strings.Split(s.Source, "\n")
	if line < 1 || line > len(lines) {
		return unknown
	}
	call := scriptCommand().FindStringSubmatch(lines[line-1])
	if call == nil {
		return unknown
	}
	return call[1]
}

// ScriptError returns the error of a script that was not sent as a Call, in the form that a Call would have.
func ScriptError(s *Script, err error) error {
	if err == nil {
		return nil
	}
	return explainRefusal(s, normalizeScriptError(err))
}

// RefusedCommand returns the command of a script that the server has refused, or "".
func RefusedCommand(err error) string {
	if e, inScript := errors.AsType[*commandError](err); inScript {
		return e.command
	}
	return ""
}

// IsPermissionError reports whether the server refused a script, or a command in it, because the
// user lacks a permission.
func IsPermissionError(err error) bool {
	e, inScript := errors.AsType[*commandError](err)
	commandDenied := inScript && !e.unsupported
	return goredis.IsPermissionError(err) || commandDenied
}

// IsUnsupported reports whether a script calls a command that the server lets no script call.
func IsUnsupported(err error) bool {
	e, inScript := errors.AsType[*commandError](err)
	return inScript && e.unsupported
}

// MaybeExecuted reports whether a call that ended with err may have been executed, or may still
// be. An error reply means that it was not, unless the script was aborted halfway by a missing
// permission or a hash slot migration. Nor was it executed if there was no connection to send it on.
func MaybeExecuted(err error) bool {
	switch {
	case err == nil:
		return false // The outcome is known.
	case errors.Is(err, ErrNoNode), errors.Is(err, errNotSent), errors.Is(err, core.ErrClosed):
		return false
	case errors.Is(err, errEarlierSent):
		return true
	}
	if e, inScript := errors.AsType[*commandError](err); inScript {
		// The script was aborted halfway. But no acquire writes before it has read the time.
		wroteNothing := e.unsupported && e.command == "TIME"
		return !wroteNothing
	}
	if unsent(err) {
		return false
	}
	return !IsServerError(err) || abortedByMigration(err)
}

// unsent reports whether a request has failed before there was a connection for it.
func unsent(err error) bool {
	var op *net.OpError
	if errors.As(err, &op) && op.Op == "dial" {
		return true
	}
	return errors.Is(err, goredis.ErrClosed) || errors.Is(err, goredis.ErrPoolTimeout) || errors.Is(err, goredis.ErrPoolExhausted)
}

// errEarlierSent marks the error of a call whose last request was never sent, although an
// earlier one was.
var errEarlierSent = errors.New("an earlier request of the call was sent")

// IsContextError reports whether the caller's context, and not the server, ended a call.
func IsContextError(ctx context.Context, err error) bool {
	return ctx.Err() != nil && errors.Is(err, ctx.Err())
}
