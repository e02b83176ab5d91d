package sqldb

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A healthCheck collects the facts and warnings of Examine. It has a method for each dialect.
type healthCheck struct {
	session
	*core.Report
	store             *Store // that is examined
	version           string
	poolsTransactions bool // a pooler of PostgreSQL gives each transaction another connection
}

// run makes all checks that apply to the dialect.
func (h *healthCheck) run(ctx context.Context) error {
	if err := h.store.checkPoolSize(); err != nil {
		h.Warnf("%v", err)
	}
	if err := h.fence(ctx); err != nil {
		return err
	}
	switch h.dialect {
	case PostgreSQL:
		return h.postgres(ctx)
	case MySQL:
		return h.mysql(ctx)
	}
	return h.row(ctx, `SELECT sqlite_version()`, &h.version)
}

// tokenLead bounds how far a fencing token can be ahead of the server's clock. The real lead is as long as a
// request takes.
const tokenLead = time.Minute

// fence checks the table of [Fence], if this database has one: whether its greatest token is ahead of those that
// this store grants, which follow the server's clock, and whether it has its unique key.
func (h *healthCheck) fence(ctx context.Context) error {
	var greatest driver.FenceRow
	switch err := h.row(ctx, driver.GreatestFenceSQL, &greatest.Resource, &greatest.Token); {
	case classify(h.dialect, err) == noTable:
		return nil
	case isServerError(err):
		h.Facts["fence"] = "not checked: " + h.scrub(err).Error()
		return nil
	case err != nil:
		return err
	}
	var clock int64
	if err := h.row(ctx, "SELECT "+h.sql.clock, &clock); err != nil {
		return err
	}
	// A token is a time in microseconds, at most tokenLead ahead of the server's clock.
	maxGranted := uint64(h.time(clock).Add(tokenLead).UnixMicro())
	driver.CompareFence(h.Report, greatest, maxGranted)
	h.fenceKey(ctx)
	return nil
}

// fenceKey warns if the table of [Fence] lacks its unique key.
func (h *healthCheck) fenceKey(ctx context.Context) {
	declared, err := h.declares(ctx, driver.FenceKey())
	switch {
	case err != nil:
		h.Facts["fence"] += "; its key was not checked: " + h.scrub(err).Error()
	case declared:
		return
	case h.mayHaveOtherFenceKey(ctx):
		h.Facts["fence"] += "; its key was not checked, because it is a view or the key has further columns"
	default:
		h.Warnf("%v", h.dialect.missingKey(driver.FenceKey()))
	}
}

// failover reports for how long a lock could have two holders after a failover. It also warns if this process
// lacks the option Failover, although a marker in the table shows that others have used it.
func (h *healthCheck) failover(ctx context.Context) error {
	follower, failover := h.store.Address()
	checksAddress := follower != nil
	h.Facts["failover"] = failover.Describe(checksAddress)
	if failover == nil { // Only the periodic check of the address can limit that time.
		if reason := h.obstacleToFollowing(ctx, checksAddress); reason != "" {
			h.Facts["failover"] = driver.DescribeUnlimitedOverlap(reason)
		} else if checksAddress && h.dialect == MySQL {
			h.Facts["failover"] += "; there is no limit if the address returns to a former primary that lacks this server's GTIDs"
		}
	}
	marker, err := h.readRow(ctx, markerKey)
	if len(marker.Value) > 0 && failover == nil {
		driver.WarnOfMarker(h.Report, fmt.Sprintf(deleteMarker, h.sql.table))
	}
	return err
}

// obstacleToFollowing returns why the periodic check of the server's address would miss a new primary after a
// failover, or "" if no reason is known. follows says whether the store makes that check at all.
func (h *healthCheck) obstacleToFollowing(ctx context.Context, follows bool) string {
	const remedy = "; stop a primary before it is replaced, or let commits wait for every replica that can be promoted"
	switch {
	case h.poolsTransactions, h.hasPooler(ctx):
		return "a pooler keeps its connections there" + remedy
	case len(h.store.hosts) > 1:
		return "the driver takes the first of several hosts that accepts it" + remedy
	case !follows: // The store makes no checks, so the remaining reasons do not apply.
		return ""
	case h.sql.galera, h.inGroup(ctx):
		return "the check cannot tell that a server outside this cluster has replaced it; a change of node within the cluster keeps one holder"
	case h.locksAccount(ctx):
		return "refused logins lock this account, and so the address is not checked; see the option failover"
	}
	if _, err := h.history(ctx); err != nil {
		return "the server does not say which primary it has replaced; see the option failover"
	}
	return ""
}

// inGroup reports whether the server is known to use MySQL's group replication, whose GTIDs name no server.
func (h *healthCheck) inGroup(ctx context.Context) bool {
	var group sql.NullString
	return h.dialect == MySQL && h.row(ctx, mysqlGroup, new(string), &group) == nil && group.String != ""
}

// hasPooler reports whether the connection is known to lead to ProxySQL, or to a pooler of PostgreSQL in any mode.
func (h *healthCheck) hasPooler(ctx context.Context) bool {
	if h.dialect == MySQL {
		var product string
		return h.row(ctx, mysqlProduct, &product) == nil && strings.Contains(product, "ProxySQL")
	}
	id, err := h.identity(ctx)
	return err == nil && id.madeUpPID
}

// postgres checks the role and the durability of a PostgreSQL server, the table, any pooler, and failovers.
func (h *healthCheck) postgres(ctx context.Context) error {
	var standby, prepares bool
	var fsync string
	// The last column shows whether the driver prepares statements: if so, this query finds its own text in
	// pg_prepared_statements. CockroachDB has no setting fsync, which counts as on.
	err := h.row(ctx, `SELECT current_setting('server_version'), pg_is_in_recovery(), coalesce(current_setting('fsync', true), 'on'),
		EXISTS (SELECT 1 FROM pg_prepared_statements WHERE statement LIKE '%pg_is_in_recovery%')`, &h.version, &standby, &fsync, &prepares)
	if err != nil {
		return err
	}
	if standby {
		h.Warnf("the server is a standby: connect to the primary, for example by target_session_attrs=primary")
	}
	if fsync == "off" {
		h.Warnf("fsync is off: after a power failure the server may forget who holds a lock, and let a second holder in; turn it on")
	}
	if err := h.nameColumn(ctx); err != nil {
		return err
	}
	if err := h.duplicateTables(ctx); err != nil {
		return err
	}
	if err := h.pooler(ctx, prepares); err != nil {
		return err
	}
	return h.failover(ctx)
}

// duplicateTables warns if the options name no schema, and several schemas of PostgreSQL have the table.
func (h *healthCheck) duplicateTables(ctx context.Context) error {
	if h.hasSchema() {
		return nil
	}
	schemas, _, err := h.findTables(ctx)
	if err != nil {
		return err
	}
	if len(schemas) > 1 {
		h.Warnf("the schemas %s each have a table %s, and locks in one do not exclude those in another: "+
			"give all programs that share locks the same table as schema.name", strings.Join(schemas, ", "), h.name)
	}
	return nil
}

// pooler reports whether a pooler is in front of PostgreSQL, and warns of prepared statements behind one in
// transaction mode. prepares says that the driver is known to use named prepared statements.
func (h *healthCheck) pooler(ctx context.Context, prepares bool) (err error) {
	// One trial misses a busy pooler if a third client happens to borrow the first connection, and to return it in time.
	for trials := 6; trials > 0 && !h.poolsTransactions; trials-- {
		if h.poolsTransactions, err = h.switchesConnection(ctx); err != nil {
			return err
		}
	}
	if !h.poolsTransactions {
		h.Facts["pooler"] = "no"
		if h.hasPooler(ctx) {
			h.Facts["pooler"] = "yes"
		}
		return nil
	}
	h.Facts["pooler"] = "yes, of transactions"
	if !prepares { // Unnamed prepared statements fail too, if they are parsed in a separate round trip.
		prepares, err = h.parsesSeparately(ctx)
		if err != nil {
			return err
		}
	}
	if prepares {
		h.Warnf("a pooler gives each statement another connection, and the driver prepares statements, which will fail now and then: " + noPrepareRemedy)
	}
	return nil
}

// nameColumn warns of a table of PostgreSQL whose names are not bytes. A driver that knows of a text column stores a name
// as it is, and any other stores \x and its hexadecimal digits. MySQL and SQLite store the bytes in either case.
func (h *healthCheck) nameColumn(ctx context.Context) error {
	var kind string
	// coalesce turns a domain into its base type.
	err := h.row(ctx, `SELECT pg_typeof(coalesce((SELECT name FROM `+h.sql.table+` LIMIT 0), NULL))::text`, &kind)
	kind = strings.Trim(kind, `"`) // The server may quote all identifiers.
	if err != nil || kind == "bytea" {
		return err
	}
	// A name may have a row in each encoding. The suggested DELETE keeps the newer one, unless only the older
	// one has contents, such as a value or the state of a job.
	h.Warnf("the column name of the table %[1]s has the type %[2]s instead of bytea, so processes with different versions or drivers can both hold a lock: "+
		"stop all of them, and run:\n"+
		"DELETE FROM %[1]s a USING %[1]s b WHERE %[3]s = %[4]s AND (length(a.value) > 0, a.version, a.name) < (length(b.value) > 0, b.version, b.name);\n"+
		"ALTER TABLE %[1]s ALTER name TYPE bytea USING %[5]s;",
		h.sql.table, kind, bytesOfName("a.name"), bytesOfName("b.name"), bytesOfName("name"))
	return nil
}

// bytesOfName returns the SQL that reads both forms of a name in a text column. No key begins with a backslash.
func bytesOfName(column string) string {
	return fmt.Sprintf(`CASE ascii(%[1]s) WHEN 92 THEN decode(substr(%[1]s, 3), 'hex') ELSE convert_to(%[1]s, 'UTF8') END`, column)
}

// parsesSeparately reports whether the driver has a statement with arguments parsed in one request
// and run in the next, as lib/pq does without binary_parameters=yes. That statement has no name, so
// pg_prepared_statements does not list it. But the server replaces the literal 'now' by the start of
// the transaction that parses it, and now() is the start of the transaction that runs it.
func (h *healthCheck) parsesSeparately(ctx context.Context) (separate bool, err error) {
	err = h.query(ctx, func(rows *sql.Rows) error { return rows.Scan(&separate) }, `SELECT 'now'::timestamptz <> now() AND ?::int = 1`, 1)
	if classify(h.dialect, err) == lostStatement {
		return true, nil
	}
	return separate, err
}

// switchesConnection tests once for a pooler in transaction mode, by comparing the IDs of server processes. This
// client asks for its ID. Then a second client begins a transaction, for which a pooler usually takes the process
// that has just been used. There is a pooler if both clients get the same ID, or if this client then gets another.
func (h *healthCheck) switchesConnection(ctx context.Context) (bool, error) {
	const pid = `SELECT pg_backend_pid()`
	var first, others, second int
	h.store.pool.returnSpares(0) // The second client may need one.
	if full(h.store.pool.db.Stats()) {
		return false, nil // There is no second client to try it with.
	}
	conn, err := h.store.pool.db.Conn(ctx)
	if err != nil {
		return false, err
	}
	defer conn.Close()
	if err := h.row(ctx, pid, &first); err != nil {
		return false, err
	}
	tx, err := conn.BeginTx(ctx, nil)
	if err != nil {
		return false, err
	}
	defer tx.Rollback() //nolint:errcheck // It has changed nothing.
	if err := (session{database: h.database, conn: tx}).row(ctx, pid, &others); err != nil {
		return false, err
	}
	if first == others { // If the pooler has no other connection, a further query would wait for this transaction.
		return true, nil
	}
	err = h.row(ctx, pid, &second)
	return first != second, err
}

// mysql checks the role and the durability of a MySQL or MariaDB server, and failovers.
func (h *healthCheck) mysql(ctx context.Context) error {
	if err := h.row(ctx, `SELECT VERSION()`, &h.version); err != nil {
		return err
	}
	settings, err := h.mysqlSession(ctx)
	if err != nil {
		return err
	}
	if settings.readOnly() {
		h.Warnf("the server is read-only, as a replica is: connect to the primary")
	}
	switch flush := settings[flushLog]; {
	case flush == "0":
		h.Warnf(flushLog + " is 0: a crash loses the last grants and values, so nothing is granted for a lease after each start of the server, " +
			"and each grant takes one more statement; set it to 1")
	case flush != "1":
		h.Warnf(flushLog + " is not 1: after a power failure the server may forget who holds a lock, and let a second holder in; set it to 1")
	}
	return h.failover(ctx)
}
