// Invoices shows a job whose work must not be done twice. A job runs at least once: if its host dies
// between the work and the record of the success, the next host runs the same slot again. A fencing token
// does not prevent that, because the second run has a greater token. So the job stores its slot under a
// unique key, in the transaction that does the work.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"time"

	_ "modernc.org/sqlite"

	"github.com/distlock/distlock-go/distlock"
)

const schema = `
CREATE TABLE job_runs (job TEXT, slot BIGINT, PRIMARY KEY (job, slot));
CREATE TABLE invoices (customer TEXT)`

// writeInvoices does the work of one slot, unless an earlier run has committed it. The statements work
// on SQLite and PostgreSQL. On MySQL, write INSERT IGNORE, and use VARCHAR in the key.
func writeInvoices(ctx context.Context, db *sql.DB) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()

	slot := distlock.SlotFromContext(ctx).Unix()
	result, err := tx.ExecContext(ctx, "INSERT INTO job_runs VALUES ('invoices', $1) ON CONFLICT DO NOTHING", slot)
	if err != nil {
		return err
	}
	inserted, err := result.RowsAffected()
	if err != nil {
		return err
	}
	if inserted == 0 {
		return nil // An earlier run has done the work. This success marks the slot as done.
	}
	if _, err := tx.ExecContext(ctx, "INSERT INTO invoices VALUES ('customer 1')"); err != nil {
		return err
	}
	return tx.Commit()
}

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	locks, err := distlock.Open(ctx, cmp.Or(os.Getenv("DISTLOCK_URL"), "mem:"))
	if err != nil {
		return err
	}
	defer locks.Close()
	db, err := sql.Open("sqlite", ":memory:")
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(1) // Each connection would have a database of its own.
	if _, err := db.ExecContext(ctx, schema); err != nil {
		return err
	}

	zone, err := time.LoadLocation(os.Getenv("JOB_ZONE")) // such as Europe/Berlin; by default UTC
	if err != nil {
		return err
	}
	const name = "example-invoices"
	job := distlock.NewJob(locks, name, distlock.Monthly(zone), nil)
	if err := job.Reset(ctx); err != nil { // so that this example can be run again
		return err
	}
	// The first run loses its lock right after its commit, as it would by a crash.
	var slot time.Time
	err = job.Run(ctx, func(ctx context.Context) error {
		slot = distlock.SlotFromContext(ctx)
		if err := writeInvoices(ctx, db); err != nil {
			return err
		}
		if _, err := distlock.Break(context.WithoutCancel(ctx), locks, distlock.KindLock, name); err != nil {
			return err
		}
		<-ctx.Done()
		return nil
	})
	fmt.Println("the first run has lost its lock:", errors.Is(err, distlock.ErrLost))

	err = job.RunSlot(ctx, slot, func(ctx context.Context) error {
		fmt.Println("the slot runs again")
		return writeInvoices(ctx, db)
	})
	if err != nil {
		return err
	}
	var invoices int
	if err := db.QueryRowContext(ctx, "SELECT count(*) FROM invoices").Scan(&invoices); err != nil {
		return err
	}
	fmt.Println("invoices:", invoices)
	return nil
}
