package sqldbtest

import (
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/sqldb"
)

// An outageRow describes a program that holds locks, and what happens to its network.
type outageRow struct {
	own       bool // the provider makes its own connections; otherwise it shares the program's *sql.DB
	limit     int  // MaxConns or SetMaxOpenConns; 0 is the default
	holds     int  // default: 1
	acquirers int  // goroutines that each take another lock twice a second
	queries   bool // the program sends ten queries a second, each with a timeout of 5 s

	delay  time.Duration // of each reply, once the locks are held; default: 1 ms
	fault  fault
	length time.Duration
	times  int // how often the fault occurs, 3 s apart; default: once
}

// A hold has a lease of 15 s and is renewed every 5 s. So it must outlast an outage that leaves a second or two of
// the other 10 s, whenever that begins, and the replies of a seventh of the lease that the manual allows.
// No driver has a connect timeout.
func TestHoldsOutlastOutages(t *testing.T) {
	t.Parallel()
	const s = time.Second
	rows := map[string]outageRow{
		"a restart":                      {own: true, fault: restart, length: 8 * s},
		"a stall on two connections":     {own: true, limit: 2, fault: stall, length: 9 * s},
		"silence":                        {own: true, fault: silence, length: 8 * s},
		"silence on a distant server":    {own: true, delay: 400 * time.Millisecond, fault: silence, length: 6 * s},
		"silence twice, two connections": {own: true, limit: 2, fault: silence, length: 5 * s, times: 2},
		"silence four times, shared":     {limit: 2, fault: silence, length: 5 * s, times: 4},
		"silence beside acquires":        {limit: 4, acquirers: 3, fault: silence, length: 8 * s},
		"silence beside a crowd":         {limit: 2, acquirers: 8, fault: silence, length: 8 * s},
		"silence beside queries":         {limit: 10, queries: true, fault: silence, length: 6 * s},
		"silence without a limit":        {queries: true, fault: silence, length: 8 * s},
		"slow replies, many holds":       {own: true, limit: 2, holds: 8, delay: 2 * s, length: 45 * s},
		"slow replies beside acquires":   {limit: 10, acquirers: 4, delay: 2 * s, length: 45 * s},
	}
	for driver, server := range map[string]string{"pgx": "postgres", "mysql": "mariadb"} {
		source := sourceOf(t, server)
		table := newTable(t, source)
		for name, row := range rows {
			for begin := s / 2; begin < 5*s; begin += 2 * s { // after the acquire, and so before the first renewal
				t.Run(fmt.Sprintf("%s/%s/at %v", server, name, begin), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { row.run(t, driver, source, table, begin) })
				})
			}
		}
	}
}

// newTable creates a table of locks for one test. In a shared table, a sweep would find rows of virtual time very old.
func newTable(t *testing.T, source string) (name string) {
	t.Helper()
	name = uniqueName()
	db, store := newStore(t, source, name)
	_, err := store.Read(t.Context(), "creates the table")
	require.NoError(t, err)
	t.Cleanup(func() { db.Exec("DROP TABLE " + name) })
	return name
}

// run checks that no hold is lost, and that the program afterwards has its *sql.DB as it was.
func (r outageRow) run(t *testing.T, driver, source, table string, begin time.Duration) {
	n := newNetwork(t)
	p, db := r.open(t, n, driver, source, table)
	var holds []core.Handle
	for range max(r.holds, 1) {
		h, err := p.NewLock(rand.Text()).Acquire(t.Context())
		require.NoError(t, err)
		holds = append(holds, h)
	}
	n.setDelay(cmp.Or(r.delay, time.Millisecond))
	stop := r.startLoad(t, p, db)
	defer stop()

	time.Sleep(begin)
	for range max(r.times, 1) {
		if r.fault == 0 {
			time.Sleep(r.length)
		} else {
			n.outage(r.fault, r.length)
		}
		time.Sleep(3 * time.Second)
	}
	time.Sleep(15 * time.Second)
	for _, h := range holds {
		require.NoError(t, h.Err())
	}

	stop()
	n.setDelay(time.Millisecond)
	require.NoError(t, p.Close())
	if db == nil {
		return
	}
	require.Equal(t, r.limit, db.Stats().MaxOpenConnections)
	if !r.queries { // Those would have left hung logins of their own.
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.NoError(t, db.PingContext(ctx))
	}
}

// open returns a provider, and the *sql.DB if the program has one.
func (r outageRow) open(t *testing.T, n *network, driver, source, table string) (p *sqldb.Provider, db *sql.DB) {
	t.Helper()
	connector, dialect := n.connector(t, driver, source)
	var err error
	if r.own {
		p, err = sqldb.Open(t.Context(), connector, dialect, &sqldb.Options{Table: table, MaxConns: r.limit})
	} else {
		db = sql.OpenDB(connector)
		t.Cleanup(func() { db.Close() })
		db.SetMaxOpenConns(r.limit)
		p, err = sqldb.New(db, dialect, &sqldb.Options{Table: table})
	}
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return p, db
}

// startLoad starts the row's acquirers and queries. They have ended when stop returns.
func (r outageRow) startLoad(t *testing.T, p *sqldb.Provider, db *sql.DB) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var load sync.WaitGroup
	for range r.acquirers {
		load.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(500 * time.Millisecond) {
				_ = core.Do(ctx, p.NewLock(rand.Text()), func(context.Context) error { return nil })
			}
		})
	}
	load.Go(func() {
		for ; r.queries && ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			load.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
				defer cancel()
				_, _ = db.ExecContext(ctx, "SELECT 1")
			})
		}
	})
	return func() {
		cancel()
		load.Wait()
	}
}

// lib/pq cannot interrupt a request or a login on a silent connection.
func TestCloseReturnsOnASilentConnectionOfLibPQ(t *testing.T) {
	t.Parallel()
	source := sourceOf(t, "postgres")
	table := newTable(t, source)
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		p, _ := outageRow{}.open(t, n, "lib/pq", source, table)
		_, err := p.NewLock("a").Acquire(t.Context())
		require.NoError(t, err)
		go n.outage(silence, time.Minute)
		time.Sleep(8 * time.Second) // A renewal hangs, and so does the login of its second attempt.
		began := time.Now()
		_ = p.Close() // It cannot release the hold.
		require.Less(t, time.Since(began), 15*time.Second)
	})
}
