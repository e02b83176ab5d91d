// Table keeps its locks in the program's own database, through its existing *sql.DB. That
// needs no second server and no dedicated session, and works behind a pooler. The example
// uses an SQLite file, so it runs anywhere. For another database, change only the driver and
// the [sqldb.Dialect].
//
//	go run ./examples/table
package main

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"path/filepath"

	_ "modernc.org/sqlite"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/sqldb"
)

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "distlock-example-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	db, err := sql.Open("sqlite", "file:"+filepath.ToSlash(dir)+"/app.db?_pragma=busy_timeout(10000)")
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(2) // One for the program, and one to renew its locks.
	if _, err := db.ExecContext(ctx, "CREATE TABLE account (balance INTEGER, token INTEGER); INSERT INTO account VALUES (0, 0)"); err != nil {
		return err
	}
	locks, err := sqldb.New(db, sqldb.SQLite, nil)
	if err != nil {
		return err
	}
	defer locks.Close()

	var first distlock.Handle
	lock := locks.NewLock("account")
	for i := range 2 {
		err := distlock.Do(ctx, lock, func(ctx context.Context) error {
			h := distlock.HandleOf(ctx, lock)
			if i == 0 {
				first = h
			}
			return deposit(ctx, db, h)
		})
		if err != nil {
			return err
		}
	}
	return deposit(ctx, db, first) // Too late: there has been another holder since.
}

// deposit writes unless a later holder has written before.
func deposit(ctx context.Context, db *sql.DB, h distlock.Handle) error {
	result, err := db.ExecContext(ctx, "UPDATE account SET balance = balance + 10, token = ? WHERE token <= ?", int64(h.Token()), int64(h.Token()))
	if err != nil {
		return err
	}
	n, err := result.RowsAffected()
	fmt.Printf("a deposit changes %d row\n", n)
	return err
}
