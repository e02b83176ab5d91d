package torture

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"strings"
	"time"

	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/clockshift"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/sqldb"
)

// tableLease is short, so that many leases expire during the faults.
const tableLease = 600 * time.Millisecond

// tableRecoveryLease is the shortest lease that the docs recommend. A table cannot keep every hold with
// tableLease: a waiter may be granted half a lease, a renewal on a contended row can take a dozen requests or more,
// and each of them takes 5 round trips if a MySQL session has to be adapted.
const tableRecoveryLease = 2 * time.Second

// tableRecoveryRest limits the recovery phase to about 60 operations a second. Without a rest the actors use up
// two cores. Requests then take longer than docs/scale.md allows for tableRecoveryLease, and a contended
// release can outlast its lease, although the controller hardly lags.
const tableRecoveryRest = 2 * time.Second

// A database has the table in which locks are kept.
type database struct {
	*testenv.Server
	dialect    sqldb.Dialect
	db         *sql.DB // a direct connection, without a proxy
	duplicator duplicator
	killQuery  string                      // a query for a statement that ends one connection of a client
	restart    func(context.Context) error // as an administrator does
	forgets    bool                        // a kill loses the last commits
}

// mariadb starts a server that keeps its commits over a kill, or one that loses the last of them.
func (b *backend) mariadb(ctx context.Context) error {
	clocks, err := b.clocks(1)
	if err != nil {
		return err
	}
	flush := b.roundSettings.pick("flush_log", "2", "0")
	srv, err := testenv.StartMariaDB(ctx, testenv.MariaDBConfig{
		Settings: map[string]string{"innodb_flush_log_at_trx_commit": flush}, Env: clocks[0].Environ(),
	})
	if err != nil {
		return err
	}
	b.closers = append(b.closers, srv.Close)
	db, err := b.openDB("mysql", srv.DSN())
	if err != nil {
		return err
	}
	var version, isolation string // MySQL and MariaDB have different names for the variable.
	if err := db.QueryRowContext(ctx, "SHOW VARIABLES WHERE variable_name IN ('transaction_isolation', 'tx_isolation')").Scan(&isolation, new(string)); err != nil {
		return err
	}
	if err := db.QueryRowContext(ctx, "SELECT VERSION()").Scan(&version); err != nil {
		return err
	}
	if _, err := db.ExecContext(ctx, "CREATE DATABASE other"); err != nil {
		return err
	}
	modes := []string{"TRADITIONAL", "ANSI", "NO_BACKSLASH_ESCAPES"}
	if strings.Contains(version, "MariaDB") {
		modes = append(modes, "ORACLE")
	}
	b.client = func(d *picker, l route) Client {
		params := url.Values{
			isolation:         {"'" + d.pick("isolation", "read-uncommitted", "read-committed", "repeatable-read", "serializable") + "'"},
			"autocommit":      {d.pick("autocommit", "1", "0")},
			"completion_type": {"'" + d.pick("completion_type", "NO_CHAIN", "CHAIN") + "'"},
			"sql_mode":        {"'" + d.pick("sql_mode", modes...) + "'"},
			"time_zone":       {"'" + d.pick("time_zone", "+00:00", "-09:30") + "'"},
			"clientFoundRows": {d.pick("clientFoundRows", "false", "true")},
		}.Encode()
		if d.pick("client", "url", "mysql") == "url" {
			return tableURL(d, "mysql://root@"+l[0].Addr()+"/test?"+params)
		}
		return sharedPool(d, SQLClient{Driver: "mysql", Source: "root@tcp(" + l[0].Addr() + ")/test?" + params, Dialect: sqldb.MySQL, ChangeSchema: "USE other"})
	}
	return b.table(database{
		Server: &srv.Server, dialect: sqldb.MySQL, db: db, duplicator: mysqlDuplicator(db), restart: srv.Restart, forgets: flush == "0",
		killQuery: `SELECT CONCAT('KILL ', id) FROM information_schema.processlist
			WHERE id <> CONNECTION_ID() AND user = 'root' ORDER BY RAND() LIMIT 1`,
	}, clocks[0])
}

// postgresTable keeps locks in a PostgreSQL table, as users do behind a transaction pooler.
func (b *backend) postgresTable(ctx context.Context) error {
	clocks, err := b.clocks(1)
	if err != nil {
		return err
	}
	srv, err := testenv.StartPostgres(ctx, testenv.PostgresConfig{Settings: map[string]string{
		"max_connections": "400", "synchronous_commit": b.roundSettings.pick("synchronous_commit", "on", "off"),
	}, Env: clocks[0].EnvironInSession(), InMemory: true})
	if err != nil {
		return err
	}
	b.usesDisk = false // The server syncs nothing, so a slow disk excuses no round.
	b.closers = append(b.closers, srv.Close)
	a := &adminSession{url: srv.URL()}
	b.closers = append(b.closers, a.Close)
	if err := a.exec(postgresLogins() + failingCommitsSQL + sqldb.TableSQL(sqldb.PostgreSQL, "public."+sqldb.DefaultTable)); err != nil {
		return err
	}
	pooler, err := b.pooler(ctx, srv, "transaction")
	if err != nil {
		return err
	}
	db, err := b.openDB("pgx", srv.URL())
	if err != nil {
		return err
	}
	b.client = func(d *picker, l route) Client { return postgresTableClient(d, l, pooler.Addr()) }
	b.faults = faults{
		{faultKind{classServer, "the pooler killed and started"}, 1, func() error { return killAndRestart(&pooler.Server) }},
		{faultKind{classCommit, "after the rows were returned"}, 3, func() error { return a.failCommits("public." + sqldb.DefaultTable) }},
	}
	return b.table(database{
		Server: &srv.Server, dialect: sqldb.PostgreSQL, db: db, duplicator: postgresDuplicator(srv.URL()),
		restart: func(ctx context.Context) error { return srv.Restart(ctx, testenv.Fast) },
		killQuery: `SELECT format('SELECT pg_terminate_backend(%s)', pid) FROM pg_stat_activity
			WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() ORDER BY random() LIMIT 1`,
	}, clocks[0])
}

// postgresTableClient picks the settings of a process whose table is in PostgreSQL.
func postgresTableClient(d *picker, l route, pooler string) Client {
	login := d.pick("isolation", postgresIsolations...)
	table := ""
	switch d.pick("search_path", "public", "own-schema-first", "without-the-table") {
	case "own-schema-first":
		login += "_schema"
	case "without-the-table":
		login, table = login+"_elsewhere", "public."+sqldb.DefaultTable
	}
	pooled := d.pick("pooler", "none", "transaction") != "none"
	c := SQLClient{Driver: "pgx", Source: postgresURL(l, login), Dialect: sqldb.PostgreSQL, Table: table}
	if pooled {
		l[0].SetTarget(pooler)
	} else { // Behind the pooler it would change the sessions of other processes.
		c.ChangeSchema = "SET search_path TO other"
	}
	switch d.pick("client", "url", "pgx", "lib/pq") {
	case "url":
		if table != "" {
			c.Source += "&table=" + table
		}
		return tableURL(d, c.Source+"&mode=table")
	case "lib/pq":
		c.Driver = "postgres"
		if pooled {
			c.Source += "&binary_parameters=yes" // Otherwise it prepares a statement in a request of its own.
		}
	default:
		if pooled && d.pick("exec_mode", "by-source", "by-args") == "by-source" {
			c.Source += "&default_query_exec_mode=exec"
		} else {
			c.ExecByArgs = pooled
		}
	}
	return sharedPool(d, c)
}

// tableURL completes a URL that has parameters already.
func tableURL(d *picker, url string) Client {
	if !strings.HasPrefix(url, "sqlite") {
		url += "&max_conns=" + d.pick("max_conns", "16", "3", "2")
	}
	return Client{URL: fmt.Sprintf("%s&lease=%v&fifo=%s", url, tableLease, d.pick("fifo", "false", "true"))}
}

// sharedPool completes a client whose *sql.DB the program uses, too.
func sharedPool(d *picker, c SQLClient) Client {
	c.Lease, c.FIFO = tableLease, d.pick("fifo", "false", "true") == "true"
	switch d.pick("pool", "unlimited", "1", "2-busy", "4-busy") {
	case "1":
		c.Pool = 1
	case "2-busy":
		c.Pool, c.Busy = 2, true
	case "4-busy":
		c.Pool, c.Busy = 4, true
	}
	return Client{SQL: &c}
}

// openDB opens a database for the controller.
func (b *backend) openDB(driver, source string) (*sql.DB, error) {
	db, err := sql.Open(driver, source)
	if err == nil {
		b.closers = append(b.closers, db.Close)
	}
	return db, err
}

// records sets what all backends with a table have in common.
func (b *backend) records(db *sql.DB, dialect sqldb.Dialect) error {
	locks, err := sqldb.New(db, dialect, nil)
	if err != nil {
		return err
	}
	b.closers = append(b.closers, locks.Close)
	// A dead waiter may be granted the lock of a dead holder, and keeps it until its place in the
	// queue expires.
	b.lease, b.maxSilence, b.maxIdle = tableLease, tableLease, 2*tableLease
	b.recoveryLease = tableRecoveryLease
	b.enableExports()
	b.waitHealthy = func(context.Context) error { return retry(db.PingContext) }
	b.leftovers = func(ctx context.Context) (left []string, err error) {
		// The entries of killed processes expired long ago; the other processes have just released
		// theirs.
		all, err := locks.List(ctx, "")
		for _, s := range all {
			left = append(left, fmt.Sprintf("%s %s: %v, and waiting %v", s.Kind, s.Name, s.Holders, s.Waiters))
		}
		return left, err
	}
	return nil
}

// table sets the faults of a database server that has the lock table.
func (b *backend) table(d database, c *clockshift.Clock) error {
	db := d.db
	network := b.network(d.Addr())
	b.recoveryRest = tableRecoveryRest

	// A process generates tokens from the last server time that it read, for up to a lease. They
	// are ahead by as much as the request took, and the process may be partitioned or paused
	// meanwhile. The clock must have passed these tokens before all data is removed.
	const (
		farthest = 2 * tableLease // by how much the clock is set
		slowest  = 5 * tableLease
	)
	spaced := spacedBy(farthest + tableLease)
	crash, restart := func() error { return killAndRestart(d.Server) }, func() error { return d.restart(context.Background()) }
	granting := func(context.Context) error {
		return retry(func(ctx context.Context) error { return checkUptime(ctx, db) })
	}
	if d.forgets {
		// The next restart comes when there are holders again. It is spaced, because tokens then depend on the clock.
		settled := func(inject func() error) func() error {
			return spaced(func() error { return errors.Join(inject(), granting(context.Background())) })
		}
		crash, restart = settled(crash), settled(restart)
	}
	b.faults = append(b.faults, faults{
		{faultKind{classCut, "all connections"}, 3, network.cut},
		{faultKind{classCut, "one by the server"}, 3, func() error { return killConnection(db, d.killQuery) }},
		{faultKind{classImpaired, "slow"}, 1, network.slow},
		{faultKind{classImpaired, "silent past the lease"}, 1, func() error { return network.silence(rand.N(2 * tableLease)) }},
		{faultKind{classImpaired, "losing replies"}, 2, func() error { return network.lose(faultproxy.Down) }},
		{faultKind{classImpaired, "losing requests"}, 1, func() error { return network.lose(faultproxy.Up) }},
		{faultKind{classDuplicated, "the copy late"}, 2, func() error { return network.duplicate(d.duplicator, 2*tableLease) }},
		{faultKind{classStopped, "past the lease"}, 1, pause(d.Server, 3*tableLease/2)},
		{faultKind{classServer, "killed and started"}, 2, crash},
		{faultKind{classServer, "restarted"}, 1, restart},
		// A new process cannot know that the clock was set ahead, and treats all leases as expired.
		// Other processes renew by the last server time that they read, for up to a lease, and
		// learn of the loss at their next renewal.
		{faultKind{classClock, "for a while"}, 2, spaced(func() error {
			return stepClock(c, farthest, rand.N(2*tableLease), func() { b.allowEarlyExpiry(tableLease) })
		})},
	}...)
	if !b.keepsData() {
		b.faults = append(b.faults, fault{faultKind{classData, "all of it, after a while in which nobody could change it"}, 2, spaced(func() error {
			return retry(func(ctx context.Context) error { return deleteRecords(ctx, db, slowest) })
		})})
	}
	if err := b.records(db, d.dialect); err != nil || !d.forgets {
		return err
	}
	b.losesValues = true
	b.ownLeases = b.ownLeases[:1] // A process that holds back grants does not know of a longer lease.
	b.maxIdle += longestRestartGrace
	b.waitHealthy = granting
	return nil
}

// longestRestartGrace is for how long a MariaDB that forgets commits may grant nothing after its start. Its uptime
// has whole seconds, and may be wrong by one in each direction.
const longestRestartGrace = tableLease + 2*time.Second

// checkUptime returns an error while processes may still hold back grants.
func checkUptime(ctx context.Context, db *sql.DB) error {
	var seconds int
	err := db.QueryRowContext(ctx, "SHOW GLOBAL STATUS LIKE 'Uptime'").Scan(new(string), &seconds)
	if err == nil && time.Duration(seconds-1)*time.Second < longestRestartGrace {
		err = fmt.Errorf("the server has been up for only %d s", seconds)
	}
	return err
}

// retry repeats an operation for up to 45 s. The server may be busy, or a paused process may have
// locked the table.
func retry(do func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), 45*time.Second) // That outlasts a sentinel's TILT mode.
	defer cancel()
	for start := time.Now(); ; {
		if err := do(ctx); err == nil || !sleep(ctx, 10*time.Millisecond+time.Since(start)/20) {
			return err
		}
	}
}

// deleteRecords deletes all records, after keeping them locked for a while.
func deleteRecords(ctx context.Context, db *sql.DB, while time.Duration) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // It is over.
	if _, err := tx.ExecContext(ctx, "DELETE FROM "+sqldb.DefaultTable); err != nil {
		return err
	}
	sleep(ctx, while)
	return tx.Commit()
}

// killConnection makes the server close the connection of one client.
func killConnection(db *sql.DB, killer string) error {
	var kill string
	ctx := context.Background()
	if err := db.QueryRowContext(ctx, killer).Scan(&kill); err != nil {
		return errNoTarget
	}
	if _, err := db.ExecContext(ctx, kill); err != nil {
		return errNoTarget // The connection has closed by itself.
	}
	return nil
}
