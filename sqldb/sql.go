package sqldb

import (
	"encoding/hex"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
)

// A Dialect selects the SQL syntax of a database.
type Dialect int

// The dialects.
const (
	PostgreSQL Dialect = iota + 1 // and CockroachDB
	MySQL                         // and MariaDB
	SQLite                        // since 3.35
)

// String returns the name of the dialect.
func (d Dialect) String() string {
	switch d {
	case PostgreSQL:
		return "PostgreSQL"
	case MySQL:
		return "MySQL"
	case SQLite:
		return "SQLite"
	}
	return "Dialect(" + strconv.Itoa(int(d)) + ")"
}

// statements has the SQL for one table. A placeholder is "?" in every dialect; see
// prepare. Each argument is a number or binary.
type statements struct {
	create string // on PostgreSQL it fails if the table exists

	// Each comment has the arguments in parentheses. On PostgreSQL, insert and update return a row if they write.
	read   string   // (key) returns clock, version and value; one row even if the key has none
	insert string   // (version, value, key) inserts unless the key has a row
	update string   // (version, value, key, old version) updates if the row has the old version
	list   string   // (first key, end key) returns key, clock, version and value of the rows that have a value
	scan   string   // (first key, version) is like list, for one page of the rows below the version
	sweep  string   // (version, key) deletes the empty rows below the version that follow the key; not for MySQL
	begin  []string // begins a transaction
	lock   string   // (key) locks the row, and returns clock, version and value

	unused      string // (key, version) returns the next page of keys that a sweep may delete, and locks none; for MySQL
	endOfRange  string // (key) returns the 2000th key after that one and the clock, if there are so many
	sweepRange  string // (version, key, last key) is like sweep, and ends at the last key
	insertByKey string // like insert, but fails if the names have no unique key of their own; on MySQL just insert
	updateFree  string // like update, for a row without a value and with at most the old version

	// upsertFree, only for PostgreSQL, is like updateFree but also inserts. It takes the key as a further first
	// argument, and returns whether it has written, followed by the columns of read.
	upsertFree string

	// These are parts of the statements about many records.
	table    string // the quoted name
	clock    string // the expression for the server's time
	returned string // the two columns that a write returns: the clock, and one to ignore
	guard    string // a further condition of each write, or ""

	schema       string   // of PostgreSQL, without quotes, if the server has chosen it
	otherSchemas []string // of PostgreSQL, which had a table of the same name when this one was chosen
	settings     []string // of MySQL, which the server has and which can change
	galera       bool     // the server is a node of a Galera cluster
	forgets      bool     // MySQL loses the last commits if its process crashes

	cannotSkip    atomic.Bool            // the server has refused SKIP LOCKED
	cannotCombine atomic.Bool            // PostgreSQL has refused a request of several statements
	indexHint     atomic.Pointer[string] // see session.indexHint; nil until it is known
}

const (
	commit   = `COMMIT`
	rollback = `ROLLBACK`
)

// postgresLimits returns the statement that limits how long a transaction may be idle, and may wait for a lock.
// PostgreSQL may wait for several locks to get one row.
func postgresLimits(limit time.Duration) string {
	return fmt.Sprintf(`SELECT set_config('idle_in_transaction_session_timeout', '%d', true), set_config('lock_timeout', '%d', true)`,
		limit.Milliseconds(), limit.Milliseconds()*2/5)
}

// postgresHexOutput adds 0 to a number, and makes the statement return bytes in hexadecimal. A statement that is not
// prepared returns text, which pgx cannot read with bytea_output=escape. Each statement that returns a name or a
// value also reads the clock, and the server writes a row only after it has computed all columns. The setting ends
// with the transaction, so neither the program nor the next client of a pooler sees it.
const postgresHexOutput = ` + CASE WHEN current_setting('bytea_output') = 'hex' THEN 0 ELSE 0 * length(set_config('bytea_output', 'hex', true)) END`

// mysqlGuard is a condition of each write on MySQL. It blocks a write that would never be
// committed, and one on a read-only replica, where root could still write. Being part
// of the statement, it also holds if a setting changes while the connection is open. Newer versions of
// MariaDB have names for the values of read_only.
const mysqlGuard = ` AND @@SESSION.autocommit = 1 AND CONCAT(@@GLOBAL.read_only) IN ('0', 'OFF')`

// mysqlSettings returns the names and values of the variables that mysqlSession needs. Not every server
// has each.
const mysqlSettings = `SHOW SESSION VARIABLES WHERE variable_name IN ('autocommit', 'binlog_format', 'completion_type', ` +
	`'innodb_flush_log_at_trx_commit', 'innodb_lock_wait_timeout', 'read_only', 'transaction_isolation', 'tx_isolation', 'wait_timeout', 'wsrep_on')`

const mysqlUptime = `SHOW GLOBAL STATUS LIKE 'Uptime'`

// mysqlVariables returns a query for the values of variables. FOR UPDATE makes a proxy that splits reads
// from writes send it to the primary.
func mysqlVariables(names []string) string {
	return "SELECT @@" + strings.Join(names, ", @@") + " FROM DUAL FOR UPDATE"
}

// These find and create the table; see table.go.
const (
	mysqlSchema    = `SELECT DATABASE()`
	postgresSchema = `SELECT current_schema()`
	postgresPath   = `SELECT current_setting('search_path')`

	// The two numbers spell "dist" and "tabl".
	postgresCreationLock = `SELECT 1 FROM pg_advisory_xact_lock(1684632436, 1952539244)`

	// (schema, name) returns a row if something has that name. It reads no catalog, which the role may be denied.
	postgresNameTaken = `SELECT 1 WHERE to_regclass(quote_ident(convert_from(?, 'UTF8')) || '.' || quote_ident(convert_from(?, 'UTF8'))) IS NOT NULL`

	postgresAnyRow = `SELECT 1 FROM %s LIMIT 1`

	// This fails unless the role may read a table.
	postgresNoRows = `SELECT 1 FROM %s LIMIT 0`

	// The schemas that have a table of locks with some name, and whether search_path leads there.
	postgresTables = `SELECT n.nspname, pg_table_is_visible(c.oid) FROM pg_catalog.pg_class c ` +
		`JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE c.relname = '%s' AND c.relpersistence <> 't' ` +
		`AND EXISTS (SELECT 1 FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid AND a.attname = 'value' AND a.atttypid = 'bytea'::regtype) ` +
		`ORDER BY 1`
)

// These return a row if a statement about a table, whose name is given, waits for a lock of the database.
const (
	postgresBlocked = `SELECT wait_event FROM pg_catalog.pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock' ` +
		`AND strpos(query, '"%s"') > 0 LIMIT 1`
	mysqlBlocked = "SELECT state FROM information_schema.processlist WHERE id <> CONNECTION_ID() AND INSTR(state, 'Waiting for') = 1 " +
		"AND INSTR(state, ' lock') > 0 AND INSTR(info, '`%s`') > 0 LIMIT 1"
)

// statements returns the SQL for a table, whose name is quoted. guard is mysqlGuard, or "".
func (d Dialect) statements(table, guard string) *statements {
	s := d.baseStatements(table)
	s.guard = guard
	fill := strings.NewReplacer("TABLE_NAME", table, "CLOCK", s.clock, "RETURNED", s.returned).Replace
	s.read = fill(`SELECT CLOCK, r.version, r.value FROM (SELECT 1 AS x) one LEFT JOIN TABLE_NAME r ON r.name = ?`)
	s.insert = fill(`INSERT INTO TABLE_NAME (version, value, name) VALUES (?, ?, ?) ON CONFLICT DO NOTHING`)
	s.update = fill(`UPDATE TABLE_NAME SET version = ?, value = ? WHERE name = ? AND version = ?`) + guard
	s.lock = fill(`SELECT CLOCK, version, value FROM TABLE_NAME WHERE name = ?`)
	s.list = fill(`SELECT name, CLOCK, version, value FROM TABLE_NAME WHERE name >= ? AND name < ? AND length(value) > 0`)
	s.scan = fill(`SELECT name, CLOCK, version, value FROM TABLE_NAME WHERE name >= ? AND version < ? AND length(value) > 0 ORDER BY name LIMIT 256`)
	s.unused = fill(`SELECT name FROM TABLE_NAME WHERE name > ? AND length(value) = 0 AND version < ? ORDER BY name LIMIT 500`)
	s.endOfRange = fill(`SELECT name, CLOCK FROM (SELECT name FROM TABLE_NAME WHERE name > ? ORDER BY name LIMIT 1 OFFSET 1999) k`)
	s.sweep = fill(`DELETE FROM TABLE_NAME WHERE length(value) = 0 AND version < ? AND name > ?`)
	s.sweepRange = s.sweep + ` AND name <= ?`
	switch d {
	case PostgreSQL:
		s.insert += ` RETURNING ` + s.returned
		s.update += ` RETURNING ` + s.returned
		// upsertFree writes a row that is missing or free. The condition of ON CONFLICT alone makes that safe.
		// But ON CONFLICT locks even a row that it leaves alone, which costs a commit, so NOT EXISTS skips a
		// held row first.
		s.upsertFree = fill(`WITH found AS (SELECT version, value FROM TABLE_NAME WHERE name = ?), ` +
			`written AS (INSERT INTO TABLE_NAME AS r (version, value, name) SELECT ?, ?, ? ` +
			`WHERE NOT EXISTS (SELECT 1 FROM found WHERE length(value) > 0) ` +
			`ON CONFLICT (name) DO UPDATE SET version = excluded.version, value = excluded.value ` +
			`WHERE r.version <= ? AND length(r.value) = 0 RETURNING RETURNED) ` +
			`SELECT EXISTS (SELECT 1 FROM written), CLOCK, (SELECT version FROM found), (SELECT value FROM found)`)
	case MySQL:
		// ON DUPLICATE KEY UPDATE would report a row that was there as one that was inserted, if
		// the client asks for found rows.
		s.insert = fill(`INSERT IGNORE INTO TABLE_NAME (version, value, name) SELECT ?, ?, ? FROM DUAL WHERE 1 = 1`) + guard
	}
	s.insertByKey = strings.Replace(s.insert, `?) ON CONFLICT`, `?) ON CONFLICT (name)`, 1)
	s.updateFree = strings.Replace(s.update, `AND version = ?`, `AND version <= ? AND length(value) = 0`, 1)
	if d != SQLite {
		s.lock += ` FOR UPDATE`
	}
	return s
}

// baseStatements returns the SQL in which all dialects differ: how to read the clock in microseconds, what a
// write returns, how to create the table, and how to begin a transaction.
func (d Dialect) baseStatements(table string) *statements {
	s := &statements{table: table}
	create := `CREATE TABLE IF NOT EXISTS ` + table
	switch d {
	case PostgreSQL:
		// Both factors are cast to float8, because an operator with mixed types takes far longer to parse and
		// plan, which behind a pooler happens for each statement. The clock uses extract because CockroachDB has
		// no date_part before 22.1.
		s.clock = `(extract(epoch FROM clock_timestamp())::float8 * '1e6'::float8)::bigint` + postgresHexOutput
		// With synchronous_commit off, a crash of the server forgets grants that it has confirmed. So
		// each write turns that on for its own commit.
		s.returned = s.clock + `, CASE WHEN current_setting('synchronous_commit') = 'off' THEN set_config('synchronous_commit', 'on', true) END`
		s.create = `CREATE TABLE ` + table + ` (name bytea PRIMARY KEY, version bigint NOT NULL, value bytea NOT NULL)`
		s.begin = []string{`BEGIN ISOLATION LEVEL READ COMMITTED`}
	case MySQL:
		// UNIX_TIMESTAMP would convert from the time zone of the session, which repeats one
		// hour a year.
		s.clock = `TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))`
		s.create = create + ` (name varbinary(255) PRIMARY KEY, version bigint NOT NULL, value mediumblob NOT NULL) ENGINE=InnoDB`
		s.begin = []string{`START TRANSACTION`} // BEGIN is something else in MariaDB's Oracle mode.
	case SQLite:
		s.clock = `0` // The store uses the local clock.
		s.returned = `0, 0`
		s.create = create + ` (name BLOB PRIMARY KEY, version INTEGER NOT NULL, value BLOB NOT NULL) WITHOUT ROWID`
		s.begin = []string{`BEGIN IMMEDIATE`}
	}
	return s
}

func (s *statements) key() driver.UniqueKey {
	return driver.UniqueKey{Table: s.table, Column: "name", Order: "version"}
}

// indexesSQL returns a query with a row for each column of each index of a table, in the form of MySQL.
func (d Dialect) indexesSQL(table string) (query string, args []any) {
	switch d {
	case MySQL:
		return `SHOW INDEX FROM ` + table, nil
	case SQLite:
		return `SELECT i.name AS Key_name, c.name AS Column_name, NOT i."unique" AS Non_unique
FROM pragma_index_list(?) i, pragma_index_info(i.name) c`, []any{bareName(table)}
	}
	return `SELECT i.indexrelid::text AS "Key_name", a.attname::text AS "Column_name", (NOT i.indisunique)::int AS "Non_unique"
FROM pg_catalog.pg_index i JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = ANY (i.indkey[0:i.indnkeyatts - 1])
WHERE i.indrelid = convert_from(?, 'UTF8')::regclass`, []any{[]byte(table)}
}

// columnsSQL returns a query for the name and the type of each column of a table, in the form of MySQL.
func (d Dialect) columnsSQL(table string) (query string, args []any) {
	switch d {
	case MySQL:
		return `SHOW COLUMNS FROM ` + table, nil
	case SQLite:
		return `SELECT name AS Field, type AS Type FROM pragma_table_info(?)`, []any{bareName(table)}
	}
	return `SELECT attname::text AS "Field", atttypid::regtype::text AS "Type" FROM pg_catalog.pg_attribute WHERE attrelid = convert_from(?, 'UTF8')::regclass`, []any{[]byte(table)}
}

// bareName returns the name of a table of SQLite without its schema and quotes.
func bareName(table string) string {
	return strings.Trim(table[strings.LastIndexByte(table, '.')+1:], `"`)
}

// mysqlFenceViews returns 1 if the table of Fence is a view, and otherwise 0.
const mysqlFenceViews = `SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = 'distlock_fence' AND table_type = 'VIEW'`

// repairSQL returns the statements by which an operator deletes all duplicates but the newest, and adds the key.
func (d Dialect) repairSQL(k driver.UniqueKey) string {
	nameAt := strings.LastIndexByte(k.Table, '.') + 1 // The table's own name has no dot.
	schema := k.Table[:nameAt]
	name := k.Table[nameAt:]
	switch d {
	case MySQL: // A DELETE cannot tell equal rows apart, so the rows to keep are copied to a new table.
		return fmt.Sprintf(`CREATE TABLE %[4]sdistlock_repaired LIKE %[1]s;
ALTER TABLE %[4]sdistlock_repaired ADD UNIQUE (%[2]s);
INSERT IGNORE INTO %[4]sdistlock_repaired SELECT * FROM %[1]s ORDER BY %[3]s DESC;
RENAME TABLE %[1]s TO %[4]sdistlock_damaged, %[4]sdistlock_repaired TO %[1]s;
DROP TABLE %[4]sdistlock_damaged;`, k.Table, k.Column, k.Order, schema)
	case SQLite:
		index := schema + d.identifier(strings.Trim(name, `"`)+"_key")
		return fmt.Sprintf(`DELETE FROM %[1]s WHERE rowid NOT IN (SELECT newest FROM (SELECT rowid AS newest, max(%[3]s) FROM %[1]s GROUP BY %[2]s));
CREATE UNIQUE INDEX %[4]s ON %[5]s (%[2]s);`, k.Table, k.Column, k.Order, index, name)
	}
	return k.PostgresRepairSQL()
}

// adaptToGalera makes the reads see every swap that has returned on any node, as record.Store demands.
//
// A node applies the commits of the others a little later. Swaps are safe anyway, because the cluster rejects one
// that was based on an outdated row. But an outdated read would report a free lock as held, an exported hold as lost,
// or an earlier value. A sweep needs no current rows, because it tests them again when it writes.
func (s *statements) adaptToGalera() {
	s.galera = true
	s.read = s.current(s.read)
	s.list = s.current(s.list)
	// A node does not catch up inside a transaction.
	s.begin = append([]string{s.current(`SELECT 1 FROM ` + s.table + ` LIMIT 0`)}, s.begin...)
}

// galeraSelect begins a query before which a node of Galera catches up with its cluster. The settings apply only to this
// statement, so they cost no request and do not affect the program's queries. MariaDB executes the first comment, and
// Percona XtraDB Cluster 8 the second.
const galeraSelect = `/*M! SET STATEMENT wsrep_sync_wait = 1, wsrep_dirty_reads = 0 FOR */ SELECT /*+ SET_VAR(wsrep_sync_wait = 1) */`

// current returns a SELECT in the form that sees all commits.
func (s *statements) current(query string) string {
	if !s.galera {
		return query
	}
	return galeraSelect + strings.TrimPrefix(query, "SELECT")
}

// readMany returns the statement that reads the records of n keys: key, clock, version and value. If
// none exists, it returns one row with only the clock.
func (s *statements) readMany(n int) string {
	return s.current(fmt.Sprintf(`SELECT r.name, %s, r.version, r.value FROM (SELECT 1 AS x) one LEFT JOIN %s r ON r.name IN (%s)`, s.clock, s.table, commaList("?", n)))
}

// updateMany returns the statement that updates records on PostgreSQL and SQLite, and its arguments. The
// statement returns the key of each updated record, and then s.returned. With skipLocked it leaves out the rows
// that another transaction has locked.
func (s *statements) updateMany(d Dialect, swaps []record.Exchange, skipLocked bool) (text string, args []any) {
	swaps = padded(d, swaps)
	for _, x := range swaps {
		args = append(args, []byte(x.Key), int64(x.Old.Version), int64(x.Next.Version), value(x.Next))
	}
	row := `(?, ?, ?, ?)` // column1 to column4: key, old version, new version, new value
	if d == PostgreSQL {  // The database cannot infer the types.
		row = `(?::bytea, ?::bigint, ?::bigint, ?::bytea)`
	}
	rows := `VALUES ` + commaList(row, len(swaps))
	if skipLocked {
		rows = fmt.Sprintf(`SELECT v.* FROM (%s) v JOIN %s r ON r.name = v.column1 FOR UPDATE OF r SKIP LOCKED`, rows, s.table)
	}
	return fmt.Sprintf(`UPDATE %s SET version = k.column3, value = k.column4 FROM (%s) k WHERE name = k.column1 AND version = k.column2 RETURNING name, %s`,
		s.table, rows, s.returned), args
}

// updateAndCommit returns a request for PostgreSQL that is s.update followed by COMMIT. A request of several statements
// takes no arguments, so they are written into its text, as numbers and hexadecimal digits; the server's statistics ignore such
// constants. Drivers also return only the last result, so the request divides by zero if the update has changed no row.
func (s *statements) updateAndCommit(key string, old, next record.Record) string {
	update := fmt.Sprintf(`UPDATE %s SET version = %d, value = decode('%x', 'hex') WHERE name = decode('%x', 'hex') AND version = %d RETURNING %s`,
		s.table, next.Version, next.Value, key, old.Version, s.returned)
	return `WITH updated AS (` + update + `) SELECT 1 / count(*) FROM updated; ` + commit
}

// unlockedKeys returns the statement that finds out which of n rows no transaction has locked.
func (s *statements) unlockedKeys(hint string, n int) string {
	return fmt.Sprintf(`SELECT name FROM %s WHERE name IN (%s) FOR UPDATE SKIP LOCKED`, s.table+hint, commaList("?", n))
}

// deleteUnused returns the statement that follows s.unused. Its arguments are n keys and the sweep's version.
func (s *statements) deleteUnused(hint string, n int) string {
	where := fmt.Sprintf(`WHERE name IN (%s) AND length(value) = 0 AND version < ?%s`, commaList("?", n), s.guard)
	if hint != "" { // Only this form takes a hint.
		return fmt.Sprintf(`DELETE %s FROM %s %s`, s.table, s.table+hint, where)
	}
	return fmt.Sprintf(`DELETE FROM %s %s LIMIT %d`, s.table, where, n)
}

// forcePrimary follows the name of a table of MySQL whose primary key begins with the column name.
const forcePrimary = ` FORCE INDEX (PRIMARY)`

// updateCases returns the statement that swaps several records on MySQL, and its arguments. The statement returns
// no rows. It picks each row's values by CASE expressions, because with sql_safe_updates MySQL refuses an update
// which joins a table that has no key.
func (s *statements) updateCases(hint string, swaps []record.Exchange) (text string, args []any) {
	// Each call appends to args, so the calls are in the order of their expressions in the statement.
	cases := func(what func(record.Exchange) any) string {
		for _, x := range swaps {
			args = append(args, []byte(x.Key), what(x))
		}
		return "CASE name" + strings.Repeat(" WHEN ? THEN ?", len(swaps)) + " END"
	}
	data := cases(func(x record.Exchange) any { return value(x.Next) })
	next := cases(func(x record.Exchange) any { return int64(x.Next.Version) })
	old := cases(func(x record.Exchange) any { return int64(x.Old.Version) })
	for _, x := range swaps {
		args = append(args, []byte(x.Key))
	}
	keys := commaList("?", len(swaps))
	return fmt.Sprintf(`UPDATE %s SET value = %s, version = %s WHERE version = %s AND name IN (%s)%s`, s.table+hint, data, next, old, keys, s.guard), args
}

// padded returns the keys or swaps of a statement, on PostgreSQL with zero values up to the next power of two. No row has
// the empty key. pg_stat_statements has an entry for each length of a list, and would otherwise get hundreds.
func padded[T any](d Dialect, items []T) []T {
	if d != PostgreSQL {
		return items
	}
	all := make([]T, 1<<bits.Len(uint(len(items)-1)))
	copy(all, items)
	return all
}

// commaList returns n copies of item, separated by commas.
func commaList(item string, n int) string { return item + strings.Repeat(", "+item, n-1) }

// unshared returns a statement of MySQL in a form that no proxy answers with the result of an earlier one. An old row
// refuses a free lock, and an old clock starts a lease that is shorter than its holder believes.
//
// Vitess shares the results of queries in flight, unless a comment after SELECT forbids that. The caches of ProxySQL and MaxScale look for
// the same text, so each read has a random comment. At the end of the text, that comment does not defeat Vitess's cache of plans.
func unshared(text string) string {
	const begin = `SELECT /*vt+ CONSOLIDATOR=disabled */ `
	rest, isSelect := strings.CutPrefix(text, "SELECT ")
	switch {
	case strings.HasPrefix(text, galeraSelect):
		return text + " " + randomComment()
	case !isSelect:
		return text
	case strings.Contains(rest, " FOR UPDATE"): // Proxies route such a read by its last words.
		return begin + randomComment() + " " + rest
	}
	return begin + rest + " " + randomComment()
}

func randomComment() string { return `/* ` + strconv.FormatUint(rand.Uint64(), 16) + ` */` }

// prepare returns a statement and its arguments in the form that the database needs. For MySQL the
// arguments are written into the text, because its drivers would send two more requests for a statement
// that has arguments. They are numbers and hexadecimal digits, so there is nothing to escape.
func (d Dialect) prepare(text string, args []any) (string, []any) {
	if d == MySQL {
		text = unshared(text) // No proxy may answer a read with a cached or shared result.
	}
	if d == SQLite || len(args) == 0 {
		return text, args
	}
	parts := splitAtPlaceholders(text)
	for i, arg := range args {
		if d == PostgreSQL {
			parts[i] += "$" + strconv.Itoa(i+1)
		} else if b, ok := arg.([]byte); ok {
			parts[i] += "X'" + hex.EncodeToString(b) + "'"
		} else {
			parts[i] += strconv.FormatInt(arg.(int64), 10)
		}
	}
	if d == MySQL {
		args = nil
	}
	return strings.Join(parts, ""), args
}

// splitAtPlaceholders splits a statement at each "?" that is not part of a quoted name.
func splitAtPlaceholders(text string) (parts []string) {
	var quote byte // that has opened the current name, or 0 outside a name
	start := 0
	for i := range len(text) {
		c := text[i]
		if quote != 0 {
			if c == quote {
				quote = 0
			}
			continue
		}
		switch c {
		case '"', '`':
			quote = c
		case '?':
			parts = append(parts, text[start:i])
			start = i + 1
		}
	}
	return append(parts, text[start:])
}

// identifier returns any name as an identifier.
func (d Dialect) identifier(name string) string {
	q := `"`
	if d == MySQL {
		q = "`"
	}
	return q + strings.ReplaceAll(name, q, q+q) + q
}

// quote returns the name of a table, which a schema may precede, as an identifier; or false if the
// name is not valid.
func (d Dialect) quote(name string) (string, bool) {
	parts := strings.Split(name, ".")
	if len(parts) > 2 {
		return "", false
	}
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-$"
	const maxLength = 63 // that of PostgreSQL
	for i, part := range parts {
		hasOtherChars := strings.Trim(part, allowed) != ""
		if part == "" || len(part) > maxLength || hasOtherChars {
			return "", false
		}
		parts[i] = d.identifier(part)
	}
	return strings.Join(parts, "."), true
}
