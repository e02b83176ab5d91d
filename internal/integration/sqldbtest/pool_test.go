package sqldbtest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/sqldb"
)

// takeConns takes connections, as other code of the program does.
func takeConns(t *testing.T, db *sql.DB, n int) (conns []*sql.Conn) {
	t.Helper()
	for range n {
		conn, err := db.Conn(t.Context())
		require.NoError(t, err)
		t.Cleanup(func() { conn.Close() })
		conns = append(conns, conn)
	}
	return conns
}

// onSharedDB returns a provider on a *sql.DB of the program, which has n connections, and its events of one type.
func onSharedDB(t *testing.T, source string, n int, want core.EventType, o sqldb.Options) (*sql.DB, *sqldb.Provider, <-chan core.Event) {
	t.Helper()
	db, dialect, err := Open(source)
	require.NoError(t, err)
	t.Cleanup(func() { db.Close() })
	db.SetMaxOpenConns(n)
	events := make(chan core.Event, 100)
	o.Observer = core.ObserverFunc(func(_ context.Context, ev core.Event) {
		if ev.Type == want && len(events) < cap(events) {
			events <- ev
		}
	})
	p, err := sqldb.New(db, dialect, &o)
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return db, p, events
}

// While the program wants more connections than there are, a hold is renewed and released, and other
// locks are taken. The program keeps its whole share meanwhile, and gets no more afterwards.
func TestBusyPool(t *testing.T) {
	t.Parallel()
	for name, source := range Sources(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, p, renewed := onSharedDB(t, source, 3, core.EventRenewed, sqldb.Options{Lease: 2 * lease})
			h, err := p.NewLock(rand.Text()).Acquire(t.Context())
			require.NoError(t, err)
			conns := takeConns(t, db, 3)
			last := make(chan *sql.Conn)
			go func() {
				conn, _ := db.Conn(t.Context())
				last <- conn
			}()
			select {
			case <-renewed:
			case <-h.Done():
				t.Fatal(h.Err())
			}
			require.NoError(t, core.Do(t.Context(), p.NewLock(rand.Text()), func(context.Context) error { return nil }))
			require.NoError(t, h.Release(t.Context()))
			require.Equal(t, 3, db.Stats().MaxOpenConnections)
			require.NoError(t, conns[0].Close())
			require.NoError(t, (<-last).Close())
		})
	}
}

// The limit is the program's own, and one more for each provider that holds or waits, whoever sets it when.
func TestLimitOfASharedPool(t *testing.T) {
	t.Parallel()
	db, p, waiting := onSharedDB(t, sourceOf(t, "sqlite"), 2, core.EventWaiting, sqldb.Options{Lease: time.Hour})
	other, err := sqldb.New(db, sqldb.SQLite, &sqldb.Options{Lease: time.Hour})
	require.NoError(t, err)
	defer other.Close()
	limit := func() int { return db.Stats().MaxOpenConnections }

	h, err := other.NewLock("a").Acquire(t.Context())
	require.NoError(t, err)
	require.Equal(t, 3, limit())
	standby := make(chan error)
	go func() { standby <- core.Do(t.Context(), p.NewLock("a"), func(context.Context) error { return nil }) }()
	<-waiting
	require.Equal(t, 4, limit())
	for _, conn := range takeConns(t, db, 2) {
		require.NoError(t, conn.Close())
	}
	require.NoError(t, errors.Join(h.Release(t.Context()), <-standby))
	require.Equal(t, 2, limit())

	for _, c := range []struct{ own, raised int }{{5, 6}, {0, 0}, {1, 1}, {2, 3}} {
		h, err := p.NewLock("a").Acquire(t.Context())
		require.NoError(t, err)
		db.SetMaxOpenConns(c.own)
		require.NoError(t, core.WriteValue(t.Context(), h, "any request"))
		require.Equal(t, c.raised, limit())
		require.True(t, c.own <= 1 || db.Stats().InUse > 0, "a connection stays reserved")
		require.NoError(t, h.Release(t.Context()))
		require.Equal(t, c.own, limit())
	}

	keepHold(t, p.NewLock("a").Acquire)
	require.NoError(t, p.Close())
	require.Equal(t, 2, limit())
}

// A shared *sql.DB of one connection works, with a warning. While the program has that connection, an
// acquire waits, and says why.
func TestPoolOfOne(t *testing.T) {
	t.Parallel()
	db, p, degraded := onSharedDB(t, sourceOf(t, "sqlite"), 1, core.EventDegraded, sqldb.Options{})
	conn := takeConns(t, db, 1)[0]
	var reason error
	ctx := context.WithValue(t.Context(), core.EventWaiting, func(err error) {
		reason = err
		conn.Close()
	})
	require.NoError(t, core.Do(ctx, p.NewLock("a"), func(context.Context) error { return nil }))
	require.ErrorIs(t, reason, core.ErrUnavailable)
	require.NotErrorIs(t, reason, errors.ErrUnsupported)
	require.ErrorContains(t, reason, "raise SetMaxOpenConns")

	report, err := p.Check(t.Context())
	require.NoError(t, err)
	require.Contains(t, fmt.Sprint(report.Warnings), "raise SetMaxOpenConns")
	require.Len(t, degraded, 1)
	require.ErrorContains(t, (<-degraded).Err, "raise SetMaxOpenConns")
}

// A renewal that gets no reply says why, and so does the hold that is lost as a result.
func TestCauseOfAFailedRenewal(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		conns      int
		statements []string
		want       string
	}{
		"sqlite":   {1, nil, "no free connection"},
		"mariadb":  {8, []string{"LOCK TABLES %s READ"}, "--single-transaction"},
		"postgres": {8, []string{"BEGIN", "LOCK TABLE %s IN SHARE MODE"}, "the table is locked"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			table := uniqueName()
			db, p, failed := onSharedDB(t, sourceOf(t, name), c.conns, core.EventRenewFailed, sqldb.Options{Table: table, Lease: 2 * lease})
			h, err := p.NewLock("a").Acquire(t.Context())
			require.NoError(t, err)
			conn := takeConns(t, db, 1)[0]
			defer conn.Raw(func(any) error { return driver.ErrBadConn }) // That ends its locks.
			for _, text := range c.statements {
				_, err := conn.ExecContext(t.Context(), strings.ReplaceAll(text, "%s", table))
				require.NoError(t, err)
			}
			<-h.Done()
			require.NotEmpty(t, failed)
			require.ErrorContains(t, h.Err(), c.want)
		})
	}
}

// SQLite without a busy_timeout refuses a statement whenever another connection writes. No caller sees that.
func TestSQLiteWithItsDefaults(t *testing.T) {
	t.Parallel()
	db, err := sql.Open("sqlite", "file:"+t.TempDir()+"/locks.db")
	require.NoError(t, err)
	p, err := sqldb.New(db, sqldb.SQLite, &sqldb.Options{CloseDB: true})
	require.NoError(t, err)
	defer p.Close()
	errs := make(chan error)
	for range 3 {
		go func() {
			var err error
			for i := 0; i < 5 && err == nil; i++ {
				_, err = core.TryDo(t.Context(), p.NewLock(rand.Text()), func(context.Context) error { return nil })
			}
			errs <- err
		}()
	}
	require.NoError(t, errors.Join(<-errs, <-errs, <-errs))
}

// database/sql serves its waiters in random order, so each further turn in its queue may cost a hold.
func TestARequestQueuesOnceForASharedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, s := newStore(t, sourceOf(t, "sqlite"), "")
		_, err := s.Read(t.Context(), "creates the table")
		require.NoError(t, err)
		var program sync.WaitGroup
		defer program.Wait()
		for range 2 { // One of the two always waits.
			program.Go(func() {
				for range 100 {
					if conn, err := db.Conn(t.Context()); err == nil {
						time.Sleep(time.Second)
						conn.Close()
					}
				}
			})
		}
		time.Sleep(time.Second / 2)
		before := db.Stats().WaitCount
		began := time.Now()
		_, err = s.Read(t.Context(), "a")
		require.NoError(t, err)
		synctest.Wait()
		waitsOfProgram := int64(time.Since(began)/time.Second) + 1 // One begins at each full second.
		require.Equal(t, waitsOfProgram+1, db.Stats().WaitCount-before)
	})
}
