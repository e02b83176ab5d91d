//go:build unix

package postgrestest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/postgres"
)

// A temporary role can be dropped after its run, even if it may create objects in the schema. Its
// tokens are smaller than those of a sequence that is created later, also for a session that is
// open then.
func TestAShortLivedRoleLeavesNothing(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	name, roleURL := role(t, db, c, "")
	exec(t, c, "grant create, usage on schema public to "+name)
	p := open(t, roleURL, nil)
	var last uint64
	grows := func(l core.Lock) {
		t.Helper()
		h := acquire(t, l)
		require.Greater(t, h.Token(), last)
		last = h.Token()
		release(t, h)
	}
	for range 20 {
		grows(p.NewLock("a"))
		grows(core.Writer(p.NewRWLock("a")))
	}
	require.Zero(t, query[int](t, c, "select count(*) from pg_class where relnamespace = 'public'::regnamespace"))
	grows(open(t, db, nil).NewLock("a"))
	lastValueSQL := "select last_value from " + tokenSequence
	before := query[int64](t, c, lastValueSQL)
	grows(p.NewLock("a"))
	require.Greater(t, query[int64](t, c, lastValueSQL), before, "the open session must switch from the clock to the sequence")
	require.NoError(t, p.Close())
	exec(t, c, "revoke all on schema public from "+name)
	exec(t, c, "drop role "+name)
}

// A backup role can read the token sequence and the value table, even if an earlier version
// created them.
func TestABackupCanReadAll(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	release(t, acquire(t, open(t, db, nil).NewLock("a")))
	_, roleURL := role(t, db, c, "")
	backup := connect(t, roleURL)
	query[int64](t, backup, "select last_value from "+tokenSequence)
	exec(t, c, "revoke select on sequence "+tokenSequence+" from public") // As it was.
	release(t, acquire(t, open(t, db, nil).NewLock("a")))
	query[int64](t, backup, "select last_value from "+tokenSequence)
}

// Restoring a very recent dump repeats no token.
func TestTokensGrowOverARecentDump(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	p := open(t, db, nil)
	last := holdOnce(t, p)
	dumped := query[int64](t, c, "select last_value from "+tokenSequence)
	for range 3 {
		require.NoError(t, p.Close())
		p = open(t, db, nil)
		last = max(last, holdOnce(t, p))
	}
	require.NoError(t, p.Close())
	require.Eventually(t, func() bool {
		return query[bool](t, c, "select extract(epoch from clock_timestamp()) * 1000000 > last_value from "+tokenSequence)
	}, hangs, tick, "the clock is past the last token")
	exec(t, c, fmt.Sprintf("select setval('%s', %d)", tokenSequence, dumped))
	require.Greater(t, holdOnce(t, open(t, db, nil)), last)
}

// Values need a table. A role that may not create it gets an error with the statements to run,
// and can write once they were run. The lock is held throughout.
func TestValueWithoutCreatePrivilege(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	exec(t, c, "revoke create on schema public from public")
	_, roleURL := role(t, db, c, "")
	p := open(t, roleURL, &postgres.Options{NoCreate: true})
	l := p.NewLock("a")
	h := acquire(t, l)
	value, err := l.(core.WordReader).ReadWord(t.Context())
	require.NoError(t, err)
	require.Zero(t, value)
	err = h.(core.WordWriter).WriteWord(t.Context(), "done")
	require.ErrorIs(t, err, fs.ErrPermission)
	require.ErrorContains(t, err, `create table "public"."distlock_word"`)
	checkStillHeld(t, h)
	createValueTable(t, open(t, db, nil).NewLock("b"))
	require.NoError(t, h.(core.WordWriter).WriteWord(t.Context(), "done"))
	value, err = l.(core.WordReader).ReadWord(t.Context())
	require.NoError(t, err)
	require.Equal(t, core.Value{Text: "done", Token: h.Token()}, value)
	release(t, h)
	require.False(t, errors.Is(h.Err(), core.ErrLost))
}

// createValueTable creates the table, as the owner of the database.
func createValueTable(t *testing.T, l core.Lock) {
	t.Helper()
	h := acquire(t, l)
	require.NoError(t, h.(core.WordWriter).WriteWord(t.Context(), "first"))
	release(t, h)
}

// Neither a wait of many slices nor one that times out causes an error in the server's log: none of
// their transactions is rolled back.
func TestWaitsLogNoServerErrors(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	other := open(t, db, nil)
	p := open(t, db, &postgres.Options{WaitSlice: 20 * time.Millisecond})
	for _, l := range []func(core.Provider) core.Lock{
		func(p core.Provider) core.Lock { return p.NewLock("a") },
		func(p core.Provider) core.Lock { return core.Writer(p.NewRWLock("a")) },
	} {
		h := acquire(t, l(other))
		for limit := 300 * time.Millisecond; ; limit *= 4 { // A server that is busy may not have replied by then.
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			_, err := l(p).Acquire(ctx)
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded)
			if errors.Is(err, core.ErrNotAcquired) {
				break
			}
		}
		got := make(chan core.Handle, 1)
		go func() { got <- acquire(t, l(p)) }()
		require.Eventually(t, func() bool { return countAdvisoryLocks(t, c, false) > 0 }, hangs, tick, "the acquire waits")
		release(t, h)
		release(t, <-got)
	}
	require.NoError(t, p.Close())
	require.Eventually(t, func() bool {
		return query[int](t, c, "select count(*) from pg_stat_activity where datname = current_database() and application_name like 'distlock %'") == 1
	}, hangs, tick, "the server has updated its statistics")
	require.Zero(t, query[int](t, c, "select xact_rollback from pg_stat_database where datname = current_database()"))
}

// No error is logged either if a transaction waits for several slices or times out. The server
// sends its client each error that it logs.
func TestTxWaitsLogNoServerErrors(t *testing.T) {
	t.Parallel()
	db, _ := database(t)
	u, err := url.Parse(db)
	require.NoError(t, err)
	proxy := faultproxy.New(t, u.Host)
	var slices, refusals atomic.Int32
	proxy.SetHook(func(e faultproxy.Event) faultproxy.Action {
		switch {
		case e.Direction == faultproxy.Up && bytes.Contains(e.Data, []byte("pg_advisory_xact_lock")):
			slices.Add(1)
		case e.Direction == faultproxy.Down && bytes.Contains(e.Data, []byte("55P03")):
			refusals.Add(1)
		}
		return faultproxy.Forward
	})
	p := open(t, db, &postgres.Options{WaitSlice: 10 * time.Millisecond})
	h := acquire(t, p.NewLock("a"))
	tx, err := connect(t, proxyURL(t, db, proxy)).Begin(t.Context())
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	require.ErrorIs(t, p.AcquireTx(ctx, tx, "a"), core.ErrNotAcquired)
	slices.Store(0)
	got := make(chan error, 1)
	go func() { got <- p.AcquireTx(t.Context(), tx, "a") }()
	require.Eventually(t, func() bool { return slices.Load() > 3 }, hangs, tick, "the transaction has waited for three slices")
	release(t, h)
	require.NoError(t, <-got)
	require.NoError(t, tx.Rollback(t.Context()))
	require.Zero(t, refusals.Load())
}
