// Package sqldb keeps locks in a table of an SQL database: PostgreSQL, MySQL, MariaDB or SQLite,
// also behind a connection pooler. It works over database/sql and brings no driver:
//
//	db, err := sql.Open("mysql", "user:password@tcp(127.0.0.1:3306)/app")
//	if err != nil {
//		return err
//	}
//	locks, err := sqldb.New(db, sqldb.MySQL, nil)
//
// Each statement commits by itself, so a lock needs no session and no transaction that stays open.
// Package record has the protocol, and says what a hold depends on and what can break exclusion.
//
// The manual has the URLs, the permissions, Galera, and all cases in which a lock can have two holders:
// https://github.com/distlock/distlock-go/blob/main/docs/backends/sqldb.md
//
// # Connections
//
// The program may use the *sql.DB too. If SetMaxOpenConns limits it to 2 or more, each provider keeps
// one connection for renewals while it holds or waits for anything, and raises the limit by one for that
// time. A limit that the program sets meanwhile counts as its new share from the provider's next request, unless it
// equals the raised one. SetConnMaxLifetime applies to the reserved connection once the provider has returned it.
// Other connections go back at once, so set SetMaxIdleConns to the limit, or a busy provider keeps logging in.
//
// Without a limit, a provider keeps each connection for 2 s after its last request, and reserves one only while
// the server is slow. SetConnMaxLifetime then applies up to 12 s late.
//
// A provider that has no connection, while the program uses all of them, opens one beyond the limit. And a provider
// that has had no reply for a second tries one further login a second, for as long as requests wait. Each of these logins,
// and any other that takes a second, raises the limit until it ends, to leave room for the program.
// A login ends after 30 s or in Close. lib/pq ignores both, so set its connect_timeout. Its hung logins and pings
// keep the limit of the *sql.DB raised until they end, also after Close. Its other hung requests stay within
// the limit and can use it up, so give lib/pq a *sql.DB without one.
//
// The provider cannot raise a limit below the *sql.DB, such as that of the pool in pgx's stdlib.OpenDBFromPool.
// Holds are lost if the program keeps such a pool full for about a lease.
//
// A balancer may drop idle connections silently. So after 6 s without a request, the provider pings its
// connection first, unless that is the reserved one. If that takes 200 ms, it pings the other idle ones and a
// new one, also beyond the limit, and uses the first that replies. It closes only connections that stay silent for
// 30 s. It cannot tell that a connection is dead while others stay in use, so also set SetConnMaxIdleTime below the
// balancer's timeout.
//
// A *sql.DB with a single connection has none to spare. It works, but a hold is lost if the program keeps the
// connection busy for most of a lease. The provider reports that risk at its first acquire, as a
// [core.EventDegraded], and in Check, unless [Options].CloseDB says that the *sql.DB is its own. An acquire
// waits for the connection, and reports that as its reason, usually within a second. So code that keeps the
// connection while it acquires a lock waits until its context ends.
//
// The number of acquires in flight is one less than the raised limit, at least 4, and 32 without a
// limit. Further acquires wait in the process, and renewals go first. An acquire and its release
// take two statements, and one more if the process has been idle for a lease, or on MySQL and
// MariaDB for a second.
//
// # The table
//
// The table is created when a request finds it missing, if the login may do that. Otherwise the error has the SQL
// of [TableSQL]. On PostgreSQL a new table is closed to the callers of PostgREST, and goes to the owner of the schema or of
// the database. If a publication includes it, the provider first reports a [core.EventDegraded], or logs a warning.
//
// One statement before a provider's first write checks that the table keeps names unique. On MySQL, and with a key
// of further columns, the first lock of a new name repeats a check that is older than a minute.
//
// A name without a schema is looked up once, at the first request; a later SET search_path or USE
// changes nothing. On PostgreSQL, a search_path that was set to other schemas gets a table, and so locks, of
// its own, and Check warns of that. With the default search_path no second table is created: the error
// names the existing one. Choose by setting Table to schema.name.
//
// # PostgreSQL
//
// Package postgres of distlock is faster and wakes its waiters, but needs sessions. Use this one
// with transaction pooling: PgBouncer in transaction mode, Supabase, RDS Proxy. There the driver must
// not prepare statements: with pgx add default_query_exec_mode=exec to the connection string, or set
// [Options].Args; with lib/pq add binary_parameters=yes.
//
// Every isolation level, time zone and bytea_output works. Writes are committed synchronously even if synchronous_commit is off.
// With fsync=off a power failure may lose grants, and Check warns of that.
//
// A provider that distlock.Open makes from a URL works behind a pooler without further settings. It
// prepares statements only on a connection that has sent 16 queries and has no pooler in between,
// and turns enable_seqscan and jit off there; default_query_exec_mode=exec in the URL prevents
// both. Reopen the provider after you have changed the type of a column.
//
// # MySQL and MariaDB
//
// Every isolation level, sql_mode and time zone works, and so does autocommit=0. With autocommit=0, with READ
// UNCOMMITTED, with a completion_type other than NO_CHAIN or with binlog_format=STATEMENT, each request first
// checks its session, and changes it for the duration of the request if necessary. That costs up to four more
// statements. The settings are read at the provider's first request. If autocommit is turned off later, the next
// write notices; until then a free lock may be reported as held. The server itself refuses writes with both
// binlog_format=STATEMENT and READ COMMITTED.
//
// A read_only server grants nothing, not even to root. A server that has innodb_flush_log_at_trx_commit=0 at the
// first request forgets the last grants and values when it crashes, also with Galera. So nothing is granted until
// the server has been up for a lease; see [record.Forgetful]. With the value 2 the server forgets them in a power failure.
// Check warns of both.
//
// With 0, each grant takes one more statement, which reads the server's uptime. For a lease and up
// to three seconds after a start, Acquire waits, and TryAcquire and Import return
// core.ErrUnavailable; a refused import may end the exported hold. Renewals and releases continue.
// The wait is the provider's lease or the lock's own, whichever is longer, and setting the server's
// clock back prolongs it. Give a lock the same lease in all processes. This protection fails behind a proxy
// that sends SHOW GLOBAL STATUS to a replica; use the value 1 there.
//
// # SQLite
//
// Give the locks a *sql.DB of their own with one connection, by db.SetMaxOpenConns(1) and CloseDB, because SQLite's
// connections wait for each other by polling and in no order. Set its busy_timeout to 0, or busy processes can
// delay a renewal for seconds. Keep the locks in another file if a transaction or a query of the program may
// outlast a lease.
//
// # Replicas
//
// Connect to the primary. A replica that serves reads may delay an acquire, but grants nothing.
// Connections that a failover has left read-only are closed and replaced. A failover that loses the
// last commits may let a second holder in, until the first one's next renewal; the fencing tokens
// distinguish the two. [Options].Failover prevents that, and [Fence] rejects a former holder's late writes.
//
// A provider of [Open] or of a URL also leaves a former primary that still accepts writes. A program's own *sql.DB
// cannot be made to open a fresh connection, so there only SetConnMaxLifetime limits that time.
//
// The check of the address follows only a promoted replica. On MySQL and MariaDB, it also follows a primary whose GTIDs name no other
// server, unless it is a node of Galera, or the provider's server has replicated from it. The check stops if MySQL's
// FAILED_LOGIN_ATTEMPTS or MariaDB's max_password_errors is set, because an outdated password could lock the
// account.
//
// # Rare cases
//
// A dead machine can block a busy row for 2 s, which matters for short leases.
//
// If a proxy of MySQL ignores SET SESSION wait_timeout, a process that is paused during a contended
// change blocks that lock until the proxy ends the transaction.
package sqldb

import (
	"cmp"
	"database/sql"
	"errors"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/core/record"
)

// DefaultTable is the name of the table, unless Options.Table is set.
const DefaultTable = "distlock_records"

// Options change how a provider works. The zero value, and nil, mean the defaults. Only Table and Failover must
// be the same in all processes.
type Options struct {
	// Table is the name of the table, or schema.name. Default: [DefaultTable].
	Table string

	// NoCreate says that the table is not created if it is missing.
	NoCreate bool

	// Args come before the arguments of each statement, for a driver that takes its own options
	// there. pgx needs pgx.QueryExecModeExec behind a pooler of transactions.
	Args []any

	// CloseDB says that Close of the provider also closes the database.
	CloseDB bool

	// Lease is how long a hold outlives its process; see [record.Options]. Default: 15 s.
	Lease time.Duration

	// MaxHold limits how long a hold is renewed; see [core.Terms]. Default: 0, no limit.
	MaxHold time.Duration

	// Poll sets how often waiters read the row of an object; see [record.Options]. Default: 50 ms.
	Poll time.Duration

	// FIFO serves all waiters in order of arrival, which needs more requests; see [record.Options].
	FIFO bool

	// Retention is how long an unused row is kept; see [record.Options]. Default: 24 h.
	Retention time.Duration

	// Failover keeps one holder across a failover or a restart of the server: each ends all holds, and pauses
	// grants for this long, as the first use does. Set it in all processes to 11 s plus the time in which a change
	// of the address reaches all of them; usually 20 s. A provider that holds or waits then opens a connection every
	// 3 s, and loses its holds after 10 s without one. [github.com/distlock/distlock-go/core/driver.Failover] has the conditions.
	// It needs [Open] or a URL, one host and no pooler. Default: 0, off.
	Failover time.Duration

	// NoFollow turns off the check by which a provider leaves a former primary that still serves its connections.
	// The check opens a connection every 20 to 25 s while the provider holds or waits. It needs [Open] or a URL.
	// It turns itself off if MySQL or MariaDB locks the account after refused logins.
	NoFollow bool

	// MaxConns limits the connections of a provider from [Open] or a URL, apart from the brief one that checks the address.
	// The provider uses four, and more only while its requests keep waiting. Idle ones close after 2 s, and the last
	// two after a minute. While replies are missing or seconds late, it tries one login a second, also beyond the limit.
	// It must be from 2 to 16. SQLite has one connection, and your own *sql.DB keeps its limit. Default: 16.
	MaxConns int

	// Owner identifies this process to others; see [core.Owner]. Default: [core.ThisProcess].
	Owner core.Owner

	// Observer receives the events of the provider. Default: none.
	Observer core.Observer
}

// A Provider makes locks, reader-writer locks and semaphores in a table. It implements
// [core.Provider], [core.Inspector], [core.Breaker] and [core.Checker].
type Provider struct {
	*record.Provider
	store *Store
}

// Close ends all holds and waits, as [core.Provider] says, and then closes the database if
// [Options].CloseDB is set. If the driver cannot interrupt its requests, as lib/pq cannot, Close gives up on them after 15 s at most.
func (p *Provider) Close() error {
	err := errors.Join(p.Provider.Close(), p.store.Close())
	if p.store.ownsDB {
		err = errors.Join(err, p.store.pool.db.Close())
	}
	return err
}

// New returns a provider; nil options are the defaults. It does no I/O. The error matches
// [core.ErrInvalid] and says what is not valid.
//
// db must stay open until the provider is closed, which closes it only if CloseDB is set. Other
// parts of the program may use it, too; see "Connections" in the package comment.
func New(db *sql.DB, d Dialect, opts *Options) (*Provider, error) {
	opts = cmp.Or(opts, new(Options))
	store, err := NewStore(db, d, opts)
	if err != nil {
		return nil, &core.Error{Op: "open", Err: err}
	}
	if opts.Failover != 0 && d == SQLite {
		return nil, &core.Error{Op: "open", Err: errclass.RefuseFailover("SQLite has no server", "leave the option out")}
	}
	if opts.Failover != 0 {
		return nil, &core.Error{Op: "open", Err: refuseSharedDB()}
	}
	return newProvider(store, opts)
}

// newProvider builds the locks of package record on a store. The store is also closed if the provider is garbage
// collected.
func newProvider(store *Store, opts *Options) (*Provider, error) {
	store.ownsDB = opts.CloseDB
	common := option.Merge(record.Options{Backend: "sqldb"}, opts)
	p, err := record.New(&providerStore{Store: store}, &common)
	if err != nil {
		return nil, err
	}
	// This leaves the *sql.DB open, even with CloseDB, because the program may still use it.
	record.CloseWhenCollected(p, func() { _ = store.Close() })
	return &Provider{p, store}, nil
}

// TableSQL returns the statement that creates the table, for whoever may do that. table is the
// value of Options.Table. If that is not valid, it returns "".
//
// For PostgreSQL the statement is a DO block, which leaves an existing table as it is. It closes a new one to the callers
// of PostgREST, and gives it to the owner of the schema or of the database, as a provider does. On a server without DO,
// such as CockroachDB, run only the CREATE TABLE in it.
func TableSQL(d Dialect, table string) string {
	s, err := NewStore(new(sql.DB), d, &Options{Table: table})
	if err != nil {
		return ""
	}
	return s.createSQL()
}
