//go:build unix

package sqldbtest

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// A provider writes a row that it takes for free without reading it. That must replace no hold, value or newer version.
func TestOnlyAFreeRowIsReplacedUnseen(t *testing.T) {
	t.Parallel()
	for name, source := range Sources(t) {
		t.Run(name, func(t *testing.T) {
			ctx := t.Context()
			table := uniqueName()
			_, p := providerWithTable(t, source, table)
			_, other := providerWithTable(t, source, table)
			_, store := newStore(t, source, table)
			for _, known := range []bool{false, true} {
				prepare := func(what string) (name string) {
					name = fmt.Sprint(what, known)
					require.NoError(t, tryAcquire(t, p.NewLock(uniqueName())).Release(ctx))
					if known {
						require.NoError(t, tryAcquire(t, p.NewLock(name)).Release(ctx))
					}
					return name
				}
				name := prepare("held")
				tryAcquire(t, other.NewLock(name))
				time.Sleep(20 * time.Millisecond) // A version can be a little ahead of the time.
				_, err := p.NewLock(name).TryAcquire(ctx)
				require.ErrorIs(t, err, core.ErrNotAcquired)

				name = prepare("value")
				h := tryAcquire(t, other.NewLock(name))
				require.NoError(t, core.WriteValue(ctx, h, "kept"))
				require.NoError(t, h.Release(ctx))
				require.Greater(t, tryAcquire(t, p.NewLock(name)).Token(), h.Token())
				value, err := core.ReadValue(ctx, other.NewLock(name))
				require.NoError(t, err)
				require.Equal(t, "kept", value.Text)

				name = prepare("the clock was set back")
				old, err := store.Read(ctx, "l"+name)
				require.NoError(t, err)
				ahead := uint64(old.Now.Add(time.Hour).UnixMicro())
				_, _, err = store.Swap(ctx, "l"+name, old, record.Record{Version: ahead})
				require.NoError(t, err)
				require.Greater(t, tryAcquire(t, p.NewLock(name)).Token(), ahead)

				name = prepare("swept")
				h = tryAcquire(t, other.NewLock(name))
				require.NoError(t, h.Release(ctx))
				_, err = store.Sweep(ctx, ahead)
				require.NoError(t, err)
				time.Sleep(time.Until(time.UnixMicro(int64(h.Token())))) // A real sweep waits for an hour.
				require.Greater(t, tryAcquire(t, p.NewLock(name)).Token(), h.Token())
			}
		})
	}
}

// A read of the clock or the preparation of a statement can come in between, so the fewest requests of 20 pairs count.
func TestFreeLockTakesTwoRoundTrips(t *testing.T) {
	t.Parallel()
	for backend, forNewName := range map[string]int{"table": 2, "mysql": 3} {
		t.Run(backend, func(t *testing.T) {
			direct := backends.Named(backend).Shared(t)
			_, rest, _ := strings.Cut(direct, "@")
			addr, _, _ := strings.Cut(rest, "/")
			proxy := faultproxy.New(t, addr)
			var requests atomic.Int64
			proxy.SetHook(func(e faultproxy.Event) faultproxy.Action {
				if e.Direction == faultproxy.Up {
					requests.Add(1)
				}
				return faultproxy.Forward
			})
			p := open(t, strings.Replace(direct, addr, proxy.Addr(), 1))
			other := open(t, direct)
			fewest := func(name func() string) int64 {
				least := int64(99)
				for range 20 {
					lock := p.NewLock(name())
					time.Sleep(5 * time.Millisecond)
					requests.Store(0)
					if h, err := lock.TryAcquire(t.Context()); err == nil {
						require.NoError(t, h.Release(t.Context()))
					} else {
						require.ErrorIs(t, err, core.ErrNotAcquired)
					}
					least = min(least, requests.Load())
				}
				return least
			}
			require.EqualValues(t, forNewName, fewest(uniqueName), "a new name")
			shared := uniqueName()
			require.EqualValues(t, 2, fewest(func() string {
				began := time.Now()
				h := tryAcquire(t, other.NewLock(shared))
				require.NoError(t, h.Release(t.Context()))
				time.Sleep(time.UnixMicro(int64(h.Token())).Sub(began)) // After a slow read of the clock, the other's versions are that far ahead.
				return shared
			}), "a name that another process has had last")
			require.EqualValues(t, 1, fewest(func() string { return tryAcquire(t, other.NewLock(uniqueName())).Name() }), "a refused first try")
		})
	}
}

// A busy provider prepares its statements, and must still store a name as a new provider does.
func TestTextColumnHasOneRowForEachName(t *testing.T) {
	t.Parallel()
	table := uniqueName()
	db, _, err := Open(sourceOf(t, "postgres"))
	require.NoError(t, err)
	defer db.Close()
	execute(t, db, "CREATE TABLE "+table+" (name text PRIMARY KEY, version bigint NOT NULL, value bytea NOT NULL)")
	url := backends.With(backends.Variable(t, testenv.PostgresVar), "mode=table&table="+table)
	busy := open(t, url)
	for range 50 {
		require.NoError(t, tryAcquire(t, busy.NewLock("other")).Release(t.Context()))
	}
	tryAcquire(t, busy.NewLock("a"))
	_, err = open(t, url).NewLock("a").TryAcquire(t.Context())
	require.ErrorIs(t, err, core.ErrNotAcquired)
}
