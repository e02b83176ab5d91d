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
	m := make(mysqlSession)
	err := s.query(ctx, func(rows *sql.Rows) error {
		var name, value string
		err := rows.Scan(&name, &value)
		m[strings.ToLower(name)] = strings.ToUpper(value)
		return err
	}, mysqlSettings)
	return m, err
}

// changeable returns the names of those settings that each request may have to read again.
func (m mysqlSession) changeable() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m)), func(name string) bool {
		return name == flushLog || name == "binlog_format" || name == "wsrep_on"
	})
}

// rereadMySQL reads the changeable settings. Once their names are known, that costs the server far less
// than mysqlSession does.
func (s session) rereadMySQL(ctx context.Context) (mysqlSession, error) {
	names := s.sql.settings
	values, into := make([]string, len(names)), make([]any, len(names))
	for i := range into {
		into[i] = &values[i]
	}
	err := s.row(ctx, mysqlVariables(names), into...)
	m := make(mysqlSession)
	for i, name := range names {
		m[name] = strings.ToUpper(values[i])
		if value := map[string]string{"0": "OFF", "1": "ON"}[m[name]]; value != "" && !strings.HasSuffix(name, "_timeout") {
			m[name] = value
		}
	}
	return m, err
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
			set, restore = append(set, x.name+" = '"+x.safe+"'"), append(restore, x.name+" = '"+x.unsafe+"'")
		}
	}
	return set, restore
}

// resolveMySQL returns the statements for the table in the connection's current database, and decides
// whether each request must adapt its session.
func (s session) resolveMySQL(ctx context.Context) (*statements, error) {
	m, err := s.mysqlSession(ctx)
	if err != nil {
		return nil, err
	}
	table, guard := s.named.table, mysqlGuard
	if !s.hasSchema() {
		var schema sql.NullString
		if err := s.row(ctx, mysqlSchema, &schema); err != nil {
			return nil, err
		}
		// For Vitess, a name such as @primary chooses a server, and cannot stand before a table.
		if schema.String != "" && !strings.HasSuffix(schema.String, "@primary") {
			table = MySQL.identifier(schema.String) + "." + table
		}
	}
	if m["binlog_format"] == "STATEMENT" {
		guard = "" // A replica would evaluate it, and skip every write.
	}
	if set, _ := m.overrides(); len(set) > 0 || guard == "" {
		s.adapt.Store(true)
	}
	found := MySQL.statements(table, guard)
	found.settings = m.changeable()
	found.forgets = m[flushLog] == "0" // also with Galera, all of whose nodes may crash
	if m["wsrep_on"] == "ON" {
		found.adaptToGalera()
	}
	return found, nil
}

// adaptMySQL prepares the session for a request, and returns the statement that restores it, or "". The
// caller must run that also after an error.
//
// Every transaction calls it. So a write that mysqlGuard has blocked soon leads here too: it looks
// like a conflict, and package record uses a transaction when it finds the row unchanged.
func (s session) adaptMySQL(ctx context.Context, kind requestKind) (restore string, err error) {
	sent := time.Now()
	m, err := s.rereadMySQL(ctx)
	if err != nil {
		return "", err
	}
	if kind != reading && m.readOnly() {
		return "", errReadOnly
	}
	set, undo := m.overrides()
	var finish []string
	if len(set) > 0 {
		s.adapt.Store(true)
		finish = []string{commit} // With these settings the connection may be in a transaction.
	}
	// The server has no time limit for a transaction, but has one for a silent client.
	limit := strconv.Itoa(int(transactionLimit(time.Since(sent)) / time.Second))
	for _, name := range []string{"wait_timeout", "innodb_lock_wait_timeout"} {
		if seconds, err := strconv.Atoi(m[name]); err == nil && kind == transaction {
			set = append(set, name+" = "+limit)
			undo = append(undo, name+" = "+strconv.Itoa(seconds))
		}
	}
	if len(set) == 0 {
		return "", nil
	}
	return setSession(undo), s.execAll(ctx, append([]string{setSession(set)}, finish...)...)
}

func setSession(assignments []string) string {
	return "SET SESSION " + strings.Join(assignments, ", SESSION ")
}
