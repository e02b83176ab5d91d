package guide

import (
	"context"
	"log"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/postgres"
)

// ReloadTenants gives a group its new list.
func ReloadTenants(ctx context.Context, group *distlock.PartitionGroup, loadTenants func(context.Context) ([]string, error)) error {
	tenants, err := loadTenants(ctx) // Call this on every member, for example once a minute.
	if err != nil {
		return err
	}
	return group.SetPartitions(tenants)
}

// MigrateTenant is the function of a partition whose work comes to an end.
func MigrateTenant(ctx context.Context, migrate Work) error {
	if err := migrate(ctx); err != nil {
		return err // The partition runs again after a pause.
	}
	<-ctx.Done() // The work is finished, and must not start again here.
	return nil
}

// SpreadJobs runs a daily job for each tenant, evenly on all replicas.
func SpreadJobs(ctx context.Context, locks distlock.Provider, tenants []string, report func(ctx context.Context, tenant string) error) error {
	return distlock.NewPartitionGroup(locks, "reports", tenants).Run(ctx, func(ctx context.Context, tenant string) error {
		// With Drain, a run is finished although its partition is told to move.
		job := distlock.NewJob(locks, "report:"+tenant, distlock.Daily(time.UTC), &distlock.JobOptions{Drain: true})
		return job.Loop(ctx, func(ctx context.Context) error { return report(ctx, tenant) })
	})
}

// LogShardHost logs where a partition runs.
func LogShardHost(ctx context.Context, group *distlock.PartitionGroup) error {
	holder, held, err := group.Holder(ctx, "7")
	if err == nil && held {
		log.Print("shard 7 runs on ", holder.Owner.Host)
	}
	return err
}

// WriteFenced writes for a partition, unless a later member has written for it.
func WriteFenced(ctx context.Context, pool *pgxpool.Pool, shard string, saveOrders func(context.Context, pgx.Tx) error) error {
	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		// The last argument is a name of your choice for the data of this partition.
		if err := postgres.Fence(ctx, tx, distlock.Leading(ctx), "orders/"+shard); err != nil {
			return err
		}
		return saveOrders(ctx, tx)
	})
}
