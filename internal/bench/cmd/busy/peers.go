//go:build linux

package main

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"cirello.io/pglock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	redsyncgoredis "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	_ "github.com/jackc/pgx/v5/stdlib" // for pglock
	goredis "github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/distlock/distlock-go/internal/backends"
)

// lease is distlock's default on the backends that have a peer.
const lease = 15 * time.Second

// A peer is another library. Its function hold takes a lock, and reports the loss to the holder.
type peer struct {
	name string
	hold func(context.Context, *holder) error
}

// peers returns the peer of each backend. A hand-written advisory lock is none, because it never notices a loss.
func peers() map[string]peer {
	return map[string]peer{
		"redis":   {"redsync", holdRedsync},
		"redlock": {"redsync", holdRedsync},
		"table":   {"pglock", holdPglock},
		"etcd":    {"concurrency.Mutex", holdMutex},
	}
}

var errExpired = errors.New("the lease expired")

// keepRenewing calls renew after each third of the lease. Like distlock, it counts a lease from before its request.
func (h *holder) keepRenewing(renew func() error) {
	expiry := time.AfterFunc(lease, func() { h.lose(errExpired) })
	ticks := time.Tick(lease / 3)
	go func() {
		for range ticks {
			sent := time.Now()
			if renew() == nil {
				expiry.Reset(lease - time.Since(sent))
			}
		}
	}()
}

func holdRedsync(ctx context.Context, h *holder) error {
	var pools []redsyncredis.Pool
	for _, addr := range h.At.Addrs {
		pools = append(pools, redsyncgoredis.NewPool(goredis.NewClient(&goredis.Options{Addr: addr})))
	}
	mutex := redsync.New(pools...).NewMutex(h.Name, redsync.WithExpiry(lease))
	if err := mutex.LockContext(ctx); err != nil {
		return err
	}
	h.keepRenewing(func() error {
		if extended, _ := mutex.ExtendContext(ctx); !extended {
			return errExpired
		}
		return nil
	})
	return nil
}

func holdPglock(ctx context.Context, h *holder) error {
	db, err := sql.Open("pgx", backends.PostgresURL(h.At.Access))
	if err != nil {
		return err
	}
	locks, err := pglock.UnsafeNew(db, pglock.WithLeaseDuration(lease), pglock.WithHeartbeatFrequency(0), pglock.WithCustomTable("t"+h.Name))
	if err != nil {
		return err
	}
	if err := locks.TryCreateTable(); err != nil {
		return err
	}
	lock, err := locks.AcquireContext(ctx, h.Name)
	if err != nil {
		return err
	}
	h.keepRenewing(func() error { return locks.SendHeartbeat(ctx, lock) })
	return nil
}

// holdMutex relies on the session, which counts a lease from the reply, and so may outlast the server's lease.
func holdMutex(ctx context.Context, h *holder) error {
	client, err := clientv3.New(clientv3.Config{Endpoints: h.At.Addrs, Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	session, err := concurrency.NewSession(client, concurrency.WithTTL(int(lease.Seconds())))
	if err != nil {
		return err
	}
	go func() {
		<-session.Done()
		h.lose(errExpired)
	}()
	return concurrency.NewMutex(session, h.Name).Lock(ctx)
}
