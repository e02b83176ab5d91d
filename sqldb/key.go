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

// A keyGuard checks the key of one table, and remembers the result.
type keyGuard struct {
	last atomic.Pointer[keyCheck] // nil until the table is known to have its key
}

// forget makes the next swap check the key again.
func (g *keyGuard) forget() { g.last.Store(nil) }

// require returns an error unless the table has its key. A renewal grants nothing, and must not wait for a check.
func (g *keyGuard) require(ctx context.Context, e *executor, inserts bool) error {
	if !g.checkIsDue(inserts) || record.IsRenewal(ctx) {
		return nil
	}
	return g.check(ctx, e)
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

// check returns an error unless the table keeps names unique, and remembers a success. If the schema does not show
// a unique key of just the names, check tries to insert one name twice.
func (g *keyGuard) check(ctx context.Context, e *executor) error {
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
	g.last.Store(&keyCheck{at: time.Now(), inInsert: insertCanNameKey})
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

// keysWith returns the columns of each unique key of the table that includes the column.
func (s session) keysWith(ctx context.Context, key driver.UniqueKey) ([][]string, error) {
	byIndex := make(map[string][]string)
	query, args := s.dialect.indexesSQL(key.Table)
	err := s.query(ctx, func(rows *sql.Rows) error {
		row, err := scanByName(rows)
		if row["Non_unique"] == "0" {
			byIndex[row["Key_name"]] = append(byIndex[row["Key_name"]], row["Column_name"])
		}
		// The same rows show which index hint MySQL needs. Caching that now saves a later query.
		s.learnIndexHint(key, row)
		return err
	}, query, args...)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(byIndex, func(_ string, columns []string) bool { return !slices.Contains(columns, key.Column) })
	return slices.Collect(maps.Values(byIndex)), nil
}

// learnIndexHint caches the FORCE INDEX clause if a row of MySQL's SHOW INDEX says that the primary key of the
// table of locks begins with the name. That saves the first renewal of several holds a round trip.
func (s session) learnIndexHint(key driver.UniqueKey, row map[string]string) {
	isTableOfLocks := s.sql != nil && key.Table == s.sql.table
	leadsPrimary := row["Key_name"] == "PRIMARY" && row["Seq_in_index"] == "1" && row["Column_name"] == key.Column
	if s.dialect == MySQL && isTableOfLocks && leadsPrimary {
		s.sql.indexHint.Store(new(forcePrimary))
	}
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
	err = s.query(ctx, func(rows *sql.Rows) error {
		row, err := scanByName(rows)
		columnType := strings.ToLower(strings.Trim(row["Type"], `"`)) // PostgreSQL may quote all identifiers.
		if strings.HasPrefix(columnType, "date") || strings.HasPrefix(columnType, "time") {
			// A key with this column does not keep names unique.
			keys = slices.DeleteFunc(keys, func(columns []string) bool { return slices.Contains(columns, row["Field"]) })
		}
		return err
	}, query, args...)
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

// scanByName returns the current row as text by column name, for a result whose columns differ among the versions
// of a server.
func scanByName(rows *sql.Rows) (map[string]string, error) {
	names, err := rows.Columns()
	if err != nil {
		return nil, err
	}
	texts, err := scanTexts(rows)
	row := make(map[string]string, len(names))
	for i, text := range texts {
		row[names[i]] = text
	}
	return row, err
}

// scanTexts returns the current row as text. NULL is "".
func scanTexts(rows *sql.Rows) ([]string, error) {
	names, err := rows.Columns()
	if err != nil {
		return nil, err
	}
	values := make([]any, len(names))
	for i := range values {
		values[i] = new(sql.NullString)
	}
	err = rows.Scan(values...)
	texts := make([]string, len(values))
	for i, value := range values {
		texts[i] = value.(*sql.NullString).String
	}
	return texts, err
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
