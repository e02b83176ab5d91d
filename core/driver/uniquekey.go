package driver

import (
	"fmt"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// PostgresNoKey is the SQLSTATE of an ON CONFLICT whose column has no unique key.
const PostgresNoKey = "42P10"

// A UniqueKey is a key that an SQL table of distlock must have. pg_restore adds keys last, so a table lacks its key
// during a restore, and for good if that step has failed. The fields are SQL identifiers.
type UniqueKey struct {
	Table  string // quoted, if the name needs that
	Column string // whose values must be unique
	Order  string // the column that is greatest in the newest of several duplicates
}

// ProbeSQL returns a statement that changes nothing, and that PostgreSQL and SQLite refuse if the key is missing.
func (k UniqueKey) ProbeSQL() string {
	return fmt.Sprintf(`EXPLAIN INSERT INTO %[1]s (%[2]s) VALUES (NULL) ON CONFLICT (%[2]s) DO NOTHING`, k.Table, k.Column)
}

// PostgresRepairSQL returns the statements that delete all duplicates but the newest, and add the key.
func (k UniqueKey) PostgresRepairSQL() string {
	return fmt.Sprintf(`DELETE FROM %[1]s a USING %[1]s b WHERE a.%[2]s = b.%[2]s AND (a.%[3]s, a.ctid) < (b.%[3]s, b.ctid);
ALTER TABLE %[1]s ADD UNIQUE (%[2]s);`, k.Table, k.Column, k.Order)
}

// Missing returns the error for a table without the key. Its fix ends with the statements repair.
func (k UniqueKey) Missing(repair string) error {
	return errclass.New(core.Misconfigured, fmt.Errorf("the table %s has no unique key on the column %s", k.Table, k.Column),
		"if a restore is in progress, wait for its end; otherwise stop the programs that use the table, and let its owner run:\n%s", repair)
}

// MissingOnPostgres is Missing with [UniqueKey.PostgresRepairSQL].
func (k UniqueKey) MissingOnPostgres() error { return k.Missing(k.PostgresRepairSQL()) }
