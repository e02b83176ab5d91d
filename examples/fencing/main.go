// Fencing shows how to stop the late write of a holder that was paused for too long. In a SQL
// database that takes one call, Fence. Any other resource compares tokens itself, as the HTTP
// store here does. The lock may be on any backend.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	_ "modernc.org/sqlite"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/sqldb"
)

// A sqlStore is a document in a table, which needs no column for tokens.
type sqlStore struct{ db *sql.DB }

func (s sqlStore) write(ctx context.Context, h distlock.Handle, value string) error {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	// With pgx, this is postgres.Fence(ctx, tx, h, "document"). GORM, sqlx and sqlc use FenceOn.
	if err := sqldb.Fence(ctx, tx, sqldb.SQLite, h, "document"); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, "UPDATE document SET value = ?", value); err != nil {
		return err
	}
	return tx.Commit()
}

func (s sqlStore) read(ctx context.Context) (value string, err error) {
	err = s.db.QueryRowContext(ctx, "SELECT value FROM document").Scan(&value)
	return value, err
}

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	url := cmp.Or(os.Getenv("DISTLOCK_URL"), "mem:")
	p, err := distlock.Open(ctx, url)
	if err != nil {
		return err
	}
	defer p.Close()

	dir, err := os.MkdirTemp("", "distlock-example-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	db, err := sql.Open("sqlite", filepath.Join(dir, "app.db"))
	if err != nil {
		return err
	}
	defer db.Close()
	migration := sqldb.FenceSQL(sqldb.SQLite) + "; CREATE TABLE document (value TEXT); INSERT INTO document VALUES ('')"
	if _, err := db.ExecContext(ctx, migration); err != nil {
		return err
	}
	if err := tooLate(ctx, p, "SQL table", sqlStore{db}); err != nil {
		return err
	}

	http := newHTTPStore()
	defer http.server.Close()
	return tooLate(ctx, p, "HTTP store", http)
}

// A store is a resource that the lock guards. A former holder's write fails with ErrLost.
type store interface {
	write(ctx context.Context, h distlock.Handle, value string) error
	read(ctx context.Context) (string, error)
}

// tooLate makes a holder write after its successor.
func tooLate(ctx context.Context, p distlock.Provider, what string, s store) error {
	lock := p.NewLock("example fencing: " + what)
	paused, err := lock.Acquire(ctx)
	if err != nil {
		return err
	}
	// The holder is paused here for so long that it loses the lock.
	if _, err := distlock.Break(ctx, p, distlock.KindLock, lock.Name()); err != nil {
		return err
	}
	next, err := lock.Acquire(ctx)
	if err != nil {
		return err
	}
	if err := s.write(ctx, next, "by the next holder"); err != nil {
		return err
	}
	// Now it resumes and writes, without checking its handle.
	late := s.write(ctx, paused, "by the past")
	value, err := s.read(ctx)
	if err != nil {
		return err
	}
	fmt.Printf("%s: the late write is refused: %t; it keeps what was written %s\n", what, errors.Is(late, distlock.ErrLost), value)
	<-paused.Done()
	fmt.Println("and the handle tells of the loss:", errors.Is(paused.Err(), distlock.ErrLost))
	return next.Release(ctx)
}
