//go:build unix

package postgrestest

import (
	"context"
	"net"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres"
)

// Package postgres reads these options by name, because its oldest pgx lacks them.
func TestAssumesPgxKeepsTheOptionsOfNew2(t *testing.T) {
	t.Parallel()
	db, _ := database(t)
	calls := make(chan string, 100)
	var options pgxpool.Options
	options.Connection.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		calls <- "dial"
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	options.Connection.ConnectOptions2.AfterConnect = func(context.Context, *pgconn.PgConn) error {
		calls <- "pgconn"
		return nil
	}
	options.Connection.AfterConnect = func(context.Context, *pgx.Conn) error {
		calls <- "pgx"
		return nil
	}
	options.AfterConnect = func(context.Context, *pgx.Conn) error {
		calls <- "pool"
		return nil
	}
	options.Connection.StatementCacheCapacity = new(0)
	pool, err := pgxpool.New2(t.Context(), db+"&pool_max_conns=2", options)
	require.NoError(t, err)
	defer pool.Close()

	p, err := postgres.NewFromPool(pool, nil)
	require.NoError(t, err)
	defer p.Close()
	_, err = p.NewLock("report").Acquire(t.Context())
	require.NoError(t, err)
	require.GreaterOrEqual(t, len(calls), 4)
	require.Equal(t, []string{"dial", "pgconn", "pgx", "pool"}, []string{<-calls, <-calls, <-calls, <-calls})
}

func TestConfigurationOfConnect2Works(t *testing.T) {
	t.Parallel()
	db, _ := database(t)
	conn, err := pgx.Connect2(t.Context(), db, pgx.ConnectOptions2{})
	require.NoError(t, err)
	defer conn.Close(t.Context())
	p, err := postgres.New(conn.Config(), nil)
	require.NoError(t, err)
	defer p.Close()
	_, err = p.NewLock("report").Acquire(t.Context())
	require.NoError(t, err)
}

func TestOptionOfNew2ThatCannotApplyIsRefused(t *testing.T) {
	t.Parallel()
	db, _ := database(t)
	var options pgxpool.Options
	options.Connection.PasswordProvider = func(context.Context, pgconn.ConnectionInfo) (string, error) { return "token", nil }
	pool, err := pgxpool.New2(t.Context(), db, options)
	require.NoError(t, err)
	defer pool.Close()
	_, err = postgres.NewFromPool(pool, nil)
	require.ErrorIs(t, err, core.ErrInvalid)
	require.ErrorContains(t, err, "PasswordProvider")
	require.ErrorContains(t, err, "NewWithConfig")
}

func TestVariablesThatOnlyNew2ObeysAreRefused(t *testing.T) {
	t.Setenv("PGHOSTADDR", "127.0.0.1")
	pool, err := pgxpool.New2(t.Context(), "host=localhost user=app", pgxpool.Options{}) // It connects at its first use.
	require.NoError(t, err)
	defer pool.Close()
	_, err = postgres.NewFromPool(pool, nil)
	require.ErrorIs(t, err, core.ErrInvalid)
	require.ErrorContains(t, err, "PGHOSTADDR")
}
