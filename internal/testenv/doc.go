//go:build unix

// Package testenv starts the real servers that the tests need. Each kind has a file of its name, or is a [Program].
//
// Two kinds of tests use it.
//
// Tests of a published module must not import it, since nobody who downloads
// that module has it. They read variables such as [PostgresVar] and skip, by name, if
// theirs is unset; [RequireServers] turns such a skip into a failure.
// The command cmd/testenv starts what the modules in go.work need, sets the
// variables, runs a command, and stops the servers, whatever happens to it:
//
//	go run ./internal/testenv/cmd/testenv -- go test work
//
// Tests in internal do import it, and get servers of their own that they may
// stop, kill, pause and restart:
//
//	pg := testenv.NewPostgres(t, testenv.PostgresConfig{})
//	conn, err := pgx.Connect(ctx, pg.URL())
//	pg.Kill() // as kill -9 does it: without a shutdown
//	pg.Start(ctx) // on the same port, with the same data
//
// Each server lives in a directory of its own under the temporary directory, on
// a free port of 127.0.0.1, and runs as an unprivileged user if the test runs as
// root. It is gone when the test ends. On Linux it is gone, too, when the test's
// process dies in whatever way.
//
// # The variables of the servers
//
// cmd/testenv sets these for the tests. If you set one yourself, it is used as it is, and no server
// is started for it. With your own PostgreSQL no pooler is started either, so set those two variables as well.
//
//	DISTLOCK_TEST_POSTGRES               URL of a PostgreSQL server, as a superuser
//	DISTLOCK_TEST_PGBOUNCER_SESSION      URL of a pooler in front of it, with session pooling
//	DISTLOCK_TEST_PGBOUNCER_TRANSACTION  the same with transaction pooling
//	DISTLOCK_TEST_POSTGRES_TEMPLATE      data from which this package starts more PostgreSQL servers
//	DISTLOCK_TEST_REDIS                  redis:// URL of one server, which the tests may flush
//	DISTLOCK_TEST_REDIS_CLUSTER          masters of a cluster: host:port,...
//	DISTLOCK_TEST_REDIS_SENTINEL         a master's name and its sentinels: name@host:port,...
//	DISTLOCK_TEST_REDIS_NODES            five independent servers: host:port,...
//	DISTLOCK_TEST_MARIADB                MariaDB or MySQL, as root: root@tcp(127.0.0.1:3306)/test
//	DISTLOCK_TEST_ETCD                   members of a cluster without TLS or passwords: host:port,...
//	DISTLOCK_TEST_KUBERNETES             path of an administrator's kubeconfig, for a cluster that only tests use
//	DISTLOCK_TEST_MONGODB                a replica set without passwords: mongodb://host:port/test?replicaSet=name
//	DISTLOCK_TEST_COCKROACH              URL of a CockroachDB server; one is started only if
//	                                     DISTLOCK_COCKROACH_IMAGE or DISTLOCK_COCKROACH_BIN is set. Otherwise its tests skip
//	DISTLOCK_TEST_NAME                   URL for any further backend of the catalog, by its name
//	DISTLOCK_REQUIRE_SERVERS             always 1: a test fails instead of skipping if its variable is unset
//
// DISTLOCK_TEST_SKIP lists servers that are neither installed nor started, and whose tests are
// skipped, such as "kubernetes mongodb" on a machine without micromamba. It is for the backends of the catalog, and for servers
// that tests start for themselves. The shared servers of postgres, redis and sqldb cannot be left out one by one.
//
// No test reaches a cloud: cmd/testenv and package backends call [IsolateFromClouds].
//
// # Where the programs come from
//
// The package takes the first of the following. NAME is PG, PGBOUNCER, REDIS, VALKEY, MARIADB, ETCD,
// KUBERNETES, MONGODB or the name of a [Program]; or MYSQL, HAPROXY or PATRONI, which have no image of their own.
//
//  1. The container image in DISTLOCK_NAME_IMAGE, as in DISTLOCK_REDIS_IMAGE=redis:6.0. With
//     DISTLOCK_MARIADB_IMAGE=mysql:8.4, MySQL takes the place of MariaDB.
//  2. The directory in DISTLOCK_NAME_BIN.
//  3. PATH and the usual places, the newest version first.
//  4. A container, if a Docker daemon answers and the program was built with -tags=containers, which
//     make then sets. If Docker runs in a virtual machine, as on macOS, enable host networking there.
//  5. Debian's packages, if this process is root and there is apt-get. Programs that Debian lacks
//     come from conda-forge, if micromamba is in PATH, or from go install or npm. They are kept in DISTLOCK_TEST_CACHE, by
//     default distlock-test in the user's cache directory, or in /var/cache for root.
//     DISTLOCK_TEST_INSTALL=0 forbids every installation.
//
// If none of these works, the error says what to install.
package testenv
