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
	db *sql.DB

	mu     sync.Mutex
	byText map[string]*sql.Stmt
}

// QueryContext implements querier.
func (c *stmtCache) QueryContext(ctx context.Context, text string, args ...any) (*sql.Rows, error) {
	stmt, err := c.prepare(ctx, text)
	if err != nil {
		return nil, err
	}
	return stmt.QueryContext(ctx, args...)
}

// ExecContext implements querier.
func (c *stmtCache) ExecContext(ctx context.Context, text string, args ...any) (sql.Result, error) {
	stmt, err := c.prepare(ctx, text)
	if err != nil {
		return nil, err
	}
	return stmt.ExecContext(ctx, args...)
}

// prepare returns the cached statement for text, and prepares it at its first use.
func (c *stmtCache) prepare(ctx context.Context, text string) (*sql.Stmt, error) {
	c.mu.Lock()
	stmt := c.byText[text]
	c.mu.Unlock()
	if stmt != nil {
		return stmt, nil
	}
	stmt, err := c.db.PrepareContext(ctx, text)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if other := c.byText[text]; other != nil { // Another request was faster.
		stmt.Close()
		return other, nil
	}
	c.byText[text] = stmt
	return stmt, nil
}

// Close frees the statements.
func (c *stmtCache) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var errs []error
	for _, stmt := range c.byText {
		errs = append(errs, stmt.Close())
	}
	clear(c.byText)
	return errors.Join(errs...)
}
