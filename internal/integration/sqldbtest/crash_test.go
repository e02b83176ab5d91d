package sqldbtest

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/sqldb"
)

// A server with innodb_flush_log_at_trx_commit=0 works. If it is killed just after a grant, nobody else
// gets the lock while that hold lasts.
func TestServerThatForgetsGrants(t *testing.T) {
	t.Parallel()
	server := testenv.NewMariaDB(t, testenv.MariaDBConfig{Settings: map[string]string{
		"innodb_flush_log_at_trx_commit": "0", "innodb_flush_log_at_timeout": "60",
	}})
	open := func() *sqldb.Provider {
		_, p, _ := onSharedDB(t, "mysql "+server.DSN(), 4, "", sqldb.Options{Lease: lease})
		return p
	}
	p := open()
	_, err := core.WithTerms(p.NewLock("long"), core.Terms{Lease: time.Hour}).TryAcquire(t.Context())
	require.ErrorContains(t, err, "until it has been up for a lease")
	require.ErrorIs(t, err, core.ErrUnavailable)
	require.NotErrorIs(t, err, errors.ErrUnsupported)
	report, err := p.Check(t.Context())
	require.NoError(t, err)
	require.Contains(t, fmt.Sprint(report.Warnings), "innodb_flush_log_at_trx_commit is 0")

	first, err := p.NewLock("a").Acquire(t.Context())
	require.NoError(t, err)
	require.NoError(t, server.Kill())
	require.NoError(t, server.Start(t.Context()))
	second, err := open().NewLock("a").TryAcquire(t.Context())
	if err == nil { // The restart has taken long.
		require.Error(t, first.Err(), "two holders")
		require.Greater(t, second.Token(), first.Token())
	} else if !errors.Is(err, core.ErrNotAcquired) { // The server may have saved the grant by chance.
		require.ErrorContains(t, err, "until it has been up for a lease")
	}
}
