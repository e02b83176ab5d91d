package sqldb

import (
	"context"
	"database/sql"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A mysqlSession has the settings of a connection to MySQL or MariaDB, by name.
type mysqlSession map[string]string

const flushLog = "innodb_flush_log_at_trx_commit"

var (
	errReadOnly = errors.New("the server is read-only")
	errBehind   = errors.New("the node of Galera cannot catch up")
)

// mysqlSession reads the settings.
func (s session) mysqlSession(ctx context.Context) (mysqlSession, error) {
	rows, _, err := s.texts(ctx, mysqlSettings)
	m := make(mysqlSession)
	for _, row := range rows {
		m[strings.ToLower(row[0])] = strings.ToUpper(row[1])
	}
	return m, err
}

// changeable returns the names of those settings that each request may have to read again.
func (m mysqlSession) changeable() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m)), func(name string) bool {
		return name == flushLog || name == "binlog_format" || name == "wsrep_on"
	})
}

// rereadMySQL reads the session variables that can change. It selects them by name, which costs the server far less
// than the SHOW VARIABLES of the first request.
func (s session) rereadMySQL(ctx context.Context) (mysqlSession, error) {
	rows, _, err := s.texts(ctx, mysqlVariables(s.sql.settings))
	m := make(mysqlSession)
	for i, value := range slices.Concat(rows...) {
		name := s.sql.settings[i]
		m[name] = asShown(name, value)
	}
	return m, err
}

// asShown converts the value of SELECT @@name to that of SHOW VARIABLES, in upper case. They differ for booleans.
func asShown(name, value string) string {
	isNumber := strings.HasSuffix(name, "_timeout")
	switch {
	case value == "0" && !isNumber:
		return "OFF"
	case value == "1" && !isNumber:
		return "ON"
	}
	return strings.ToUpper(value)
}

func (m mysqlSession) readOnly() bool { return m["read_only"] != "" && m["read_only"] != "OFF" }

// overrides returns the assignments that make each statement commit by itself and read only what is
// committed, and the assignments that undo them.
func (m mysqlSession) overrides() (set, restore []string) {
	for _, x := range []struct{ name, unsafe, safe string }{
		{"autocommit", "OFF", "ON"},
		{"completion_type", "CHAIN", "NO_CHAIN"},   // COMMIT would begin another transaction.
		{"completion_type", "RELEASE", "NO_CHAIN"}, // COMMIT would close the connection.
		{"transaction_isolation", "READ-UNCOMMITTED", "REPEATABLE-READ"},
		{"tx_isolation", "READ-UNCOMMITTED", "REPEATABLE-READ"},
	} {
		if m[x.name] == x.unsafe {
			set = append(set, x.name+" = '"+x.safe+"'")
			restore = append(restore, x.name+" = '"+x.unsafe+"'")
		}
	}
	return set, restore
}

// resolveMySQL reads the server's settings, and returns the statements that suit them. It also decides whether
// every request must check the variables of its session.
func (s session) resolveMySQL(ctx context.Context) (*statements, error) {
	settings, err := s.mysqlSession(ctx)
	if err != nil {
		return nil, err
	}
	table, err := s.qualifiedMySQLTable(ctx)
	if err != nil {
		return nil, err
	}
	guard := mysqlGuard // the condition that blocks a write without autocommit, or on a read-only server
	if settings["binlog_format"] == "STATEMENT" {
		guard = "" // A replica would evaluate it, and skip every write.
	}
	overrides, _ := settings.overrides()
	if len(overrides) > 0 || guard == "" {
		s.adaptAlways.Store(true)
	}
	found := MySQL.statements(table, guard)
	found.settings = settings.changeable()
	found.forgets = settings[flushLog] == "0" // A crash loses commits, also with Galera, all of whose nodes may crash.
	if settings["wsrep_on"] == "ON" {
		found.adaptToGalera()
	}
	return found, nil
}

// qualifiedMySQLTable returns the quoted name of the table. If the options name no database, it adds the
// connection's current one.
func (s session) qualifiedMySQLTable(ctx context.Context) (string, error) {
	if s.hasSchema() {
		return s.named.table, nil
	}
	var schema sql.NullString
	if err := s.row(ctx, mysqlSchema, &schema); err != nil {
		return "", err
	}
	// For Vitess, a name such as @primary chooses a server, and cannot stand before a table.
	if schema.String == "" || strings.HasSuffix(schema.String, "@primary") {
		return s.named.table, nil
	}
	return MySQL.identifier(schema.String) + "." + s.named.table, nil
}

// adaptMySQL overrides the session variables that are unsafe for a request, and gives a transaction its timeouts.
// It returns the statement that restores the variables, or "". The caller must run that also after an error.
//
// Single statements may skip adaptMySQL, but a later change of autocommit or read_only is still soon noticed.
// Their writes have a condition that then fails. Package record finds the row unchanged and falls back to a
// transaction, and every transaction calls adaptMySQL.
func (s session) adaptMySQL(ctx context.Context, kind requestKind) (restore string, err error) {
	sent := time.Now()
	settings, err := s.rereadMySQL(ctx)
	if err != nil {
		return "", err
	}
	if kind != reading && settings.readOnly() {
		return "", errReadOnly
	}
	set, undo := settings.overrides()
	wasUnsafe := len(set) > 0
	if wasUnsafe { // Other connections may have these settings too, so every request must check from now on.
		s.adaptAlways.Store(true)
	}
	if kind == transaction {
		roundTrip := time.Since(sent)
		set, undo = settings.appendTimeouts(set, undo, transactionLimit(roundTrip))
	}
	if len(set) == 0 {
		return "", nil
	}
	if wasUnsafe { // With those settings the connection may be in a transaction.
		return setSession(undo), s.execAll(ctx, setSession(set), commit)
	}
	return setSession(undo), s.execAll(ctx, setSession(set))
}

// appendTimeouts appends the assignments that limit a transaction to set, and their reversals to undo. The server
// has no time limit for a transaction, but has one for a silent client, and one for the wait for a row.
func (m mysqlSession) appendTimeouts(set, undo []string, limit time.Duration) (newSet, newUndo []string) {
	for _, name := range []string{"wait_timeout", "innodb_lock_wait_timeout"} {
		if seconds, err := strconv.Atoi(m[name]); err == nil { // Not every server has each variable.
			set = append(set, name+" = "+strconv.Itoa(int(limit/time.Second)))
			undo = append(undo, name+" = "+strconv.Itoa(seconds))
		}
	}
	return set, undo
}

func setSession(assignments []string) string {
	return "SET SESSION " + strings.Join(assignments, ", SESSION ")
}
