package sqldb

import (
	"strings"
	"testing"
)

type sqliteCodeError int

func (sqliteCodeError) Error() string { return "refused" }
func (c sqliteCodeError) Code() int   { return int(c) }

func TestAdviceFitsAReader(t *testing.T) {
	reader := &database{table: table{dialect: SQLite, named: SQLite.statements("locks", "")}}
	for cause, want := range map[error]string{errNoTable: "take a lock in one that does", sqliteCodeError(8): "-wal and -shm"} {
		if err := reader.explain(cause); !strings.Contains(err.Error(), want) {
			t.Errorf("%q lacks %q", err, want)
		}
	}
}
