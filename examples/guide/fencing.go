package guide

import (
	"context"
	"database/sql"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/sqldb"
)

// FenceOnMySQL fences a transaction of database/sql, under the lock.
func FenceOnMySQL(ctx context.Context, db *sql.DB, lock distlock.Lock, update func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // It does nothing after a commit.
	if err := sqldb.Fence(ctx, tx, sqldb.MySQL, distlock.HandleOf(ctx, lock), "accounts"); err != nil {
		return err
	}
	if err := update(tx); err != nil {
		return err
	}
	return tx.Commit()
}

// SaveDocument fences one row by a column of its own.
func SaveDocument(ctx context.Context, pool *pgxpool.Pool, h distlock.Handle, id int, body string) error {
	updated, err := pool.Exec(ctx, "UPDATE documents SET body = $1, token = $2 WHERE id = $3 AND token <= $2", body, h.Token(), id)
	if err == nil && updated.RowsAffected() == 0 {
		return distlock.ErrLost // A later holder has written this document.
	}
	return err
}

// PruneFences deletes the fences that have been unused for a week.
func PruneFences(ctx context.Context, pool *pgxpool.Pool) error {
	_, err := postgres.PruneFences(ctx, pool, 7*24*time.Hour) // or sqldb.PruneFences
	return err
}

// FenceInJob begins a transaction of a job's function.
func FenceInJob(ctx context.Context, tx pgx.Tx, job *distlock.Job) error {
	// ctx is the context that the job has passed to your function.
	return postgres.Fence(ctx, tx, distlock.HandleOf(ctx, job.Lock()), "reports")
}
