package torture

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/lib/pq" // the driver "postgres"
	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/redis"
	"github.com/distlock/distlock-go/sqldb"
)

// A Client says how one process opens its provider: by a URL, or over a client that belongs
// to the program. One of these four is set.
type Client struct {
	URL     string
	SQL     *SQLClient
	PgxPool *PgxPoolClient
	Redis   *RedisClient

	// Tokenless is set if the process's role may lose the right to allocate tokens.
	Tokenless bool
}

// disableDriverLogs keeps the drivers from logging dead servers and broken connections. Their
// loggers are global, so it runs once, before any driver is used.
var disableDriverLogs = sync.OnceFunc(func() {
	logging.Disable()
	_ = mysql.SetLogger(new(mysql.NopLogger)) // It refuses only nil.
})

// A connection is a provider and the client below it.
type connection struct {
	core.Provider
	client func() error // closes the program's own client; may be nil

	// query is the application's own use of its client, and occupies a connection for about the
	// given time. users is the number of goroutines that call it in a loop.
	query func(context.Context, time.Duration)
	users int

	used atomic.Bool // The provider has granted a hold.
}

// open opens the provider. It retries, because a fault may be in progress.
func (c Client) open(schemes []lockurl.Scheme) (*connection, error) {
	for start := time.Now(); ; time.Sleep(min(20*time.Millisecond+time.Since(start)/2, 2*time.Second)) {
		conn, err := c.connect(schemes)
		if err == nil {
			return conn, nil
		}
		if conn != nil && conn.client != nil {
			_ = conn.client() // It has not been used.
		}
		if errors.Is(err, core.ErrInvalid) || time.Since(start) > 5*time.Minute {
			return nil, err
		}
	}
}

func (c Client) connect(schemes []lockurl.Scheme) (*connection, error) {
	switch {
	case c.SQL != nil:
		return c.SQL.connect()
	case c.PgxPool != nil:
		return c.PgxPool.connect()
	case c.Redis != nil:
		return c.Redis.connect()
	}
	name, _, _ := strings.Cut(c.URL, ":")
	if slices.ContainsFunc(schemes, func(s lockurl.Scheme) bool { return slices.Contains(s.Names, name) }) {
		p, err := lockurl.Open(context.Background(), c.URL, lockurl.Options{}, schemes...)
		return &connection{Provider: p}, err
	}
	p, err := backends.Open(context.Background(), c.URL, nil)
	return &connection{Provider: p}, err
}

// Close closes the provider, and then the program's own client.
func (c *connection) Close() error {
	err := c.Provider.Close()
	if c.client != nil {
		err = errors.Join(err, c.client())
	}
	return err
}

// keepBusy runs the application's own queries until ctx ends. Most are short, and a few outlast a
// lease. Their errors during faults are ignored.
func (c *connection) keepBusy(ctx context.Context, lease time.Duration) {
	var all sync.WaitGroup
	for range c.users {
		all.Go(func() {
			for sleep(ctx, rand.N(10*time.Millisecond)) {
				lasts := rand.N(60 * time.Millisecond)
				if rand.IntN(50) == 0 {
					lasts += lease
				}
				c.query(context.WithoutCancel(ctx), lasts)
			}
		})
	}
	all.Wait()
}

// An SQLClient is a *sql.DB of the program's, for locks in a table.
type SQLClient struct {
	Driver, Source string
	Dialect        sqldb.Dialect
	Pool           int    // the most connections; 0: no limit
	Busy           bool   // The program's own queries want more connections than that.
	ExecByArgs     bool   // Options.Args tells pgx not to prepare statements.
	ChangeSchema   string // an application statement that changes the current schema, once the provider has found its table
	Table          string
	Lease          time.Duration
	FIFO           bool
}

func (c *SQLClient) connect() (*connection, error) {
	db, err := sql.Open(c.Driver, c.Source)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", core.ErrInvalid, err)
	}
	db.SetMaxOpenConns(c.Pool)
	db.SetMaxIdleConns(max(c.Pool, 8))
	opts := &sqldb.Options{Table: c.Table, Lease: c.Lease, FIFO: c.FIFO}
	if c.ExecByArgs {
		opts.Args = []any{pgx.QueryExecModeExec}
	}
	conn := &connection{client: db.Close}
	conn.query = func(ctx context.Context, lasts time.Duration) {
		statement := "SELECT 1"
		if c.ChangeSchema != "" && conn.used.Load() {
			statement = c.ChangeSchema
		}
		if one, err := db.Conn(ctx); err == nil {
			_, _ = one.ExecContext(ctx, statement)
			time.Sleep(lasts)
			_ = one.Close()
		}
	}
	if c.Busy {
		conn.users = c.Pool + 1
	}
	conn.Provider, err = sqldb.New(db, c.Dialect, opts)
	return conn, err
}

// A PgxPoolClient is a pool of the program's, for advisory locks. The program's own
// queries use up its one connection.
type PgxPoolClient struct {
	URL         string
	AllowPooler bool
	NoCreate    bool
	Keys        postgres.KeyScheme

	EndSilentSessions bool
}

func (c *PgxPoolClient) connect() (*connection, error) {
	pool, err := pgxpool.New(context.Background(), c.URL+"&pool_max_conns=1")
	if err != nil {
		return nil, err
	}
	conn := &connection{
		client: func() error { pool.Close(); return nil },
		users:  1,
		query: func(ctx context.Context, lasts time.Duration) {
			_ = pool.AcquireFunc(ctx, func(one *pgxpool.Conn) error {
				time.Sleep(lasts)
				_, err := one.Exec(ctx, "select pg_advisory_unlock_all()") // No hold may be on this session.
				return err
			})
		},
	}
	conn.Provider, err = postgres.NewFromPool(pool, &postgres.Options{
		PingInterval: pingInterval, PingTimeout: pingTimeout, ServerTimeout: serverTimeout, AllowPooler: c.AllowPooler, NoCreate: c.NoCreate, Keys: c.Keys,
		EndSilentSessions: c.EndSilentSessions,
	})
	return conn, err
}

// A RedisClient is the application's client, or one client for each server of a RedLock. All other
// options are go-redis's defaults: it retries, and ignores deadlines.
type RedisClient struct {
	Mode     string // as in a URL
	Addrs    []string
	Protocol int
	Pool     int // 0: the default; otherwise the program's own commands keep it busy
	Options  RedisOptions

	ReplicaAcks int
}

// RedisOptions are the options of a provider that the torture sets.
type RedisOptions struct {
	Lease, Claim, WaitLease, Timeout time.Duration
	Quarantine, RawNames             bool
}

// params returns them for a URL.
func (o RedisOptions) params() string {
	s := fmt.Sprintf("lease=%v&claim=%v&wait_lease=%v&timeout=%v", o.Lease, o.Claim, o.WaitLease, o.Timeout)
	if o.Quarantine {
		s += "&quarantine=true"
	}
	if o.RawNames {
		s += "&raw_names=true"
	}
	return s
}

func (c *RedisClient) connect() (conn *connection, err error) {
	var clients []goredis.UniversalClient
	all := goredis.UniversalOptions{Addrs: c.Addrs, Protocol: c.Protocol, PoolSize: c.Pool}
	switch c.Mode {
	case "sentinel":
		all.MasterName = sentinelMaster
		clients = append(clients, goredis.NewFailoverClient(all.Failover()))
	case "cluster":
		clients = append(clients, goredis.NewClusterClient(all.Cluster()))
	default:
		for _, addr := range c.Addrs {
			one := all.Simple()
			one.Addr = addr
			clients = append(clients, goredis.NewClient(one))
		}
	}
	conn = &connection{
		client: func() (err error) {
			for _, client := range clients {
				err = errors.Join(err, client.Close())
			}
			return err
		},
		users: c.Pool,
		query: func(ctx context.Context, lasts time.Duration) {
			_ = clients[rand.IntN(len(clients))].Watch(ctx, func(*goredis.Tx) error {
				time.Sleep(lasts)
				return nil
			}, "application")
		},
	}
	t := c.Options
	opts := &redis.Options{Lease: t.Lease, Claim: t.Claim, WaitLease: t.WaitLease, Timeout: t.Timeout, Quarantine: t.Quarantine, RawNames: t.RawNames, ReplicaAcks: c.ReplicaAcks}
	if c.Mode == "redlock" {
		conn.Provider, err = redis.NewRedLock(clients, opts)
	} else {
		conn.Provider, err = redis.New(clients[0], opts)
	}
	return conn, err
}
