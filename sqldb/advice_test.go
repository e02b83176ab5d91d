package sqldb

import (
	"strings"
	"testing"
)

// A sqliteCodeError has a result code, as the errors of SQLite's drivers have.
type sqliteCodeError int

func (sqliteCodeError) Error() string { return "refused" }
func (c sqliteCodeError) Code() int   { return int(c) }

// A process that may not create the table, such as one that only lists locks, finds none. The error gives advice that it can follow.
func TestAdviceFitsAReader(t *testing.T) {
	const advice = "this process creates no table; take a lock in one that does"
	reader := &database{dialect: SQLite, create: false, named: SQLite.statements("locks", "")}
	if err := reader.explain(errNoTable); !strings.Contains(err.Error(), advice) {
		t.Errorf("%q lacks %q", err, advice)
	}
}

// SQLite needs write access even for a process that only reads. When SQLite reports a read-only file, the error says so.
func TestAReaderOfSQLiteIsToldThatItMustWrite(t *testing.T) {
	const (
		sqliteReadOnly = sqliteCodeError(8) // SQLITE_READONLY
		advice         = "see that the directory exists, and that this user may write to it, to the file, " +
			"and to the files beside it that end in -wal and -shm; a process that only reads needs the same"
	)
	reader := &database{dialect: SQLite, create: false, named: SQLite.statements("locks", "")}
	if err := reader.explain(sqliteReadOnly); !strings.Contains(err.Error(), advice) {
		t.Errorf("%q lacks %q", err, advice)
	}
}
