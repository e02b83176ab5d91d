package sqldb

import (
	"strings"
	"testing"
)

// A sqliteCodeError has a result code, as the errors of SQLite's drivers have.
type sqliteCodeError int

func (sqliteCodeError) Error() string { return "refused" }
func (c sqliteCodeError) Code() int   { return int(c) }

// A process that may not create the table, such as one that only lists locks, gets advice that it can follow.
func TestAdviceFitsAReader(t *testing.T) {
	const sqliteReadOnly = sqliteCodeError(8) // SQLITE_READONLY
	reader := &database{table: table{dialect: SQLite, create: false, named: SQLite.statements("locks", "")}}
	for cause, advice := range map[error]string{
		errNoTable:     "this process creates no table; take a lock in one that does",
		sqliteReadOnly: "-wal and -shm", // Even a reader must be able to write to these files.
	} {
		if err := reader.explain(cause); !strings.Contains(err.Error(), advice) {
			t.Errorf("%q lacks %q", err, advice)
		}
	}
}
