//go:build unix

package schematest

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/pgschema"
	"github.com/distlock/distlock-go/postgres"
)

// newPublisher returns a database that publishes all its tables.
func newPublisher(t *testing.T) database {
	d := newDatabase(t, map[string]string{"wal_level": "logical"})
	d.exec("postgres", "create table orders (id int primary key); create publication everything for all tables")
	return d
}

func TestTheSQLOfCheckKeepsASubscriberGoing(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		from := newPublisher(t)
		to := newDatabase(t, nil)
		to.exec("postgres", "create table orders (id int primary key)")
		to.exec("postgres", "create subscription copy connection '"+from.url("postgres", "")+"' publication everything")

		report := from.check("app", where.params)
		require.False(t, from.exists(where.table), "Check has created the table")
		require.Equal(t, "everything", report.Facts["publication"])
		sql := sqlOf(t, about(t, report.Warnings, "publication everything"))
		to.exec("app", sql)
		from.exec("app", sql)

		report = from.check("app", where.params)
		require.Empty(t, report.Warnings)
		about(t, report.Advice, "publication everything")
		require.NoError(t, runJob(t.Context(), from.open("app", where.params), "job"))
		arrives := func(id string) {
			from.exec("postgres", "insert into orders values ("+id+")")
			require.Eventually(t, func() bool { return to.text("select id from orders where id = "+id) == id }, time.Minute, 20*time.Millisecond)
		}
		arrives("1") // This row may be a part of the first copy.
		arrives("2")
	})
}

func TestAProgramWarnsBeforeItCreatesAPublishedTable(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newPublisher(t)
		warnings := 0
		observer := &watcher{warned: func(err error) {
			warnings++
			assert.ErrorIs(t, err, pgschema.ErrPublished)
			assert.ErrorContains(t, err, "everything")
			assert.False(t, d.exists(where.table), "the warning comes too late")
		}}
		for _, name := range []string{"creates the table", "finds it"} {
			p := d.openObserved("app", where.params, observer)
			require.NoError(t, runJob(t.Context(), p, name))
			require.NoError(t, p.Close())
			require.Equal(t, 1, warnings)
		}
	})
}

func TestAPublicationOfASchema(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, map[string]string{"wal_level": "logical"})
	d.exec("postgres", "create table orders (id int primary key); create publication chosen for table orders")
	bySchema := d.text("select current_setting('server_version_num')::int >= 150000") == "true"
	if bySchema {
		d.exec("postgres", `create publication "of locks" for tables in schema locks`)
	}
	for _, where := range places() {
		want := ""
		if bySchema && strings.HasPrefix(where.table, "locks.") {
			want = `"of locks"`
		}
		require.Equal(t, want, d.check("app", where.params).Facts["publication"], where.name)
	}
}

// Advice to create a table would give two tables, and two holders.
func TestAPublicationDoesNotHideATableInAnotherSchema(t *testing.T) {
	t.Parallel()
	d := newPublisher(t)
	_, err := core.Check(t.Context(), d.open("app", "mode=table&no_create=true"))
	require.Contains(t, core.Explain(err).Fix, "publication everything")

	require.NoError(t, runJob(t.Context(), d.open("app", "mode=table&table=locks.distlock_records"), "job"))
	_, err = core.Check(t.Context(), d.open("app", "mode=table"))
	require.ErrorContains(t, err, "locks.distlock_records exists")
}

func TestAMigrationIsWarnedOfAPublication(t *testing.T) {
	t.Parallel()
	d := newPublisher(t)
	config, err := pgx.ParseConfig(d.url("app", ""))
	require.NoError(t, err)
	var notices []string
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { notices = append(notices, n.Message) }
	conn, err := pgx.ConnectConfig(t.Context(), config)
	require.NoError(t, err)
	defer conn.Close(t.Context())
	_, err = conn.Prepare(t.Context(), "migration", postgres.FenceSQL()) // That takes only a single statement.
	require.NoError(t, err)
	_, err = conn.Exec(t.Context(), "migration")
	require.NoError(t, err)
	about(t, notices, "publication everything")
}

// With the option failover, the first row is the marker, which a connection of its own writes.
func TestTheFailoverMarkerWarnsToo(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newPublisher(t)
		params := where.params + "&failover=20s"
		d.check("app", params)
		require.False(t, d.exists(where.table), "Check has created the table")

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		p := d.openObserved("app", params, &watcher{warned: func(err error) {
			if errors.Is(err, pgschema.ErrPublished) {
				cancel()
			}
		}})
		_, err := p.NewLock("a").Acquire(ctx)
		require.ErrorIs(t, err, context.Canceled)
	})
}

// A command that only reads may have created the table, which stops no subscriber yet.
func TestCheckWritesNoFirstRow(t *testing.T) {
	inEachPlace(t, func(t *testing.T, where place) {
		d := newPublisher(t)
		d.exec("app", sqlOf(t, about(t, d.check("app", where.params).Warnings, "publication everything")))
		for _, params := range []string{where.params, where.params + "&failover=20s"} {
			about(t, d.check("app", params).Advice, "publication everything")
			require.Equal(t, "0", d.text("select pg_relation_size('"+where.table+"')"), params)
		}
		require.NoError(t, runJob(t.Context(), d.open("app", where.params), "job"))
		require.NotContains(t, d.check("app", where.params).Facts["locks"], "not tested")
	})
}
