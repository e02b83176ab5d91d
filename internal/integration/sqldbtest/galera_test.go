package sqldbtest

import (
	"bytes"
	"context"
	"crypto/rand"
	"database/sql"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// A galeraNode is a node with a connection of its administrator.
type galeraNode struct {
	addr   string
	source string // for Open
	admin  *sql.DB
}

func startGalera(t *testing.T) (majority, minority galeraNode) {
	connect := func(server *testenv.MariaDB) galeraNode {
		db, err := sql.Open("mysql", server.DSN())
		require.NoError(t, err)
		t.Cleanup(func() { db.Close() })
		n := galeraNode{addr: server.Addr(), source: "mysql " + server.DSN(), admin: db}
		n.await(t, "wsrep_ready", "ON")
		return n
	}
	cluster := testenv.NewGalera(t)
	return connect(cluster.Majority), connect(cluster.Minority)
}

func mysqlURL(addr string) string { return "mysql://root@" + addr + "/test" }

// await returns once a status variable has the value.
func (n galeraNode) await(t *testing.T, name, want string) {
	t.Helper()
	require.Eventually(t, func() bool {
		var value string
		return n.admin.QueryRow("SHOW STATUS LIKE '"+name+"'").Scan(new(string), &value) == nil && value == want
	}, 3*time.Minute, 50*time.Millisecond, name)
}

// lag keeps the node from applying the commits of others during write, and for a second longer.
func (n galeraNode) lag(t *testing.T, write func()) {
	t.Helper()
	execute(t, n.admin, "SET STATEMENT wsrep_sync_wait = 1 FOR SELECT COUNT(*) FROM distlock_records")
	conn := takeConns(t, n.admin, 1)[0]
	_, err := conn.ExecContext(t.Context(), "FLUSH TABLES WITH READ LOCK")
	require.NoError(t, err)
	resumed := make(chan struct{})
	t.Cleanup(func() { <-resumed })
	defer time.AfterFunc(time.Second, func() {
		defer close(resumed)
		defer conn.Close()
		_, err := conn.ExecContext(context.Background(), "UNLOCK TABLES")
		assert.NoError(t, err)
	})
	write()
}

func tryAcquire(t *testing.T, l core.Lock) core.Handle {
	t.Helper()
	h, err := l.TryAcquire(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { _ = h.Release(context.Background()) }) // The test may have ended the hold.
	return h
}

// What has returned on one node is seen on the other, however late that node applies it.
func TestNightlyGaleraNodeThatLags(t *testing.T) {
	locktest.Nightly(t)
	first, second := startGalera(t)
	ctx := t.Context()
	here := open(t, mysqlURL(first.addr)+"?lease=1h")
	there := open(t, mysqlURL(second.addr)+"?lease=1h")
	require.NoError(t, tryAcquire(t, here.NewLock("creates the table")).Release(ctx))

	t.Run("Check promises no limit", func(t *testing.T) {
		report, err := core.Check(ctx, there)
		require.NoError(t, err)
		require.Contains(t, report.Facts["failover"], "cannot tell")
	})
	t.Run("a released lock is free", func(t *testing.T) {
		h := tryAcquire(t, here.NewLock(t.Name()))
		second.lag(t, func() { require.NoError(t, h.Release(ctx)) })
		tryAcquire(t, there.NewLock(t.Name()))
	})
	t.Run("a held lock is not granted", func(t *testing.T) {
		second.lag(t, func() { tryAcquire(t, here.NewLock(t.Name())) })
		_, err := there.NewLock(t.Name()).TryAcquire(ctx)
		require.ErrorIs(t, err, core.ErrNotAcquired)
	})
	t.Run("a lock that the node still shows as free is not granted", func(t *testing.T) {
		require.NoError(t, tryAcquire(t, there.NewLock(t.Name())).Release(ctx))
		second.lag(t, func() { tryAcquire(t, here.NewLock(t.Name())) })
		_, err := there.NewLock(t.Name()).TryAcquire(ctx)
		require.ErrorIs(t, err, core.ErrNotAcquired)
	})
	t.Run("a value is read", func(t *testing.T) {
		second.lag(t, func() { require.NoError(t, core.WriteValue(ctx, tryAcquire(t, here.NewLock(t.Name())), "new")) })
		value, err := core.ReadValue(ctx, there.NewLock(t.Name()))
		require.NoError(t, err)
		require.Equal(t, "new", value.Text)
	})
	t.Run("a slot is done", func(t *testing.T) {
		slot := time.Now()
		work := func(context.Context) error { return nil }
		second.lag(t, func() { require.NoError(t, core.Once(ctx, here.NewLock(t.Name()), slot, work)) })
		require.ErrorIs(t, core.Once(ctx, there.NewLock(t.Name()), slot, work), core.ErrDone)
	})
	t.Run("an exported hold is imported", func(t *testing.T) {
		var text string
		var err error
		second.lag(t, func() { text, err = core.Export(ctx, tryAcquire(t, here.NewLock(t.Name()))) })
		require.NoError(t, err)
		_, err = core.Import(ctx, there.NewLock(t.Name()), text)
		require.NoError(t, err)
	})
	t.Run("a hold is listed", func(t *testing.T) {
		second.lag(t, func() { tryAcquire(t, here.NewLock(t.Name())) })
		all, err := there.(core.Inspector).List(ctx, t.Name())
		require.NoError(t, err)
		require.Len(t, all, 1)
	})
	t.Run("a hold is broken", func(t *testing.T) {
		second.lag(t, func() { tryAcquire(t, here.NewLock(t.Name())) })
		n, err := core.Break(ctx, there, core.KindLock, t.Name())
		require.NoError(t, err)
		require.Equal(t, 1, n)
	})
	t.Run("a lost reply is resolved on the other node", func(t *testing.T) {
		balancer := faultproxy.New(t, first.addr)
		lock := open(t, mysqlURL(balancer.Addr())+"?lease=1h").NewLock(t.Name())
		var inserted, lost atomic.Bool
		balancer.SetHook(func(e faultproxy.Event) faultproxy.Action {
			if e.Direction == faultproxy.Up {
				inserted.Store(bytes.Contains(e.Data, []byte("INSERT")))
			} else if inserted.Load() && !lost.Swap(true) {
				balancer.SetTarget(second.addr)
				return faultproxy.Cut
			}
			return faultproxy.Forward
		})
		second.lag(t, func() {})
		h := tryAcquire(t, lock)
		require.True(t, lost.Load())
		require.NoError(t, h.Release(ctx))
		tryAcquire(t, there.NewLock(t.Name()))
	})
	t.Run("batches and transactions", func(t *testing.T) {
		_, writer := newStore(t, first.source, "")
		_, reader := newStore(t, second.source, "")
		key := rand.Text()
		for version := range uint64(400) { // A locking read would wait for the end of lag anyway.
			_, done, err := writer.Swap(ctx, key, record.Record{Version: version}, record.Record{Version: version + 1})
			require.NoError(t, err)
			require.True(t, done)
			_, _, err = reader.Change(ctx, key, func(r record.Record) (record.Record, bool) {
				assert.Equal(t, version+1, r.Version)
				return r, false
			})
			require.NoError(t, err)
		}
		second.lag(t, func() {
			_, _, err := writer.Swap(ctx, key, record.Record{Version: 400}, record.Record{Version: 401})
			require.NoError(t, err)
		})
		all, err := reader.ReadAll(ctx, []string{key})
		require.NoError(t, err)
		require.EqualValues(t, 401, all[0].Version)
	})
}

// The conformance suite passes if the providers of each case take turns in writing to the two nodes.
func TestNightlyGaleraWithTwoWriters(t *testing.T) {
	locktest.Nightly(t)
	const variable = "DISTLOCK_TEST_GALERA_NODES" // The suite runs this test again in many processes, which share the cluster.
	if os.Getenv(variable) == "" {
		majority, minority := startGalera(t)
		t.Setenv(variable, majority.addr+","+minority.addr)
	}
	first, second, _ := strings.Cut(os.Getenv(variable), ",")
	nodes := []locktest.Harness{harness(mysqlURL(first)), harness(mysqlURL(second))}
	var opened atomic.Int64
	h := nodes[0]
	h.Brief = true
	h.Open = func(t testing.TB, o core.Observer) core.Provider { return nodes[opened.Add(1)%2].Open(t, o) }
	locktest.Run(t, h)
}

// A node that has lost its cluster keeps its connections open, and a balancer only routes new ones.
func TestNightlyGaleraNodeThatLeaves(t *testing.T) {
	locktest.Nightly(t)
	majority, minority := startGalera(t)
	ctx := t.Context()
	balancer := faultproxy.New(t, minority.addr)
	_, shared := newProcess(t, "mysql root@tcp("+balancer.Addr()+")/test", time.Hour)
	providers := map[string]core.Provider{
		"URL":         open(t, mysqlURL(balancer.Addr())+"?lease=1h"),
		"dirty reads": open(t, mysqlURL(balancer.Addr())+"?lease=1h&wsrep_dirty_reads=ON"),
		"New":         shared,
	}
	holds := make(map[string]core.Handle)
	for name, p := range providers {
		holds[name] = tryAcquire(t, p.NewLock(name))
	}
	execute(t, minority.admin, "SET GLOBAL wsrep_provider_options = 'gmcast.isolate=1'")
	minority.await(t, "wsrep_ready", "OFF")
	majority.await(t, "wsrep_cluster_size", "1")

	for _, params := range []string{"", "?wsrep_dirty_reads=ON"} {
		_, err := open(t, mysqlURL(minority.addr)+params).NewLock("a").TryAcquire(ctx)
		require.Equal(t, core.NotReady, core.Explain(err).Class, err)
		require.ErrorContains(t, err, "another node")
	}

	balancer.SetTarget(majority.addr)
	for name, p := range providers {
		t.Run(name, func(t *testing.T) {
			tryAcquire(t, p.NewLock(rand.Text()))
			require.NoError(t, holds[name].Release(ctx))
		})
	}
}
