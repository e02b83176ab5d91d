package sqldb

import (
	"context"
	"database/sql"

	"github.com/distlock/distlock-go/core/record"
)

// A providerStore is the Store of a [Provider]. Store itself lacks these methods, because they would bypass the Swap
// of a program's type that embeds it.
type providerStore struct{ *Store }

var (
	_ record.FreeSwapper = (*providerStore)(nil)
	_ record.ElasticPool = (*providerStore)(nil)
)

// UsualConns implements [record.ElasticPool]. A program's own *sql.DB has its own rules for idle connections.
func (s *providerStore) UsualConns() int {
	if s.pool.private && !s.pool.direct {
		return usualConns
	}
	return 0
}

// GuessFree implements [record.FreeSwapper]. It reports whether one statement can insert a row, replace a free one or return any other.
//
// On MySQL a client that asks for found rows could not tell a refused upsert from an insert. An insert cannot name the
// unique key there either, so without a read it would grant a held lock after that key was dropped.
func (s *providerStore) GuessFree() bool {
	last := s.key.last.Load()
	return s.dialect == PostgreSQL && last != nil && last.inInsert
}

// SwapFree implements [record.FreeSwapper].
func (s *providerStore) SwapFree(ctx context.Context, key string, old, next record.Record, upTo uint64) (record.Record, bool, error) {
	args := []any{int64(next.Version), value(next), []byte(key), int64(upTo)}
	return s.writeOne(ctx, old, func(c session) (record.Record, bool, error) {
		switch {
		case old.Version != 0: // An update costs the server less than an upsert.
			return c.write(ctx, c.sql.updateFree, args...)
		case s.GuessFree():
			return c.upsertFree(ctx, append([]any{[]byte(key)}, args...)...)
		}
		return c.swap(ctx, key, old, next)
	})
}

// upsertFree returns the row as it was when the statement began, and whether the statement has replaced or inserted it.
func (s session) upsertFree(ctx context.Context, args ...any) (found record.Record, done bool, err error) {
	err = s.query(ctx, func(rows *sql.Rows) error { return s.scan(rows, &found, &done) }, s.sql.upsertFree, args...)
	return found, done, err
}
