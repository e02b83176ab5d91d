package session

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
)

// TableRemedy says how to get locks in a table, which no constructor of package postgres can return.
const TableRemedy = "keep the locks in a table: give distlock.Open or the tool a URL with mode=table, or give sqldb.New a *sql.DB"

// The causes that this backend adds to core's; package postgres documents them.
var (
	ErrPooler = sentinel(core.Unsupported, "a connection pooler is between this process and the server, so a session lock would not be this process's own",
		"connect to the server directly; or, if the pooler pools sessions, set %v to true; or, in all processes that share the locks, "+
			TableRemedy+"; or use AcquireTx", core.Option("AllowPooler"))
	ErrStandby = sentinel(core.Unreachable, "the server is a standby, whose locks exclude nobody on the primary",
		"connect to the primary, or name all hosts and add target_session_attrs=primary to the connection string")
	ErrTwoPrimaries = sentinel(core.Unreachable, "both hosts accept writes, and the locks of one exclude nobody on the other",
		"name only one of them in the connection string, or make the other a standby")
	ErrTooManyHolds = sentinel(core.Refused, "too many locks are held", "")
	ErrNoToken      = sentinel(core.Misconfigured, "no fencing token can be generated", "")
	ErrTxFailed     = sentinel(core.Refused, "the transaction has failed before", "")
	ErrNoTx         = errclass.WithKind(errors.New("there is no transaction, so the lock would be released at once: pass the result of Begin, not a pool or a connection"),
		core.ErrInvalid, core.ErrUnavailable)
	ErrSnapshot    = sentinel(core.Unsupported, "the transaction is REPEATABLE READ, so it would not see what earlier holders of the lock have written", "use READ COMMITTED")
	ErrAuth        = sentinel(core.Denied, "the server refuses the credentials", "")
	ErrNoPrivilege = sentinel(core.Denied, "the role lacks a privilege", "")
	errNoLocks     = sentinel(core.Unsupported, "the server accepts advisory locks, but they exclude nobody", "")
	errOneSession  = sentinel(core.Unsupported, "PGlite has one session for all clients, so its advisory locks exclude nobody",
		"keep the locks in a table: add mode=table&default_query_exec_mode=simple_protocol to the URL of distlock.Open or the tool, and start pglite-server with -m 100")
)

func sentinel(class core.ErrorClass, text, fix string, args ...any) error {
	return errclass.New(class, errors.New(text), fix, args...)
}

// detailed returns an error that matches a sentinel, and has its class and its fix and more about the cause.
func detailed(sentinel error, format string, args ...any) error {
	e := core.Explain(sentinel)
	e.Err = errclass.WithKind(fmt.Errorf("%w: %w", e.Err, fmt.Errorf(format, args...)), sentinel)
	return &e
}

// NoValueTable returns the error for a role that can neither use nor create the table of values. Its fix has the SQL.
func NoValueTable(sequence string, cause error) error {
	return errclass.New(core.Denied, fmt.Errorf("%w: values need a table that all roles can use (%w)", ErrNoPrivilege, cause),
		"%s", OwnerRemedy(sequence, ValueTableSQL(sequence)))
}

// HiddenValueTable returns the error for a role that row-level security keeps from the table of values.
func HiddenValueTable(sequence string, cause error) error {
	return errclass.New(core.Denied, fmt.Errorf("%w: %w", ErrNoPrivilege, cause), "%s", ValueObject(sequence).RowSecurityFix())
}

// The errors of Session.Await and Op.Wait.
var (
	ErrInFlight    = errors.New("the request is still in flight")
	ErrInterrupted = errors.New("the wait for the reply was interrupted")
)

var errReply = errors.New("the server's reply is not what the statement returns")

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
	codeIdleTimeout        = "57P05"
	CodeNoTx               = "25P01"
	CodeTxFailed           = "25P02"
	codeNoSuchObject       = "42704"
	CodeNoSuchTable        = "42P01"
	CodeNoPrivilege        = "42501"
	codeDuplicateTable     = "42P07"
	codeDuplicateObject    = "42710" // such as the row type of a table
	codeUniqueViolation    = "23505"
	CodeNoSuchSchema       = "3F000"
	codeNoSuchDatabase     = "3D000"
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

// Unavailable wraps an error of the server or the network in the sentinels that apply to it, and adds its class
// and a remedy. It returns nil, and an error that is already classified, unchanged.
func Unavailable(err error) error {
	switch state := SQLState(err); {
	case err == nil, errors.Is(err, core.ErrUnavailable), errors.Is(err, core.ErrInvalid):
		return err

		// Errors about locks and transactions.
	case state == codeOutOfMemory:
		return errclass.New(core.Refused, fmt.Errorf("%w: the server's lock table is full: %w", ErrTooManyHolds, err),
			"raise max_locks_per_transaction")
	case state == CodeLockTimeout:
		return errclass.New(core.NotReady, fmt.Errorf("another transaction has locked the sequence of tokens, or the table of values: %w", err), "")
	case state == codeDeadlock:
		return fmt.Errorf("%w: %w", core.ErrDeadlock, err)
	case state == CodeNoTx:
		return fmt.Errorf("%w: %w", ErrNoTx, err)
	case state == CodeTxFailed:
		return fmt.Errorf("%w: %w", ErrTxFailed, err)

		// Errors about the login and the configuration.
	case strings.HasPrefix(state, classAuthorization) && refusedUnencrypted(err):
		return errclass.New(core.Misconfigured, fmt.Errorf("%w: %w", ErrAuth, err),
			"pg_hba.conf has no line for this client without TLS; set sslmode=require, or have a line added")
	case strings.HasPrefix(state, classAuthorization), poolerSays(err, "authentication failed", "no such user", "login rejected"):
		return errclass.New(core.Denied, fmt.Errorf("%w: %w", ErrAuth, err),
			"check the user and the password, and what pg_hba.conf demands, such as a client certificate (sslcert=FILE and sslkey=FILE)")
	case state == CodeNoPrivilege:
		return errclass.New(core.Denied, fmt.Errorf("%w: %w", ErrNoPrivilege, err), "let an administrator grant it")
	case poolerSays(err, "unsupported startup parameter", "unsupported options startup parameter", "SSL required"):
		return errclass.New(core.Misconfigured, err, "correct the parameters of the connection")
	case state == codeNoSuchDatabase, poolerSays(err, "no such database"):
		return errclass.New(core.Misconfigured, err, "create the database, or name another one")

		// Errors of the network, and of a server that cannot serve at present.
	case state == "", strings.HasPrefix(state, classConnection):
		return errclass.Network(err, core.Unreachable,
			errclass.TLSHints{CA: "sslrootcert=FILE", ClientCert: "sslcert=FILE and sslkey=FILE", On: "sslmode=require", Off: "sslmode=disable"})
	case state == codeCannotConnectNow:
		return errclass.New(core.NotReady, err, "the server is starting or stopping; try again")
	case RetryLater(err), state == CodeCancelled, state == codeAdminShutdown, state == codeCrashShutdown, state == codeIdleTimeout:
		return errclass.New(core.NotReady, err, "")
	}
	return errclass.New(core.Refused, err, "")
}

// poolerSays reports whether err is an error of PgBouncer with one of the texts. It has one code for all errors.
func poolerSays(err error, texts ...string) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && e.Code == "08P01" && slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(e.Message, text) })
}

// refusedUnencrypted reports whether pg_hba.conf has no line for the first attempt to connect, which had no TLS.
func refusedUnencrypted(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return false
	}
	return strings.HasSuffix(e.Message, ", no encryption") || strings.HasSuffix(e.Message, ", SSL off")
}

// Transient reports whether a wait goes on after err: the server is unreachable or not ready, or this
// process has refused the attempt for a reason that may pass, such as its limit of holds.
func Transient(err error) bool {
	err = Unavailable(err)
	if errclass.IsTransient(err) {
		return true
	}
	return SQLState(err) == "" && core.Retryable(err)
}

// WorthRetrying reports whether a caller's own request should be repeated. A standby is reported to the caller instead.
func WorthRetrying(err error) bool {
	return errclass.IsTransient(Unavailable(err)) && !errors.Is(err, ErrStandby)
}

// permanent reports whether err is an error of the server that is caused neither by its load nor by
// the locks of other sessions.
func permanent(err error) bool {
	state := SQLState(err)
	causedByOtherLocks := state == codeDeadlock || state == codeOutOfMemory
	return state != "" && !Transient(err) && !causedByOtherLocks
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
func (d *Dialer) connectError(ctx context.Context, config *pgconn.Config, err error) error {
	err = classifyConnectError(ctx, err)
	err = d.explainMisplacedOption(config, err)
	shown := lockurl.Hide(err, strayPasswords(config)...)
	if state := SQLState(err); state != SQLState(shown) { // Hiding the text has dropped the SQLSTATE.
		return hiddenError{shown, state}
	}
	return shown
}

// explainMisplacedOption adds the remedy if the server has refused an unknown parameter, and pgx has sent it an
// option of distlock, or Prisma's parameter for a pooler.
func (d *Dialer) explainMisplacedOption(config *pgconn.Config, err error) error {
	unknownParam := SQLState(err) == codeNoSuchObject || poolerSays(err, "unsupported startup parameter")
	if !unknownParam {
		return err
	}
	if config.RuntimeParams["pgbouncer"] == "true" {
		return errclass.New(core.Misconfigured, core.Explain(err).Err,
			"pgbouncer=true stands for a pooler of transactions, behind which advisory locks do not work; in all processes that share the locks, "+
				TableRemedy+"; or connect to the server directly, and remove that parameter")
	}
	for _, name := range []string{"ttl", "lease"} {
		if _, sent := config.RuntimeParams[name]; sent {
			return errclass.New(core.Misconfigured, core.Explain(err).Err,
				"remove %s: an advisory lock has no lease, and lasts as long as its connection; or, to set lease, "+TableRemedy, name)
		}
	}
	for _, name := range d.OptionParams {
		if _, sent := config.RuntimeParams[name]; sent {
			return errclass.New(core.Misconfigured, core.Explain(err).Err,
				"pgx sends %s to the server; remove it from the connection string, and set its field of postgres.Options", name)
		}
	}
	return err
}

// A hiddenError keeps the SQLSTATE of an error whose text is not shown, because retries depend on it.
type hiddenError struct {
	error
	state string
}

func (e hiddenError) Unwrap() error    { return e.error }
func (e hiddenError) SQLState() string { return e.state }

func classifyConnectError(ctx context.Context, err error) error {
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
