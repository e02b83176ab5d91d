//go:build unix

package testenv

// The variables that tell the tests of the published modules where the servers
// are. A variable that is set already when cmd/testenv starts is used as it is,
// and nothing is started for it. Further ones are in the files of their servers.
const (
	// PostgresVar is the URL of a PostgreSQL server whose user may create
	// schemas, sequences and roles and terminate backends.
	PostgresVar = "DISTLOCK_TEST_POSTGRES"

	// PgBouncerSessionVar and PgBouncerTransactionVar are URLs of a PgBouncer in
	// front of the same server, in session and in transaction pooling mode.
	PgBouncerSessionVar     = "DISTLOCK_TEST_PGBOUNCER_SESSION"
	PgBouncerTransactionVar = "DISTLOCK_TEST_PGBOUNCER_TRANSACTION"

	// RedisVar is the redis:// URL of one Redis or Valkey server. Tests may
	// flush it and run DEBUG commands.
	RedisVar = "DISTLOCK_TEST_REDIS"

	// RedisClusterVar lists the masters of a Redis Cluster: host:port,host:port.
	RedisClusterVar = "DISTLOCK_TEST_REDIS_CLUSTER"

	// RedisSentinelVar is the name of a primary with one replica and the
	// sentinels that watch it: name@host:port,host:port.
	RedisSentinelVar = "DISTLOCK_TEST_REDIS_SENTINEL"

	// RedisNodesVar lists five independent servers:
	// host:port,host:port.
	RedisNodesVar = "DISTLOCK_TEST_REDIS_NODES"

	// MariaDBVar is a data source name of github.com/go-sql-driver/mysql for a server of MariaDB
	// or MySQL, a user with all privileges, and a database that tests may fill:
	// root@tcp(127.0.0.1:3306)/test.
	MariaDBVar = "DISTLOCK_TEST_MARIADB"

	// CockroachVar is the URL of a CockroachDB server whose user may create tables.
	CockroachVar = "DISTLOCK_TEST_COCKROACH"

	// PostgresTemplateVar is what this package copies to start a PostgreSQL server of
	// its own sooner: the directory of the programs, a colon, and a data directory that
	// they have made and that no server has used.
	PostgresTemplateVar = "DISTLOCK_TEST_POSTGRES_TEMPLATE"

	// RequireServers, set to 1, has tests fail where they would skip because a
	// variable above is unset. cmd/testenv always sets it.
	RequireServers = "DISTLOCK_REQUIRE_SERVERS"
)

// The variables that tell this package where to look, and what it may do.
const (
	// PostgresBinVar, RedisBinVar, ValkeyBinVar, PgBouncerBinVar and MariaDBBinVar are
	// directories with the programs to use instead of those in PATH. That of MariaDB may
	// have MySQL's instead.
	PostgresBinVar  = "DISTLOCK_PG_BIN"
	RedisBinVar     = "DISTLOCK_REDIS_BIN"
	ValkeyBinVar    = "DISTLOCK_VALKEY_BIN"
	PgBouncerBinVar = "DISTLOCK_PGBOUNCER_BIN"
	MariaDBBinVar   = "DISTLOCK_MARIADB_BIN"

	// CockroachBinVar and CockroachImageVar are the same for CockroachDB, which is started
	// only if one of them is set.
	CockroachBinVar   = "DISTLOCK_COCKROACH_BIN"
	CockroachImageVar = "DISTLOCK_COCKROACH_IMAGE"

	// PostgresImageVar, RedisImageVar, ValkeyImageVar, PgBouncerImageVar and
	// MariaDBImageVar are container images to use instead of any program of this machine, such as
	// postgres:14, valkey/valkey:8.1 or, for MariaDB, mysql:8.4.
	PostgresImageVar  = "DISTLOCK_PG_IMAGE"
	RedisImageVar     = "DISTLOCK_REDIS_IMAGE"
	ValkeyImageVar    = "DISTLOCK_VALKEY_IMAGE"
	PgBouncerImageVar = "DISTLOCK_PGBOUNCER_IMAGE"
	MariaDBImageVar   = "DISTLOCK_MARIADB_IMAGE"

	// SkipVar lists servers, in lower case and separated by commas or spaces, that are neither installed
	// nor started: kubernetes,etcd. Tests that would start one are skipped.
	SkipVar = "DISTLOCK_TEST_SKIP"

	// CacheVar is the directory for programs from conda-forge, Go and npm. The default is distlock-test
	// in the user's cache directory, or in /var/cache for root.
	CacheVar = "DISTLOCK_TEST_CACHE"

	// InstallVar, set to 0, forbids the installation of packages.
	InstallVar = "DISTLOCK_TEST_INSTALL"
)
