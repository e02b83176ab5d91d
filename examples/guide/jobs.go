package guide

import (
	"context"
	"errors"
	"log"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distlock/distlock-go/distlock"
)

// SyncPrices runs a job every quarter of an hour, without retries.
func SyncPrices(ctx context.Context, locks distlock.Provider, syncPrices Work) error {
	job := distlock.NewJob(locks, "sync-prices", distlock.Every(15*time.Minute, time.UTC), &distlock.JobOptions{
		NoRetry: true, // The next run comes soon enough.
		MaxTime: 10 * time.Minute,
	})
	return job.Loop(ctx, syncPrices)
}

// SendInvoices is the function of a job that may be repeated.
func SendInvoices(ctx context.Context, pool *pgxpool.Pool, createInvoices func(context.Context, pgx.Tx) error) error {
	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		// The primary key of job_runs is (job, slot).
		inserted, err := tx.Exec(ctx, "INSERT INTO job_runs (job, slot) VALUES ('invoices', $1) ON CONFLICT DO NOTHING",
			distlock.SlotFromContext(ctx))
		if err != nil || inserted.RowsAffected() == 0 { // Without a new row, an earlier run has done the work.
			return err
		}
		return createInvoices(ctx, tx)
	})
}

// WarmCache runs a job now, and then on its schedule.
func WarmCache(ctx context.Context, job *distlock.Job, warmCache Work) error {
	if err := job.Force(ctx, warmCache); err != nil {
		log.Print(err)
	}
	return job.Loop(ctx, warmCache)
}

// OnTick is what another scheduler calls on every replica.
func OnTick(ctx context.Context, job *distlock.Job, writeReport Work) error {
	err := job.Run(ctx, writeReport)
	if errors.Is(err, distlock.ErrDone) {
		return nil // Another replica has written the report.
	}
	return err
}

// PauseIfFailing pauses a job whose last run has failed.
func PauseIfFailing(ctx context.Context, job *distlock.Job) error {
	status, err := job.Status(ctx)
	if err != nil {
		return err
	}
	if status.State == distlock.JobFailed {
		return job.Pause(ctx, time.Now().Add(24*time.Hour)) // No replica starts the job for a day.
	}
	return nil
}

// DailyWithGrace returns a daily job that is overdue after an hour.
func DailyWithGrace(locks distlock.Provider) *distlock.Job {
	// This job is overdue at 01:00 if it has not begun by then.
	return distlock.NewJob(locks, "cleanup", distlock.Daily(time.UTC), &distlock.JobOptions{Grace: time.Hour})
}
