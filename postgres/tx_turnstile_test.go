package postgres

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/distlock/distlock-go/core"
)

// Between two slices a waiting writer holds only the turnstile. The turnstile blocks
// transactions, except one that already has the read lock. A transaction that has passed the
// turnstile does not keep it.
func TestTxReaderWaitsBehindAWriter(t *testing.T) {
	t.Parallel()
	url := os.Getenv("DISTLOCK_TEST_POSTGRES")
	if url == "" {
		if os.Getenv("DISTLOCK_REQUIRE_SERVERS") == "1" {
			t.Fatal("DISTLOCK_TEST_POSTGRES is not set, and DISTLOCK_REQUIRE_SERVERS is")
		}
		t.Skip("DISTLOCK_TEST_POSTGRES is not set: it is the URL of a PostgreSQL server")
	}
	ctx, name := t.Context(), t.Name()+time.Now().String()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	begin := func() pgx.Tx {
		c, err := pgx.Connect(ctx, url)
		must(err)
		t.Cleanup(func() { _ = c.Close(context.WithoutCancel(ctx)) })
		tx, err := c.Begin(ctx)
		must(err)
		return tx
	}
	k, err := defaultOptions.keys(core.KindRWLock, name)
	must(err)
	first, writer, later := begin(), begin(), begin()
	ask := func(sql string) (yes bool) {
		must(writer.QueryRow(ctx, sql, k.Gate).Scan(&yes))
		return yes
	}
	must(AcquireReadTx(ctx, first, name))
	if !ask("select pg_try_advisory_lock($1)") {
		t.Fatal("a reader keeps the turnstile")
	}
	must(AcquireReadTx(ctx, first, name))
	must(TryAcquireReadTx(ctx, first, name))
	if err := TryAcquireReadTx(ctx, later, name); !errors.Is(err, core.ErrNotAcquired) {
		t.Fatalf("an attempt behind the writer: %v", err)
	}
	got := make(chan error, 1)
	go func() { got <- AcquireReadTx(ctx, later, name) }()
	for !ask("select exists (select from pg_locks where not granted and classid::int8 << 32 | objid::int8 = $1)") {
		select {
		case err := <-got:
			t.Fatalf("a reader has passed the writer: %v", err)
		case <-time.After(5 * time.Millisecond):
		}
	}
	ask("select pg_advisory_unlock($1)")
	must(<-got)
	if !ask("select pg_try_advisory_lock($1)") {
		t.Error("a reader that has waited keeps the turnstile")
	}
}
