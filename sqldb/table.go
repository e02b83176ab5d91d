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

	warn atomic.Pointer[func(context.Context, error)] // reports a danger before the table is created; may be nil
}

// hasSchema reports whether the options name the schema of the table.
func (t *table) hasSchema() bool { return strings.Contains(t.name, ".") }

// needsLookup reports whether the first request must ask the server before the statements can be built: for the
// schema of the table, or for the settings of MySQL.
func (t *table) needsLookup() bool {
	if t.dialect == PostgreSQL {
		return !t.hasSchema()
	}
	return t.dialect == MySQL
}

func (t *table) inSchema(schema string) *statements {
	found := t.dialect.statements(PostgreSQL.identifier(schema)+"."+t.named.table, "")
	found.schema = schema
	return found
}

// noTableRemedy returns the fix for a table that is missing, and that the store has not created.
func (t *table) noTableRemedy() string {
	remedy := "let somebody who may create tables run:\n" + t.createSQL()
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

// resolvePostgres returns the statements for the table that search_path leads to. errNoTable means that there is
// none, and that creating one is safe.
//
// It is called again if the table that was chosen before is gone. Tables of that name that already existed in
// other schemas at that choice are unrelated, and are ignored. One that has appeared since is taken for the same
// table, moved or recreated by another process.
func (s session) resolvePostgres(ctx context.Context) (*statements, error) {
	schemas, visible, err := s.findTables(ctx)
	if err != nil {
		return nil, err
	}
	var ignored []string
	if chosen := s.sql; chosen != nil {
		ignored = chosen.otherSchemas
		schemas = slices.DeleteFunc(schemas, func(schema string) bool { return slices.Contains(ignored, schema) })
		for _, schema := range schemas {
			if s.inSchema(schema).table == chosen.table {
				return chosen, nil // Another request has recreated it.
			}
		}
	}
	if len(schemas) == 0 {
		return nil, errNoTable
	}
	i := slices.Index(schemas, visible)
	if i < 0 {
		return nil, s.hiddenTableError(ctx, schemas)
	}
	found := s.inSchema(visible)
	found.otherSchemas = slices.Concat(ignored, schemas[:i], schemas[i+1:])
	return found, nil
}

// hiddenTableError returns the error for a table that exists only in schemas to which search_path does not lead.
// The error names that table, because creating a second one would let a second holder in. The exception is a new
// store whose search_path asks for separate tables: it gets errNoTable, and so creates its own.
func (s session) hiddenTableError(ctx context.Context, schemas []string) error {
	var path string
	if err := s.row(ctx, postgresPath, &path); err != nil {
		return err
	}
	if s.sql == nil && s.create && separates(path, schemas) {
		return errNoTable
	}
	return errclass.New(core.Misconfigured,
		fmt.Errorf("the table %s.%s exists, but this login does not see it: its search_path leads elsewhere, or it lacks USAGE of the schema", schemas[0], s.name),
		"to share its locks, set %v to %s.%s, and grant the login access; for separate locks, name another schema there", core.Option("Table"), schemas[0], s.name)
}

// separates reports whether somebody has chosen a search_path that leaves out the schemas, as for each tenant
// of a program. The server's default begins with "$user", and separates logins without anybody asking for that.
func separates(path string, schemas []string) bool {
	for i, name := range strings.Split(path, ",") {
		name = strings.Trim(name, `" `)
		isDefault := i == 0 && name == "$user"
		hasTable := slices.ContainsFunc(schemas, func(schema string) bool { return strings.EqualFold(schema, name) })
		if isDefault || hasTable {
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

// restorePostgres looks for the table again in a transaction, and creates it if it is missing and the options allow
// that. Two logins may do so at the same time, each in its own schema. lock is an optional statement that takes an
// advisory lock, so that the second login sees the table of the first.
func (s session) restorePostgres(ctx context.Context, lock ...string) (err error) {
	var plan creation
	if s.create {
		if plan, err = s.planCreation(ctx); err != nil {
			return err
		}
	}
	if err := s.execAll(ctx, slices.Concat(s.named.begin, lock)...); err != nil {
		return err
	}
	found, err := s.resolvePostgres(ctx)
	if errors.Is(err, errNoTable) {
		if !s.create {
			return s.execAll(ctx, commit)
		}
		found = plan.table
		err = s.createPostgres(ctx, plan)
	}
	if err != nil {
		return err
	}
	if err := s.execAll(ctx, commit); err != nil {
		return err
	}
	s.resolved.Store(found)
	return nil
}
