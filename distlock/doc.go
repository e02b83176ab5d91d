// Package distlock is the whole library under one import: the locks of package
// core, the backends, and [Open], which chooses one by a URL.
//
// Most programs need only these names:
//
//   - Get locks by name: [Open], which returns a [Provider]
//   - Run a function under a lock: [Do], or [TryDo] to skip it if the lock is held
//   - Limit the wait, not the work: [Within]
//   - Acquire and release yourself: [Lock], [Handle]
//   - Let several holders in: [RWLock], [Semaphore]
//   - Run a job once on many hosts: [NewJob]
//   - Choose a leader: [Elect]
//   - Share partitions among replicas: [NewPartitionGroup]
//   - Decide whether to try again: [Retryable]
//
// For example:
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
// the same thing, and core has a few more. A program that needs only one backend can import the package
// of that backend alone, and gets its driver and no other.
//
// The types here are aliases, so their methods are described in the other packages. For example:
//
//	go doc distlock-go/core Job.Loop
//
// # URLs
//
// The scheme names the backend, and each query parameter one of its Options. An
// unknown scheme or parameter is an error, as is a value of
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
// So do the connection strings of the drivers: the URLs of go-redis, "host=db dbname=app" of pgx, lib/pq
// and gorm, and user:password@tcp(host:port)/database of MySQL.
//
// Other backends are not built in, so that no program has to carry their drivers. Add
// their schemes by [Options].Schemes.
//
// The parameters are listed with each backend: [file.Scheme], [postgres.Scheme], [redis.Scheme],
// [sqldb.MySQLScheme] for all tables, and [memory.Scheme]. Durations are written as in Go (500ms,
// 30s, 1m30s), a bool is true or false.
//
// A program that opens mysql: or sqlite: URLs must import a driver of database/sql for
// them, so that no other program has to carry it:
//
//	import _ "github.com/go-sql-driver/mysql"
//	import _ "modernc.org/sqlite" // or another one that is called sqlite or sqlite3
package distlock
