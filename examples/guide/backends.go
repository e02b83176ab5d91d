package guide

import (
	"context"
	"database/sql"
	"log"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/file"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/redis"
	"github.com/distlock/distlock-go/sqldb"
)

// PayInTransaction locks for the rest of one transaction.
func PayInTransaction(ctx context.Context, pool *pgxpool.Pool, pay func(context.Context, pgx.Tx) error) error {
	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		if err := postgres.AcquireTx(ctx, tx, "invoice:42"); err != nil {
			return err
		}
		return pay(ctx, tx)
	})
}

// FewConnections waits on two connections at most.
func FewConnections(pool *pgxpool.Pool) (*postgres.Provider, error) {
	return postgres.NewFromPool(pool, &postgres.Options{MaxWaiters: 2}) // plan for 9 connections
}

// HolderPID returns the server process that holds a lock.
func HolderPID(ctx context.Context, pool *pgxpool.Pool) (pid int, err error) {
	const query = `SELECT pid FROM pg_locks
		WHERE locktype = 'advisory' AND granted AND objsubid = 1 AND (classid::bigint << 32 | objid::bigint) = $1`
	err = pool.QueryRow(ctx, query, postgres.LockKey("", "invoice:42")).Scan(&pid)
	return pid, err
}

// RedisWithOptions returns a provider with its own namespace and lease.
func RedisWithOptions(client *goredis.Client) (*redis.Provider, error) {
	return redis.New(client, &redis.Options{Namespace: "billing", Lease: time.Minute})
}

// TableWithOptions returns a provider with its own table and lease.
func TableWithOptions(db *sql.DB) (*sqldb.Provider, error) {
	return sqldb.New(db, sqldb.PostgreSQL, &sqldb.Options{Table: "ops.locks", Lease: time.Minute})
}

// LockExactPath excludes a script that calls flock on the same path.
func LockExactPath(ctx context.Context, backUp Work) error {
	return distlock.Do(ctx, distlock.Writer(file.At("/var/lib/billing/backup.lock")), backUp)
}

// CreateRedisUser creates a user that can only use locks.
func CreateRedisUser(ctx context.Context, admin *goredis.Client, password string) error {
	const namespace, cluster = "billing", false
	rules := append([]string{"on", ">" + password}, redis.ACL(namespace, cluster)...)
	return admin.ACLSetUser(ctx, "locker", rules...).Err()
}

// RemoveUnusedFiles deletes the lock files that have been unused for a week.
func RemoveUnusedFiles(ctx context.Context, locks *file.Provider) error {
	removed, err := locks.GC(ctx, 7*24*time.Hour) // the files that nobody has locked for a week
	log.Print("removed lock files: ", removed)
	return err
}

// CreateSequence creates the sequence of tokens.
func CreateSequence(ctx context.Context, admin *pgxpool.Pool) error {
	_, err := admin.Exec(ctx, postgres.TokenSQL("")) // An empty name means public.distlock_token.
	return err
}
