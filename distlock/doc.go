// Package distlock is the whole library under one import: the locks of package
// core, the backends, and [Open], which chooses one by a URL.
//
//	p, err := distlock.Open(ctx, os.Getenv("DISTLOCK_URL"))
//	if err != nil {
//		return err
//	}
//	defer p.Close()
//	err = distlock.Do(ctx, p.NewLock("invoice:42"), func(ctx context.Context) error {
//		return pay(ctx, 42)
//	})
//
// Package [github.com/distlock/distlock-go/core] says what a hold guarantees, how
// waiting works and what the errors mean; every name here that core has too is
// the same thing. A program that needs only one backend can import the package
// of that backend alone, and gets its driver and no other.
//
// # URLs
//
// The scheme names the backend, and each query parameter one of its Options. A
// scheme or a parameter that is not listed here is an error, as is a value of
// another type. Characters that have a meaning in URLs must be escaped, for
// example in a password: %40 for "@", %2F for "/", %3F for "?", %23 for "#".
// White space and quotes around a URL are ignored.
//
//	file:///directory    files in a directory of this machine, made if it is
//	file:directory       missing; the second form is relative
//	postgres://user:password@host/database
//	                     advisory locks of a PostgreSQL database; several hosts,
//	                     Unix sockets (postgres://%2Frun%2Fpostgresql/database)
//	                     and the parameters of libpq are understood
//	postgres://user:password@host/database?mode=table
//	mysql://user:password@host/database
//	sqlite:///directory/locks.db
//	                     a table of a database, behind any pooler; the last two need
//	                     a driver, see below
//	redis://user:password@host:port/0
//	                     a Redis or Valkey server; rediss: over TLS, unix: over a
//	                     socket
//	redis://a,b,c/?mode=cluster
//	redis://a,b,c/?mode=sentinel&master=NAME
//	                     a cluster by some of its nodes; a master by its sentinels
//	redis://a,b,c/?mode=redlock
//	                     a majority of independent servers
//	mem:                 the memory of this process, for tests and examples; each
//	                     Open has locks of its own
//
// The spellings of other tools work too: postgresql: and postgresql+driver:; mariadb:,
// mysql+driver:, mysql://user:password@tcp(host:port)/database and
// mysql://user:password@unix(/socket)/database; sqlite3: and sqlite:////directory/locks.db;
// valkey: and valkeys:; and redis+sentinel://a,b,c/NAME/0, rediss+sentinel:,
// valkey+sentinel: and valkeys+sentinel:.
//
// Other backends are not built in, so that no program has to carry their drivers. Add
// their schemes by [Options].Schemes.
//
// Parameters of file: URLs, and the fields of [FileOptions] that they set:
//
//	mode            octal     Mode, such as 0660 for a directory shared by a group
//	polling         bool      Polling: true for file systems that do not report changes
//	poll_interval   duration  PollInterval
//	check_interval  duration  CheckInterval
//	idle_files      number    IdleFiles
//	handoff_count   number    HandoffCount
//	handoff_for     duration  HandoffFor
//	single_host     bool      SingleHost: true ends the warning of a mount whose locks stay on one machine
//
// Parameters of postgres: URLs, and the fields of [PostgresOptions] that they
// set; any other one is a parameter of the connection:
//
//	namespace          text      Namespace
//	keys               text      Keys: hashed, medallion or raw
//	max_holds          number    MaxHolds
//	holds_per_session  number    HoldsPerSession
//	max_waiters        number    MaxWaiters
//	max_queue          number    MaxQueue
//	wait_slice         duration  WaitSlice
//	ping_interval      duration  PingInterval
//	ping_timeout       duration  PingTimeout
//	server_timeout     duration  ServerTimeout
//	idle_timeout       duration  IdleTimeout
//	token_sequence     text      TokenSequence
//	no_create          bool      NoCreate
//	require_token      bool      RequireToken
//	allow_pooler       bool      AllowPooler
//
// Parameters of mysql: and sqlite: URLs, and of postgres: URLs with mode=table, and the
// fields of [SQLOptions] that they set; any other one is a parameter of the connection,
// but on SQLite:
//
//	table           text      Table
//	no_create       bool      NoCreate
//	lease           duration  Lease
//	max_hold        duration  MaxHold
//	poll            duration  Poll
//	fifo            bool      FIFO
//	retention       duration  Retention
//
// mysql: URLs also take socket, and the TLS parameters of hosted services, such as
// ssl-mode and sslaccept; see [sqldb.MySQLScheme].
//
// A program that opens mysql: or sqlite: URLs must import a driver of database/sql for
// them, so that no other program has to carry it:
//
//	import _ "github.com/go-sql-driver/mysql"
//	import _ "modernc.org/sqlite" // or another one that is called sqlite or sqlite3
//
// Parameters of redis: URLs are those of [redis.Open]. With mode=redlock they are
// namespace, lease, max_hold, claim, wait_lease, token_retention, timeout, raw_names and
// allow_eviction, for the fields of [RedisOptions]; and db, protocol, pool, ca, server_name
// and insecure, which apply to each server, as user, password and database do.
//
// Parameters of mem: URLs, and the fields of [MemoryOptions] that they set:
//
//	lease           duration  Lease
//
// Durations are written as in Go (500ms, 30s, 1m30s), a bool is true or false.
package distlock
