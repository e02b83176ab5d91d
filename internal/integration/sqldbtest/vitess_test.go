package sqldbtest

import (
	"bytes"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/sqldb"
)

// Vitess gives a query the result of an equal one in flight, unless a comment after SELECT forbids that. A cache needs an equal text.
func TestNoProxyMayShareARead(t *testing.T) {
	t.Parallel()
	server := testenv.NewMariaDB(t, testenv.MariaDBConfig{})
	proxy := faultproxy.New(t, server.Addr())
	var reads atomic.Int64
	var texts sync.Map
	proxy.SetHook(func(e faultproxy.Event) faultproxy.Action {
		if _, query, ok := bytes.Cut(e.Data, []byte("\x00\x03SELECT ")); ok && e.Direction == faultproxy.Up {
			reads.Add(1)
			_, repeated := texts.LoadOrStore(string(query), nil)
			assert.False(t, repeated, "%s", query)
			if inTransaction := bytes.Contains(query, []byte("distlock_fence")); !inTransaction {
				assert.Regexp(t, `^/\*vt\+ CONSOLIDATOR=disabled \*/`, string(query))
			}
		}
		return faultproxy.Forward
	})
	db, dialect, err := Open("mysql " + strings.Replace(server.DSN(), server.Addr(), proxy.Addr(), 1) + "?interpolateParams=true")
	require.NoError(t, err)
	defer db.Close()
	p, err := sqldb.New(db, dialect, nil)
	require.NoError(t, err)
	defer p.Close()
	h, err := p.NewLock("a").Acquire(t.Context())
	require.NoError(t, err)
	_, err = db.ExecContext(t.Context(), sqldb.FenceSQL(dialect))
	require.NoError(t, err)
	for range 2 {
		_, err = core.ReadValue(t.Context(), p.NewLock("a"))
		require.NoError(t, err)
		_, err = core.List(t.Context(), p, "")
		require.NoError(t, err)
		tx, err := db.BeginTx(t.Context(), nil)
		require.NoError(t, err)
		require.NoError(t, sqldb.Fence(t.Context(), tx, dialect, h, "accounts"))
		require.NoError(t, tx.Commit())
	}
	require.NoError(t, h.Release(t.Context()))
	require.Greater(t, reads.Load(), int64(2))
}
