package fencetest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"
	gormmysql "gorm.io/driver/mysql"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/sqldb"
)

// requireFenced lets a holder and then a former one call write, which must try to write and commit even if its fence fails.
func (d *database) requireFenced(t *testing.T, write func(h core.Handle, author string) error) {
	t.Helper()
	d.clear(t)
	lock := memoryLocks(t).NewLock("a")
	old := former(t, lock)
	require.NoError(t, write(acquire(t, lock), "next"))
	require.ErrorIs(t, write(old, "late"), core.ErrLost)
	require.Equal(t, []string{"next"}, d.authors(t))
}

func insertBy(author string) string {
	return fmt.Sprintf("INSERT INTO entries VALUES (0, '%s')", author)
}

// An entry is GORM's model of the table entries.
type entry struct {
	N      int
	Author string

	hook func(*gorm.DB) error // or nil
}

func (e *entry) BeforeCreate(tx *gorm.DB) error {
	if e.hook == nil {
		return nil
	}
	return e.hook(tx)
}

func TestFenceWithGORM(t *testing.T) {
	for _, kind := range []string{"pgx-stdlib", "mariadb"} {
		for _, prepared := range []string{"never", "config", "session"} {
			t.Run(kind+"/"+prepared, func(t *testing.T) {
				d := newClient(t, kind).openFor(t)
				dialector := gormpostgres.New(gormpostgres.Config{Conn: d.db})
				if d.Dialect == sqldb.MySQL {
					dialector = gormmysql.New(gormmysql.Config{Conn: d.db})
				}
				db, err := gorm.Open(dialector, &gorm.Config{PrepareStmt: prepared == "config", Logger: logger.Discard})
				require.NoError(t, err)
				fenceWithGORM(t, d, db.Session(&gorm.Session{PrepareStmt: prepared == "session"}))
			})
		}
	}
}

func fenceWithGORM(t *testing.T, d *database, db *gorm.DB) {
	fence := func(h core.Handle) func(*gorm.DB) error {
		return func(tx *gorm.DB) error {
			return sqldb.FenceOn(t.Context(), tx.Statement.ConnPool, d.Dialect, h, "entries")
		}
	}
	create := func(author string) func(*gorm.DB) error {
		return func(tx *gorm.DB) error { return tx.Create(&entry{Author: author}).Error }
	}
	h := acquire(t, memoryLocks(t).NewLock("a"))
	require.ErrorContains(t, db.Transaction(fence(h)), sqldb.FenceSQL(d.Dialect), "the statement cannot be prepared")
	d.createTables(t)
	require.ErrorIs(t, fence(h)(db), core.ErrInvalid)
	require.ErrorIs(t, db.Connection(fence(h)), core.ErrInvalid)
	require.ErrorIs(t, db.Session(&gorm.Session{SkipDefaultTransaction: true}).Create(&entry{hook: fence(h)}).Error, core.ErrInvalid)

	for name, write := range map[string]func(core.Handle, string) error{
		"Transaction": func(h core.Handle, author string) error {
			return db.Transaction(func(tx *gorm.DB) error { return errors.Join(fence(h)(tx), create(author)(tx)) })
		},
		"hook": func(h core.Handle, author string) error {
			return db.Transaction(func(tx *gorm.DB) error { return tx.Create(&entry{Author: author, hook: fence(h)}).Error })
		},
		"hook in the default transaction": func(h core.Handle, author string) error {
			var fenced error // GORM keeps only the text of this error, because its own rollback then fails.
			created := db.Create(&entry{Author: author, hook: func(tx *gorm.DB) error {
				fenced = fence(h)(tx)
				return fenced
			}})
			return errors.Join(fenced, created.Error)
		},
		"nested write": func(h core.Handle, author string) error {
			tx := db.Begin()
			return errors.Join(fence(h)(tx), tx.Transaction(create(author)), tx.Commit().Error)
		},
		"nested fence": func(h core.Handle, author string) error {
			tx := db.Begin()
			return errors.Join(create(author)(tx), tx.Transaction(fence(h)), tx.Commit().Error)
		},
		"nested rollback": func(h core.Handle, author string) error {
			tx := db.Begin()
			err := fence(h)(tx)
			_ = tx.Transaction(func(tx *gorm.DB) error { return errors.Join(create("undone")(tx), errors.New("failed")) })
			return errors.Join(err, create(author)(tx), tx.Commit().Error)
		},
	} {
		t.Run(name, func(t *testing.T) { d.requireFenced(t, write) })
	}
}

// sqlDBTX and pgxDBTX have the methods of the interfaces that sqlc generates.
type (
	sqlDBTX interface {
		ExecContext(context.Context, string, ...any) (sql.Result, error)
		PrepareContext(context.Context, string) (*sql.Stmt, error)
		QueryContext(context.Context, string, ...any) (*sql.Rows, error)
		QueryRowContext(context.Context, string, ...any) *sql.Row
	}
	pgxDBTX interface {
		Exec(context.Context, string, ...any) (pgconn.CommandTag, error)
		Query(context.Context, string, ...any) (pgx.Rows, error)
		QueryRow(context.Context, string, ...any) pgx.Row
	}
)

func TestFenceWithSqlxAndSqlc(t *testing.T) {
	eachDatabase(t, func(t *testing.T, d *database) {
		db := sqlx.NewDb(d.db, d.Driver)
		for _, as := range []func(*sqlx.Tx) sqldb.Querier{
			func(tx *sqlx.Tx) sqldb.Querier { return sqlx.ExtContext(tx) },
			func(tx *sqlx.Tx) sqldb.Querier { return sqlDBTX(tx.Tx) },
		} {
			d.requireFenced(t, func(h core.Handle, author string) error {
				tx := db.MustBegin()
				fenced := sqldb.FenceOn(t.Context(), as(tx), d.Dialect, h, "entries")
				_, err := tx.Exec(insertBy(author))
				return errors.Join(fenced, err, tx.Commit())
			})
		}
		conn, err := db.Connx(t.Context())
		require.NoError(t, err)
		defer conn.Close()
		h := acquire(t, memoryLocks(t).NewLock("a"))
		for _, other := range []sqldb.Querier{db, db.DB, conn, conn.Conn, nil, (*sqlx.Tx)(nil)} {
			require.ErrorIs(t, sqldb.FenceOn(t.Context(), other, d.Dialect, h, "entries"), core.ErrInvalid, "%T", other)
		}
	})
}

func TestFenceWithSqlcOnPgx(t *testing.T) {
	d := newClient(t, "pgx").openFor(t)
	d.createTables(t)
	d.requireFenced(t, func(h core.Handle, author string) error {
		tx, err := d.pool.Begin(t.Context())
		require.NoError(t, err)
		fenced := postgres.FenceOn(t.Context(), pgxDBTX(tx), h, "entries")
		_, err = tx.Exec(t.Context(), insertBy(author))
		return errors.Join(fenced, err, tx.Commit(t.Context()))
	})
	conn, err := d.pool.Acquire(t.Context())
	require.NoError(t, err)
	defer conn.Release()
	h := acquire(t, memoryLocks(t).NewLock("a"))
	for _, other := range []pgxDBTX{d.pool, conn, conn.Conn(), nil} {
		require.ErrorIs(t, postgres.FenceOn(t.Context(), other, h, "entries"), core.ErrInvalid, "%T", other)
	}
}
