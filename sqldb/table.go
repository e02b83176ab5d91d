package sqldb

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

var errNoTable = errors.New("the table of locks does not exist")

// A table is what a store knows about its table of locks.
type table struct {
	dialect  Dialect
	name     string                     // as the options have it
	named    *statements                // for that name
	create   bool                       // a missing table may be created
	resolved atomic.Pointer[statements] // with the table's schema; nil until the table has been located
	key      keyGuard
}

// hasSchema reports whether the options name the schema of the table.
func (t *table) hasSchema() bool { return strings.Contains(t.name, ".") }

func (t *table) inSchema(schema string) *statements {
	return t.dialect.statements(PostgreSQL.identifier(schema)+"."+t.named.table, "")
}

// noTableRemedy returns the fix for a table that is missing, and that the store has not created.
func (t *table) noTableRemedy() string {
	remedy := "let somebody who may create tables run:\n" + t.named.create
	if t.hasSchema() {
		remedy = "see that the table's schema exists, and " + remedy
	}
	if !t.create {
		remedy = "this process creates no table; take a lock in one that does, or " + remedy
	}
	return remedy
}

// resolve asks the database which table the name means, and returns the statements for it. These name
// the schema, so a later SET search_path or USE on a shared connection cannot lead them to another table.
// If several requests do this at once, the first result counts.
func (s session) resolve(ctx context.Context) (*statements, error) {
	resolve := s.resolvePostgres
	if s.dialect == MySQL {
		resolve = s.resolveMySQL
	}
	found, err := resolve(ctx)
	if err != nil {
		return nil, err
	}
	s.resolved.CompareAndSwap(nil, found)
	return s.resolved.Load(), nil
}

// resolvePostgres finds the table that search_path leads to. If there is none, but another schema has one,
// the error names that: a second table would let a second holder in. The exception is a search_path that asks
// for separate tables.
//
// If the table that was chosen before is gone, the other tables that existed then do not count. One that
// has appeared since does: it is the same table, moved or recreated by another process.
func (s session) resolvePostgres(ctx context.Context) (*statements, error) {
	schemas, visible, err := s.findTables(ctx)
	var others []string
	if s.sql != nil {
		others = s.sql.otherSchemas
		schemas = slices.DeleteFunc(schemas, func(schema string) bool { return slices.Contains(others, schema) })
	}
	for _, schema := range schemas {
		if s.sql != nil && s.inSchema(schema).table == s.sql.table {
			return s.sql, err // Another request has recreated it.
		}
	}
	switch i := slices.Index(schemas, visible); {
	case err != nil:
		return nil, err
	case i >= 0:
		found := s.inSchema(visible)
		found.otherSchemas = slices.Concat(others, schemas[:i], schemas[i+1:])
		return found, nil
	case len(schemas) == 0:
		return nil, errNoTable
	}
	var path string
	if err := s.row(ctx, postgresPath, &path); err != nil {
		return nil, err
	}
	if s.sql == nil && s.create && separates(path, schemas) {
		return nil, errNoTable
	}
	return nil, errclass.New(core.Misconfigured,
		fmt.Errorf("the table %s.%s exists, but this login does not see it: its search_path leads elsewhere, or it lacks USAGE of the schema", schemas[0], s.name),
		"to share its locks, set %v to %s.%s, and grant the login access; for separate locks, name another schema there", core.Option("Table"), schemas[0], s.name)
}

// separates reports whether somebody has chosen a search_path that leaves out the schemas, as for each tenant
// of a program. The server's default begins with "$user", and separates logins without anybody asking for that.
func separates(path string, schemas []string) bool {
	for i, name := range strings.Split(path, ",") {
		name = strings.Trim(name, `" `)
		if i == 0 && name == "$user" || slices.ContainsFunc(schemas, func(schema string) bool { return strings.EqualFold(schema, name) }) {
			return false
		}
	}
	return true
}

// findTables returns the schemas of PostgreSQL that have a table of locks with the store's name, and the
// one that search_path leads to, or "".
func (s session) findTables(ctx context.Context) (schemas []string, visible string, err error) {
	err = s.query(ctx, func(rows *sql.Rows) error {
		var schema string
		var isVisible sql.NullBool // NULL: it was dropped just now.
		err := rows.Scan(&schema, &isVisible)
		if isVisible.Valid {
			schemas = append(schemas, schema)
		}
		if isVisible.Bool {
			visible = schema
		}
		return err
	}, fmt.Sprintf(postgresTables, s.name))
	return schemas, visible, err
}

// restorePostgres creates the table if resolvePostgres finds none. Two logins may do so at the same time, each
// in its own schema; the lock makes the second login see the table of the first. A table that was dropped is
// recreated in the same schema.
func (s session) restorePostgres(ctx context.Context, lock ...string) error {
	if err := s.execAll(ctx, slices.Concat(s.named.begin, lock)...); err != nil {
		return err
	}
	found, err := s.resolvePostgres(ctx)
	if errors.Is(err, errNoTable) {
		if !s.create {
			return s.execAll(ctx, commit)
		}
		found, err = s.createPostgres(ctx)
	}
	if err == nil {
		err = s.execAll(ctx, commit)
	}
	if err == nil {
		s.resolved.Store(found)
	}
	return err
}

func (s session) createPostgres(ctx context.Context) (*statements, error) {
	table := s.sql
	if table == nil {
		var schema sql.NullString
		if err := s.row(ctx, postgresSchema, &schema); err != nil {
			return nil, err
		}
		if table = s.named; schema.Valid { // Without a schema, the server's error says so.
			table = s.inSchema(schema.String)
		}
	}
	return table, s.execAll(ctx, table.create)
}
