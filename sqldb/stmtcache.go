package sqldb

import (
	"context"
	"database/sql"
	"errors"
	"sync"
)

// A stmtCache prepares each statement once. SQLite needs longer to parse a statement than to find
// the row. Other databases do not use the cache, because a pooler might lose a prepared statement.
type stmtCache struct {
	db     *sql.DB
	byText sync.Map // of *sql.Stmt
}

// QueryContext implements Querier.
func (c *stmtCache) QueryContext(ctx context.Context, text string, args ...any) (*sql.Rows, error) {
	stmt, err := c.prepare(ctx, text)
	if err != nil {
		return nil, err
	}
	return stmt.QueryContext(ctx, args...)
}

// ExecContext implements Querier.
func (c *stmtCache) ExecContext(ctx context.Context, text string, args ...any) (sql.Result, error) {
	stmt, err := c.prepare(ctx, text)
	if err != nil {
		return nil, err
	}
	return stmt.ExecContext(ctx, args...)
}

// prepare returns the cached statement for text, and prepares it at its first use.
func (c *stmtCache) prepare(ctx context.Context, text string) (*sql.Stmt, error) {
	if stmt, ok := c.byText.Load(text); ok {
		return stmt.(*sql.Stmt), nil
	}
	stmt, err := c.db.PrepareContext(ctx, text)
	if err != nil {
		return nil, err
	}
	first, otherWasFaster := c.byText.LoadOrStore(text, stmt)
	if otherWasFaster {
		stmt.Close()
	}
	return first.(*sql.Stmt), nil
}

// Close frees the statements.
func (c *stmtCache) Close() (err error) {
	for text, stmt := range c.byText.Range {
		c.byText.Delete(text)
		err = errors.Join(err, stmt.(*sql.Stmt).Close())
	}
	return err
}
