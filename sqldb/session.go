package sqldb

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A session runs the statements of one request, on one connection.
type session struct {
	*database
	conn Querier     // a connection, a transaction, or a stmtCache
	sql  *statements // nil while the table is being located
}

// query calls scan for each row of the result. The rows count only if query returns nil.
func (s session) query(ctx context.Context, scan func(*sql.Rows) error, text string, args ...any) error {
	text, args = s.dialect.prepare(text, args)
	sent := time.Now()
	rows, err := s.conn.QueryContext(ctx, text, slices.Concat(s.args, args)...)
	s.noteProgress(ctx, sent, err)
	// MySQL's "lock wait timeout" usually means a conflict. But a read on Galera locks no row: it has waited for its
	// node to catch up with the cluster.
	if codeOf(err) == "1205" && strings.HasPrefix(text, galeraSelect) {
		return fmt.Errorf("%w: %w", errBehind, err)
	}
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := scan(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}

// row scans the only row of a result, if there is one.
func (s session) row(ctx context.Context, text string, into ...any) error {
	return s.query(ctx, func(rows *sql.Rows) error { return rows.Scan(into...) }, text)
}

// texts returns all rows of a result as text, and the names of its columns. NULL is "".
func (s session) texts(ctx context.Context, text string, args ...any) (all [][]string, columns []string, err error) {
	err = s.query(ctx, func(rows *sql.Rows) (err error) {
		if columns, err = rows.Columns(); err != nil {
			return err
		}
		values := make([]any, len(columns))
		for i := range values {
			values[i] = new(sql.NullString)
		}
		err = rows.Scan(values...)
		row := make([]string, len(values))
		for i, value := range values {
			row[i] = value.(*sql.NullString).String
		}
		all = append(all, row)
		return err
	}, text, args...)
	return all, columns, err
}

// exec returns how many rows a statement has changed.
func (s session) exec(ctx context.Context, text string, args ...any) (int, error) {
	text, args = s.dialect.prepare(text, args)
	sent := time.Now()
	result, err := s.conn.ExecContext(ctx, text, slices.Concat(s.args, args)...)
	s.noteProgress(ctx, sent, err)
	if err != nil {
		return 0, err
	}
	n, err := result.RowsAffected()
	return int(n), err
}

// execAll runs statements that have no arguments, until one fails.
func (s session) execAll(ctx context.Context, texts ...string) error {
	for _, text := range texts {
		err := whileBusy(ctx, s.database, func() error {
			sent := time.Now()
			_, err := s.conn.ExecContext(ctx, text, s.args...)
			s.noteProgress(ctx, sent, err)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
