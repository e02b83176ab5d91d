package sqldbtest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
)

// After a balancer has silently dropped the idle connections, an acquire gets a new connection before any request
// can time out, also if the *sql.DB is at its limit. Connections that are only slow stay open.
func TestIdleConnectionsWereDropped(t *testing.T) {
	t.Parallel()
	const idle = 4
	for driver, server := range map[string]string{"pgx": "postgres", "mysql": "mariadb"} {
		source := sourceOf(t, server)
		table := newTable(t, source)
		for _, c := range []struct {
			limit   int
			dropped bool
		}{{0, true}, {idle, true}, {0, false}} {
			t.Run(fmt.Sprintf("%s/limit=%d,dropped=%v", server, c.limit, c.dropped), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := newNetwork(t)
					p, db := outageRow{limit: c.limit}.open(t, n, driver, source, table)
					db.SetMaxIdleConns(4 * idle)
					l := p.NewLock(rand.Text())
					require.NoError(t, core.Do(t.Context(), l, func(context.Context) error { return nil }))
					time.Sleep(6500 * time.Millisecond) // The store trusts a connection for 6 s.
					conns := driverConns(t, db, idle)

					if c.dropped {
						n.outage(silence, 0)
					} else {
						go n.outage(stall, 300*time.Millisecond)
						synctest.Wait()
					}
					// The store tries other connections after 200 ms.
					ctx, cancel := context.WithTimeout(t.Context(), 400*time.Millisecond)
					defer cancel()
					h, err := l.Acquire(ctx)
					require.NoError(t, err)
					require.NoError(t, h.Release(t.Context()))
					if !c.dropped {
						time.Sleep(3 * time.Second) // The store keeps an unused connection for 2 s.
						require.Zero(t, db.Stats().InUse)
						require.Subset(t, driverConns(t, db, db.Stats().Idle), conns)
					}
				})
			})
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
