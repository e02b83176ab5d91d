//go:build unix

package postgrestest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/sqldb"
)

// The tests in this file do what an error advises, with each constructor that can return the error.

// A constructor is one way from a connection string to locks.
type constructor struct {
	name  string
	table bool // The locks are in a table.
	open  func(ctx context.Context, dsn string) (core.Provider, error)
}

// errDriver replaces an error that the program has got from its driver, before any call of distlock.
var errDriver = errors.New("the driver refuses the connection string")

func constructors() []constructor {
	return []constructor{
		{"distlock.Open", false, distlock.Open},
		{"postgres.Open", false, func(ctx context.Context, dsn string) (core.Provider, error) { return postgres.Open(ctx, dsn, nil) }},
		{"postgres.New", false, func(_ context.Context, dsn string) (core.Provider, error) {
			config, err := pgx.ParseConfig(dsn)
			if err != nil {
				return nil, errDriver
			}
			return postgres.New(config, nil)
		}},
		{"postgres.NewFromPool", false, func(ctx context.Context, dsn string) (core.Provider, error) { return fromPool(ctx, dsn, nil) }},
		{"distlock.Open with a table", true, func(ctx context.Context, dsn string) (core.Provider, error) {
			if strings.Contains(dsn, "://") {
				return distlock.Open(ctx, dsn+"&mode=table")
			}
			return distlock.Open(ctx, "mode=table "+dsn)
		}},
		{"sqldb.New with pgx", true, func(_ context.Context, dsn string) (core.Provider, error) { return fromDB(dsn) }},
		{"sqldb.Open with pq", true, func(ctx context.Context, dsn string) (core.Provider, error) {
			connector, err := pq.NewConnector(dsn)
			if err != nil {
				return nil, errDriver
			}
			return sqldb.Open(ctx, connector, sqldb.PostgreSQL, nil)
		}},
	}
}

func fromPool(ctx context.Context, dsn string, o *postgres.Options) (core.Provider, error) {
	pool, err := pgxpool.New(ctx, dsn)
	if err != nil {
		return nil, errDriver
	}
	defer pool.Close()
	return postgres.NewFromPool(pool, o)
}

func fromDB(dsn string) (core.Provider, error) {
	db, err := sql.Open("pgx", dsn)
	if err != nil {
		return nil, errDriver
	}
	return sqldb.New(db, sqldb.PostgreSQL, &sqldb.Options{CloseDB: true})
}

// lockOnce takes and releases a lock with the results of a constructor, and closes the provider.
func lockOnce(p core.Provider, err error) error {
	if err != nil {
		return err
	}
	defer p.Close()
	h, err := p.NewLock(rand.Text()).TryAcquire(context.Background())
	if err != nil {
		return err
	}
	return h.Release(context.Background())
}

// forEachConstructor calls test with a function that takes a lock by a connection string.
func forEachConstructor(t *testing.T, test func(t *testing.T, c constructor, try func(dsn string) error)) {
	for _, c := range constructors() {
		t.Run(c.name, func(t *testing.T) {
			test(t, c, func(dsn string) error { return lockOnce(c.open(t.Context(), dsn)) })
		})
	}
}

func TestAdviceForAPooler(t *testing.T) {
	pg := server(t, testenv.PostgresConfig{})
	pooler := testenv.NewPgBouncer(t, testenv.PgBouncerConfig{Upstream: pg, Mode: "transaction"}).URL()
	sessions := testenv.NewPgBouncer(t, testenv.PgBouncerConfig{Upstream: pg, Mode: "session"}).URL()
	const table = "give distlock.Open or the tool a URL with mode=table, or give sqldb.New a *sql.DB"
	forEachConstructor(t, func(t *testing.T, c constructor, try func(string) error) {
		if c.table {
			if strings.HasPrefix(c.name, "sqldb.") {
				require.ErrorContains(t, try(pooler+"&mode=table"), "remove mode=table")
			}
			require.NoError(t, try(pg.URL()))
			return
		}
		require.ErrorContains(t, try(pooler), table)
		if err := try(pooler + "&mode=table"); c.name == "distlock.Open" {
			require.NoError(t, err)
		} else {
			require.ErrorIs(t, err, core.ErrInvalid)
			require.ErrorContains(t, err, table)
		}
		require.ErrorContains(t, try(sessions), "Options.AllowPooler (allow_pooler in a URL)")
		for _, dsn := range []string{sessions, pg.URL()} {
			if err := try(dsn + "&allow_pooler=true"); strings.HasSuffix(c.name, ".Open") {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, "set its field of postgres.Options")
			}
		}
	})
	require.NoError(t, lockOnce(fromPool(t.Context(), sessions, &postgres.Options{AllowPooler: true})))
	require.NoError(t, lockOnce(fromDB(pooler+"&default_query_exec_mode=exec")))

	pool, err := pgxpool.New(t.Context(), pooler)
	require.NoError(t, err)
	defer pool.Close()
	p, err := sqldb.New(stdlib.OpenDB(*pool.Config().ConnConfig), sqldb.PostgreSQL, &sqldb.Options{Args: []any{pgx.QueryExecModeExec}, CloseDB: true})
	require.NoError(t, err)
	defer p.Close()
	report, err := p.Check(t.Context())
	require.NoError(t, err)
	require.NotContains(t, fmt.Sprint(report.Warnings), "prepares")
}

func TestAdviceForAConnection(t *testing.T) {
	certificate, key := selfSigned(t, net.IPv4(127, 0, 0, 1))
	secure := server(t, testenv.PostgresConfig{TLS: &testenv.PostgresTLS{Certificate: certificate, Key: key}})
	primary := server(t, testenv.PostgresConfig{})
	standby := server(t, testenv.PostgresConfig{StandbyOf: primary})
	admin := connect(t, primary.URL())
	forEachConstructor(t, func(t *testing.T, c constructor, try func(string) error) {
		require.ErrorContains(t, try(strings.Replace(secure.URL(), "=disable", "=verify-full", 1)), "sslrootcert=FILE")
		require.NoError(t, try(verified(t, secure.URL(), certificate)))

		require.ErrorContains(t, try(strings.Replace(primary.URL(), "=disable", "=require", 1)), "sslmode=disable")
		require.NoError(t, try(primary.URL()))

		require.ErrorContains(t, try(standby.URL()), "connect to the primary")
		if !c.table {
			require.ErrorContains(t, try(standby.URL()), "target_session_attrs=primary")
			require.NoError(t, try(strings.Replace(standby.URL(), standby.Addr(), standby.Addr()+","+primary.Addr(), 1)+"&target_session_attrs=primary"))
		}

		name := "d" + strings.ToLower(rand.Text())
		require.ErrorContains(t, try(urlWith(t, primary.URL(), "", "", name)), "create the database")
		exec(t, admin, "create database "+name)
		require.NoError(t, try(urlWith(t, primary.URL(), "", "", name)))
	})
}

// The statements alone would fail without the schema, and be useless without a right to it.
func TestAdviceForAnotherSchema(t *testing.T) {
	pg := server(t, testenv.PostgresConfig{Durable: true, InMemory: true})
	admin := connect(t, pg.URL())
	exec(t, admin, "create role app login")
	app := urlWith(t, pg.URL(), "app", "", "")
	follow := func(schema, advice string) {
		text, statements, _ := strings.Cut(advice, "\n")
		if strings.Contains(text, "exists") {
			exec(t, admin, "create schema if not exists "+schema)
		}
		if strings.Contains(text, "USAGE") {
			exec(t, admin, "grant usage on schema "+schema+" to app")
		}
		exec(t, admin, statements)
	}
	try := func(params string) error { return lockOnce(distlock.Open(t.Context(), app+params)) }

	const required = "&token_sequence=required.tokens&require_token=true"
	follow("required", core.Explain(try(required)).Fix)
	require.NoError(t, try(required))

	const table = "&mode=table&table=records.locks"
	follow("records", core.Explain(try(table)).Fix)
	require.ErrorContains(t, try(table), `SELECT, INSERT, UPDATE and DELETE in "records"."locks", and has USAGE of its schema`)
	exec(t, admin, "grant usage on schema records to app; grant select, insert, update, delete on records.locks to app")
	require.NoError(t, try(table))

	exec(t, admin, "create schema closed")
	for _, schema := range []string{"missing", "closed", "public"} {
		p := open(t, app, &postgres.Options{TokenSequence: schema + ".tokens"})
		before, err := p.Check(t.Context())
		require.NoError(t, err)
		require.NotEqual(t, "yes", before.Facts["tokens"])
		for _, warning := range before.Warnings {
			follow(schema, warning)
		}
		after, err := p.Check(t.Context())
		require.NoError(t, err)
		require.NotContains(t, fmt.Sprint(after.Warnings), "run:")
		require.NoError(t, core.WriteValue(t.Context(), acquire(t, p.NewLock(schema)), "text"))
	}
}

// A keyword without a value, as from a variable that is not set, takes the next pair for its value.
func TestNoConstructorShowsAPassword(t *testing.T) {
	pg := server(t, testenv.PostgresConfig{})
	pairs := fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=postgres sslmode=disable ", pg.Port())
	forEachConstructor(t, func(t *testing.T, c constructor, try func(string) error) {
		wrong := []string{pairs + "user=app,password=hunter2", pairs + "user= password='hunter2'"}
		for _, keyword := range []string{"user", "dbname", "port", "sslmode", "connect_timeout", "work_mem", "options", "target_session_attrs", "token_sequence", "table", "max_holds"} {
			wrong = append(wrong, pairs+keyword+"= password=hunter2")
		}
		if !strings.HasPrefix(c.name, "sqldb.") { // That package never sees the connection string.
			wrong = append(wrong, pairs+"password=my hunter2 dbname=postgres",
				strings.Replace(pg.URL(), "postgres@", url.QueryEscape("app:hunter2")+"@", 1), strings.Replace(pg.URL(), "postgres@", "app;hunter2@", 1))
		}
		for _, dsn := range wrong {
			err := try(dsn)
			assert.Error(t, err, dsn)
			for ; err != nil; err = errors.Unwrap(err) {
				assert.NotContains(t, err.Error(), "hunter2", dsn)
			}
		}
		require.ErrorContains(t, try(pairs+"dbname= password=hunter2"), "write '' for an empty value")
		require.NoError(t, try(pairs+"dbname='' password=hunter2"))
	})
}

func TestAPasswordIsNotLookedUpAsAHost(t *testing.T) {
	config, err := pgx.ParseConfig("host= password=hunter2")
	require.NoError(t, err)
	config.LookupFunc = func(context.Context, string) ([]string, error) { return nil, errors.New("the resolver was asked") }
	require.ErrorContains(t, lockOnce(postgres.New(config, nil)), "the name of the host has a password in it")
}
