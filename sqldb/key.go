package sqldb

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
)

// Only the unique key on the names keeps two processes from both inserting the first record of a lock. So a store
// checks that key before its first swap. The table may be replaced later, as by a restore. On PostgreSQL and SQLite each
// insert therefore names the key, and fails without it. Where an insert cannot do that, the check is repeated.

var errNoKey = errors.New("the table has no unique key")

// A keyCheck is a check that has found the key.
type keyCheck struct {
	at       time.Time
	inInsert bool // an insert can name the key
}

// keyCheckLife is how long inserts that cannot name the key rely on a check.
const keyCheckLife = time.Minute

// A keyGuard remembers the last check of the key of one table.
type keyGuard struct {
	last atomic.Pointer[keyCheck] // nil until the table is known to have its key
}

// forget makes the next swap check the key again.
func (g *keyGuard) forget() { g.last.Store(nil) }

// requireKey returns an error unless the table has its key. A renewal grants nothing, and must not wait for a check.
func (e *executor) requireKey(ctx context.Context, inserts bool) error {
	if !e.key.checkIsDue(inserts) || record.IsRenewal(ctx) {
		return nil
	}
	return e.checkKey(ctx)
}

// checkIsDue reports whether the key must be checked before a write.
func (g *keyGuard) checkIsDue(inserts bool) bool {
	last := g.last.Load()
	if last == nil {
		return true
	}
	reliesOnCheck := inserts && !last.inInsert
	return reliesOnCheck && time.Since(last.at) > keyCheckLife
}

// checkKey returns an error unless the table keeps names unique, and remembers a success. If the schema does not show
// a unique key of just the names, checkKey tries to insert one name twice.
func (e *executor) checkKey(ctx context.Context) error {
	declared, err := e.findDeclaredKey(ctx)
	if err != nil {
		return err
	}
	if !declared {
		conflicted, err := e.do(ctx, transaction, func(c session) error { return c.tryDuplicate(ctx) })
		if conflicted {
			return errConflict
		}
		if err != nil {
			return err
		}
	}
	insertCanNameKey := declared && e.dialect != MySQL // MySQL has no ON CONFLICT (name).
	e.key.last.Store(&keyCheck{at: time.Now(), inInsert: insertCanNameKey})
	return nil
}

// findDeclaredKey reports whether the schema shows a unique key of just the names. It fails if the schema shows
// that names are unique only together with a time.
func (e *executor) findDeclaredKey(ctx context.Context) (declared bool, err error) {
	err = e.read(ctx, func(c session) (err error) {
		declared, err = c.declares(ctx, c.sql.key())
		if err == nil && !declared {
			err = c.checkKeysLackTime(ctx)
		}
		if isServerError(err) && classify(e.dialect, err) != noTable {
			return nil // The server does not show its schema, so the caller must find out by a trial.
		}
		return err
	})
	return declared, err
}

// declares reports whether a table has a unique key of exactly that column.
func (s session) declares(ctx context.Context, key driver.UniqueKey) (bool, error) {
	if s.dialect != MySQL {
		err := s.query(ctx, func(*sql.Rows) error { return nil }, key.ProbeSQL())
		if classify(s.dialect, err) == noKey {
			return false, nil
		}
		return err == nil, err
	}
	keys, err := s.keysWith(ctx, key)
	return slices.ContainsFunc(keys, func(columns []string) bool { return len(columns) == 1 }), err
}

// keysWith returns the columns of each unique key of the table that includes the column. It also learns the
// index hint for the table of locks.
func (s session) keysWith(ctx context.Context, key driver.UniqueKey) ([][]string, error) {
	query, args := s.dialect.indexesSQL(key.Table)
	rows, err := s.textsByName(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	hint := ""
	byIndex := make(map[string][]string)
	for _, row := range rows {
		if row["Non_unique"] == "0" {
			byIndex[row["Key_name"]] = append(byIndex[row["Key_name"]], row["Column_name"])
		}
		if row["Key_name"] == "PRIMARY" && row["Seq_in_index"] == "1" && strings.EqualFold(row["Column_name"], key.Column) {
			hint = forcePrimary
		}
	}
	if s.dialect == MySQL && key.Table == s.sql.table { // That saves the first renewal of several holds a round trip.
		s.sql.indexHint.Store(&hint)
	}
	maps.DeleteFunc(byIndex, func(_ string, columns []string) bool { return !slices.Contains(columns, key.Column) })
	return slices.Collect(maps.Values(byIndex)), nil
}

// checkKeysLackTime returns errNoKey if every unique key that includes the name column also includes a date or
// time column, as in a table that is partitioned by time. Such a key admits one name twice. tryDuplicate cannot
// find that out, because its two rows get the same time.
func (s session) checkKeysLackTime(ctx context.Context) error {
	keys, err := s.keysWith(ctx, s.sql.key())
	if err != nil || len(keys) == 0 {
		return err
	}
	query, args := s.dialect.columnsSQL(s.sql.table)
	rows, err := s.textsByName(ctx, query, args...)
	for _, row := range rows {
		columnType := strings.ToLower(strings.Trim(row["Type"], `"`)) // PostgreSQL may quote all identifiers.
		if strings.HasPrefix(columnType, "date") || strings.HasPrefix(columnType, "time") {
			// A key with this column does not keep names unique.
			keys = slices.DeleteFunc(keys, func(columns []string) bool { return slices.Contains(columns, row["Field"]) })
		}
	}
	if err == nil && len(keys) == 0 {
		return errNoKey
	}
	return err
}

// mayHaveOtherFenceKey reports whether Fence may work without a key of exactly its column. MySQL takes a key
// with further columns too, and shows none for a view.
func (s session) mayHaveOtherFenceKey(ctx context.Context) bool {
	if s.dialect != MySQL {
		return false
	}
	keys, err := s.keysWith(ctx, driver.FenceKey())
	if err != nil || len(keys) > 0 {
		return true
	}
	var views int
	err = s.row(ctx, mysqlFenceViews, &views)
	return err != nil || views > 0
}

// textsByName is [session.texts] for a result whose columns differ among the versions of a server.
func (s session) textsByName(ctx context.Context, text string, args ...any) ([]map[string]string, error) {
	rows, columns, err := s.texts(ctx, text, args...)
	named := make([]map[string]string, len(rows))
	for i, row := range rows {
		named[i] = make(map[string]string)
		for j, column := range columns {
			named[i][column] = row[j]
		}
	}
	return named, err
}

// tryDuplicate returns errNoKey if one name can be inserted twice. So it accepts whatever else keeps names
// unique, such as a key that includes a tenant, or the table behind a view. The transaction is never committed:
// after an error, a lost reply or the death of the process, the connection ends, and the server rolls back.
func (s session) tryDuplicate(ctx context.Context) error {
	if _, err := s.begin(ctx); err != nil {
		return err
	}
	name := []byte(".trial " + rand.Text()) // No lock has this name: their keys begin with a letter.
	inserted := 0
	for version := range int64(2) {
		n, err := s.exec(ctx, s.sql.insert, version+1, []byte{}, name)
		if err != nil {
			return err
		}
		inserted += n
	}
	err := s.execAll(ctx, rollback)
	switch inserted {
	case 0: // On MySQL, each write has a condition that blocks it on a read-only server.
		return errReadOnly
	case 1:
		return err
	}
	return errNoKey
}

// insertSQL returns the insert that names the key, if the table allows that.
func (s session) insertSQL() string {
	if last := s.key.last.Load(); last != nil && !last.inInsert {
		return s.sql.insert
	}
	return s.sql.insertByKey
}

func (d Dialect) missingKey(key driver.UniqueKey) error { return key.Missing(d.repairSQL(key)) }
