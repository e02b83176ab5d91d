package session

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock-go/core"
)

// The causes that this backend adds to core's; package postgres documents them.
var (
	ErrPooler = unavailableError(errors.ErrUnsupported, "a connection pooler is between this process and the server, "+
		"so a session lock would not be this process's own: connect to the server directly, set AllowPooler if the pooler pools sessions, "+
		"use AcquireTx, or keep the locks in a table, by mode=table in the URL of distlock.Open or by package sqldb")
	ErrStandby = unavailableError(nil, "the server is a standby, whose locks exclude nobody on the primary: "+
		"name all hosts and add target_session_attrs=primary to the connection string")
	ErrTwoPrimaries = unavailableError(nil, "both hosts accept writes, and the locks of one exclude nobody on the other: "+
		"name only one of them in the connection string, or make the other a standby")
	ErrTooManyHolds = unavailableError(nil, "too many locks are held")
	ErrNoToken      = unavailableError(errors.ErrUnsupported, "no fencing token can be generated")
	ErrTxFailed     = unavailableError(nil, "the transaction has failed before")
	ErrNoTx         = unavailableError(core.ErrInvalid, "there is no transaction, so the lock would be released at once: pass the result of Begin, not a pool or a connection")
	ErrSnapshot     = unavailableError(errors.ErrUnsupported, "the transaction is REPEATABLE READ, so it would not see what earlier holders of the lock have written: "+
		"use READ COMMITTED")
	ErrAuth        = unavailableError(fs.ErrPermission, "the server refuses the credentials")
	ErrNoPrivilege = unavailableError(fs.ErrPermission, "the role lacks a privilege")
	errNoLocks     = unavailableError(errors.ErrUnsupported, "the server accepts advisory locks, but they exclude nobody")
)

// The errors of Session.Await and Op.Wait.
var (
	ErrInFlight    = errors.New("the request is still in flight")
	ErrInterrupted = errors.New("the wait for the reply was interrupted")
)

var errReply = errors.New("the server's reply is not what the statement returns")

// A sentinelError is a specific cause that matches core.ErrUnavailable.
type sentinelError struct {
	also error // another error that it matches, or nil
	text string
}

func unavailableError(also error, text string) error { return &sentinelError{also, text} }

func (e *sentinelError) Error() string { return e.text }

func (e *sentinelError) Is(target error) bool {
	return target == core.ErrUnavailable || target == e.also && target != nil
}

// The SQLSTATE codes that are handled:
// https://www.postgresql.org/docs/current/errcodes-appendix.html
const (
	CodeLockTimeout        = "55P03"
	CodeCancelled          = "57014"
	codeDeadlock           = "40P01"
	codeOutOfMemory        = "53200"
	CodeTooManyConnections = "53300"
	codeCannotConnectNow   = "57P03"
	codeAdminShutdown      = "57P01"
	codeCrashShutdown      = "57P02"
	CodeNoTx               = "25P01"
	CodeTxFailed           = "25P02"
	codeNoSuchObject       = "42704"
	CodeNoSuchTable        = "42P01"
	CodeNoPrivilege        = "42501"
	codeDuplicateTable     = "42P07"
	codeDuplicateObject    = "42710" // such as the row type of a table
	codeUniqueViolation    = "23505"
	CodeNoSuchSchema       = "3F000"
	codeDuplicateStatement = "42P05"
	codeNoStatement        = "26000"
	codeWrongObject        = "42809"
	codeInternal           = "XX000" // also for a relation that was dropped while the statement waited for it
	codeBadParameter       = "22023"
	codeCannotChange       = "55P02"
	CodeDivision           = "22012"
	classAuthorization     = "28"
	classConnection        = "08" // also from a pooler whose server is unreachable
)

// SQLState returns the SQLSTATE of an error of the server, or "".
func SQLState(err error) string {
	var e interface{ SQLState() string }
	if errors.As(err, &e) {
		return e.SQLState()
	}
	return ""
}

// Unavailable wraps an error of the server or the network in the sentinels that apply to it.
func Unavailable(err error) error {
	switch state := SQLState(err); {
	case err == nil, errors.Is(err, core.ErrUnavailable), errors.Is(err, core.ErrInvalid):
		return err
	case state == codeOutOfMemory:
		return fmt.Errorf("%w: the server's lock table is full; raise max_locks_per_transaction: %w", ErrTooManyHolds, err)
	case state == CodeLockTimeout:
		return fmt.Errorf("%w: another transaction has locked the sequence of tokens, or the table of values: %w", core.ErrUnavailable, err)
	case state == codeDeadlock:
		return fmt.Errorf("%w: %w", core.ErrDeadlock, err)
	case state == CodeNoTx:
		return fmt.Errorf("%w: %w", ErrNoTx, err)
	case state == CodeTxFailed:
		return fmt.Errorf("%w: %w", ErrTxFailed, err)
	case strings.HasPrefix(state, classAuthorization):
		return fmt.Errorf("%w: %w", ErrAuth, err)
	case state == CodeNoPrivilege:
		return fmt.Errorf("%w: %w", ErrNoPrivilege, err)
	}
	return fmt.Errorf("%w: %w", core.ErrUnavailable, err)
}

// Transient reports whether a retry may succeed without an operator: the server is starting,
// stopping, full or unreachable, or somebody has cancelled the statement.
func Transient(err error) bool {
	switch state := SQLState(err); {
	case errors.Is(err, ErrPooler), errors.Is(err, ErrNoToken), errors.Is(err, core.ErrInvalid), errors.Is(err, core.ErrClosed):
		return false
	case state == "":
		return true // the network
	default:
		return RetryLater(err) || state == CodeCancelled || state == codeAdminShutdown || state == codeCrashShutdown || strings.HasPrefix(state, classConnection)
	}
}

// WorthRetrying is Transient for a caller's own request. It also excludes what concerns the caller
// although it is no error of the server: the limit of holds, the credentials, and a standby.
func WorthRetrying(err error) bool {
	return Transient(err) && !errors.Is(err, ErrTooManyHolds) && !errors.Is(err, ErrAuth) && !errors.Is(err, ErrStandby)
}

// permanent reports whether err is an error of the server that is caused neither by its load nor by
// the locks of other sessions.
func permanent(err error) bool {
	state := SQLState(err)
	return state != "" && !Transient(err) && state != codeDeadlock && state != codeOutOfMemory
}

// Forbidden reports whether the role lacks a privilege that a new session would need too. A new
// session can do without the token sequence, its schema and pg_sleep. Only the message of the server
// names the object, and it does so in every language.
func Forbidden(err error, sequence string) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || e.Code != CodeNoPrivilege {
		return false
	}
	schema, name, _ := strings.Cut(sequence, ".")
	return !slices.ContainsFunc([]string{schema, name, "pg_sleep"}, func(object string) bool {
		return regexp.MustCompile(`(^|\W)` + regexp.QuoteMeta(object) + `($|\W)`).MatchString(e.Message)
	})
}

// RetryLater reports whether the server has replied, but cannot serve the request yet.
func RetryLater(err error) bool {
	state := SQLState(err)
	return state == codeCannotConnectNow || state == CodeTooManyConnections || state == CodeLockTimeout
}

// connectError describes a failed attempt to connect. The driver's error contains its
// configuration, including the password, so only what it says about the host and the cause is
// passed on.
func connectError(ctx context.Context, err error) error {
	if c, ok := errors.AsType[*pgconn.ConnectError](err); ok {
		err = fmt.Errorf("connect as %q to database %q: %w", c.Config.User, c.Config.Database, c.Unwrap())
	}
	if state := SQLState(err); state == codeNoSuchObject || state == codeBadParameter || state == codeCannotChange {
		return fmt.Errorf("%w: a parameter of the connection string is refused: %w", core.ErrInvalid, err)
	}
	if ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
		err = fmt.Errorf("%w: %w", ctx.Err(), err)
	}
	return Unavailable(err)
}

// Classify returns the error of an op: ctx.Err() and core.ErrClosed unchanged, and any other error
// as [Unavailable] does.
func Classify(ctx context.Context, err error) error {
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return err
	}
	if errors.Is(err, core.ErrClosed) {
		return core.ErrClosed
	}
	return Unavailable(err)
}

// Invalid returns an error that matches core.ErrInvalid.
func Invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", core.ErrInvalid, fmt.Sprintf(format, args...))
}
