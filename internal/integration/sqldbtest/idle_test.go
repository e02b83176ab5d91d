package sqldbtest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/sqldb"
)

// After a balancer has silently dropped the idle connections, an acquire gets a new connection before any request
// can time out, also if the *sql.DB is at its limit. Connections that are only slow stay open.
//
// The servers are real and the time is virtual. It stands still while a goroutine waits for a server, so only
// the faults of a [flow] take time.
func TestIdleConnectionsWereDropped(t *testing.T) {
	t.Parallel()
	const idle = 4
	for _, name := range []string{"postgres", "mariadb"} {
		for _, c := range []struct {
			limit   int
			dropped bool
		}{{0, true}, {idle, true}, {0, false}} {
			t.Run(fmt.Sprintf("%s/limit=%d,dropped=%v", name, c.limit, c.dropped), func(t *testing.T) {
				source := sourceOf(t, name)
				synctest.Test(t, func(t *testing.T) {
					var b balancer
					defer b.close()
					db, dialect := b.open(t, source)
					db.SetMaxIdleConns(4 * idle)
					db.SetMaxOpenConns(c.limit)
					p, err := sqldb.New(db, dialect, &sqldb.Options{Lease: time.Hour, CloseDB: true})
					require.NoError(t, err)
					defer p.Close()
					l := p.NewLock(rand.Text())
					require.NoError(t, core.Do(t.Context(), l, func(context.Context) error { return nil }))
					conns := driverConns(t, db, idle)

					time.Sleep(6500 * time.Millisecond) // The store trusts a connection for 6 s.
					if c.dropped {
						b.each((*flow).drop)
					} else {
						b.each(func(f *flow) { f.slow.Store(true) })
					}
					// The store tries other connections after 200 ms, and makes room for one after 400 ms.
					ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
					defer cancel()
					h, err := l.Acquire(ctx)
					require.NoError(t, err)
					require.NoError(t, h.Release(t.Context()))
					if !c.dropped {
						b.each(func(f *flow) { f.slow.Store(false) })
						time.Sleep(slowRead) // The pings get their replies.
						synctest.Wait()
						require.Zero(t, db.Stats().InUse)
						require.Subset(t, driverConns(t, db, db.Stats().Idle), conns)
					}
				})
			})
		}
	}
}

// The hold is renewed every 5 s. When an outage ends, the attempts that began in it still hang.
func TestHoldOnASmallPoolOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	scenarios := map[string]func(context.Context, *sqldb.Provider, *balancer){
		"just before a renewal": func(_ context.Context, _ *sqldb.Provider, b *balancer) {
			time.Sleep(4600 * time.Millisecond)
			b.outage(8 * time.Second)
		},
		"several in a row": func(_ context.Context, _ *sqldb.Provider, b *balancer) {
			for range 4 {
				time.Sleep(4100 * time.Millisecond)
				b.outage(5 * time.Second)
			}
		},
		"beside three acquires": func(ctx context.Context, p *sqldb.Provider, b *balancer) {
			time.Sleep(5500 * time.Millisecond)
			for i := range 3 {
				time.AfterFunc(time.Duration(i+1)*300*time.Millisecond, func() { _, _ = p.NewLock(rand.Text()).Acquire(ctx) })
			}
			b.outage(7 * time.Second)
		},
	}
	for _, name := range []string{"postgres", "mariadb"} {
		for _, limit := range []int{0, 3, 4} {
			for scenario, disturb := range scenarios {
				t.Run(fmt.Sprintf("%s/limit=%d/%s", name, limit, scenario), func(t *testing.T) {
					source := sourceOf(t, name)
					synctest.Test(t, func(t *testing.T) {
						var b balancer
						defer b.close()
						db, dialect := b.open(t, source)
						db.SetMaxOpenConns(limit)
						p, err := sqldb.New(db, dialect, &sqldb.Options{CloseDB: true})
						require.NoError(t, err)
						defer p.Close()
						h, err := p.NewLock(rand.Text()).Acquire(t.Context())
						require.NoError(t, err)

						disturb(t.Context(), p, &b)
						time.Sleep(15 * time.Second)
						require.NoError(t, h.Err())
					})
				})
			}
		}
	}
}

// driverConns makes n connections idle, and returns their identities.
func driverConns(t *testing.T, db *sql.DB, n int) (ids []string) {
	t.Helper()
	for range n {
		conn, err := db.Conn(t.Context())
		require.NoError(t, err)
		defer conn.Close()
		_ = conn.Raw(func(c any) error { ids = append(ids, fmt.Sprintf("%p", c)); return nil })
	}
	return ids
}

// A balancer makes the connections of a *sql.DB. It is not a faultproxy, because a read from a silent socket
// would stop virtual time.
type balancer struct {
	mu    sync.Mutex
	flows []*flow
	down  atomic.Bool // new connections are dropped too
}

// outage drops all connections, and those that are opened in the next d. None of them recovers, as in a failover.
func (b *balancer) outage(d time.Duration) {
	b.down.Store(true)
	b.each((*flow).drop)
	time.Sleep(d)
	b.down.Store(false)
}

// open is [Open] through the balancer.
func (b *balancer) open(t *testing.T, source string) (*sql.DB, sqldb.Dialect) {
	t.Helper()
	kind, dsn, _ := strings.Cut(source, " ")
	if kind == "postgres" {
		cfg, err := pgx.ParseConfig(dsn)
		require.NoError(t, err)
		cfg.DialFunc = b.dial
		return stdlib.OpenDB(*cfg), sqldb.PostgreSQL
	}
	cfg, err := mysql.ParseDSN(dsn)
	require.NoError(t, err)
	cfg.DialFunc = b.dial
	connector, err := mysql.NewConnector(cfg)
	require.NoError(t, err)
	return sql.OpenDB(connector), sqldb.MySQL
}

// dial ignores the context, whose virtual deadline the socket would take for a real one.
func (b *balancer) dial(_ context.Context, network, addr string) (net.Conn, error) {
	conn, err := net.Dial(network, addr)
	if err != nil {
		return nil, err
	}
	f := &flow{Conn: conn}
	f.route.Store(&conn)
	if b.down.Load() {
		f.drop()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.flows = append(b.flows, f)
	return f, nil
}

// each calls do for the connections that were made until now.
func (b *balancer) each(do func(*flow)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, f := range b.flows {
		do(f)
	}
}

func (b *balancer) close() { b.each(func(f *flow) { f.Close() }) }

// slowRead is how long each read of a slow flow takes.
const slowRead = 600 * time.Millisecond

// A flow is a connection to a server that can become slow, or be dropped while it is idle.
type flow struct {
	net.Conn
	route atomic.Pointer[net.Conn] // the socket, or after a drop a pipe that never replies
	slow  atomic.Bool
}

func (f *flow) drop() {
	near, far := net.Pipe()
	go io.Copy(io.Discard, far)
	(*f.route.Swap(&near)).Close()
}

func (f *flow) current() net.Conn { return *f.route.Load() }

func (f *flow) Read(b []byte) (int, error) {
	if f.slow.Load() {
		time.Sleep(slowRead)
	}
	return f.current().Read(b)
}

func (f *flow) Write(b []byte) (int, error)        { return f.current().Write(b) }
func (f *flow) Close() error                       { return f.current().Close() }
func (f *flow) SetDeadline(t time.Time) error      { return f.current().SetDeadline(t) }
func (f *flow) SetReadDeadline(t time.Time) error  { return f.current().SetReadDeadline(t) }
func (f *flow) SetWriteDeadline(t time.Time) error { return f.current().SetWriteDeadline(t) }
