package sqldb

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/pgschema"
	"github.com/distlock/distlock-go/core/record"
)

// On PostgreSQL the table shares its database with an HTTP layer, other logins and replication.
// pgschema.Object says what follows from that.

var _ record.Creator = (*Store)(nil)

// WarnBy implements [record.Creator]. The warning is about a publication that includes a new table of PostgreSQL.
func (s *Store) WarnBy(warn func(context.Context, error)) { s.warn.Store(&warn) }

// object describes the table of PostgreSQL that the statements name.
func (t *table) object(named *statements) pgschema.Object {
	schema, name, hasSchema := strings.Cut(t.name, ".")
	if !hasSchema {
		schema = named.schema
		name = t.name
	}
	return pgschema.Object{Schema: schema, Name: name, Create: named.create}
}

// createSQL returns the statement by which an administrator creates the table.
func (t *table) createSQL() string {
	if t.dialect == PostgreSQL {
		return t.object(t.named).SQL()
	}
	return t.named.create
}

// textQuery returns a function that runs queries on the session's connection.
func (s session) textQuery(ctx context.Context) pgschema.Query {
	return func(text string) ([][]string, error) {
		rows, _, err := s.texts(ctx, text)
		return rows, err
	}
}

// A creation says where and how a missing table of PostgreSQL is created.
type creation struct {
	table *statements
	plan  pgschema.Creation
}

// placeOfTable returns the statements for a table that is to be created. A table that was dropped is recreated in the same
// schema; a new one goes into the current schema.
func (s session) placeOfTable(ctx context.Context) (*statements, error) {
	if s.sql != nil {
		return s.sql, nil
	}
	var schema sql.NullString
	err := s.row(ctx, postgresSchema, &schema)
	if !schema.Valid { // Without a schema, the server's error at the creation says so.
		return s.named, err
	}
	return s.inSchema(schema.String), err
}

// planCreation prepares the creation of the table, and warns if that may stop a subscriber. It must run outside a
// transaction, because the server may refuse some of its queries.
func (s session) planCreation(ctx context.Context) (creation, error) {
	table, err := s.placeOfTable(ctx)
	if err != nil {
		return creation{}, err
	}
	plan, err := s.object(table).Plan(s.textQuery(ctx))
	if warn := s.warn.Load(); warn != nil && plan.Warning != nil {
		(*warn)(ctx, plan.Warning)
	}
	return creation{table: table, plan: plan}, err
}

// createPostgres creates the table within a transaction, unless its name is taken. If another session creates it at the
// same time, the CREATE fails. So the further steps never alter a table of somebody else.
func (s session) createPostgres(ctx context.Context, c creation) error {
	object := s.object(c.table)
	taken := false
	err := s.query(ctx, func(*sql.Rows) error {
		taken = true
		return nil
	}, postgresNameTaken, []byte(object.Schema), []byte(object.Name))
	if err != nil || taken {
		return err
	}
	if err := s.execAll(ctx, c.table.create); err != nil {
		return err
	}
	return c.plan.Finish(func(text string) error { return s.execAll(ctx, text) })
}

// creationLimit is how long a process that stops while it creates the table can keep others from creating it.
const creationLimit = 30 * time.Second

// createInSchema creates a table of PostgreSQL whose schema the options name.
func (s session) createInSchema(ctx context.Context) error {
	c, err := s.planCreation(ctx)
	if err != nil {
		return err
	}
	if err := s.execAll(ctx, slices.Concat(s.named.begin, []string{postgresLimits(creationLimit)})...); err != nil {
		return err
	}
	if err := s.createPostgres(ctx, c); err != nil {
		return err
	}
	return s.execAll(ctx, commit)
}

// ExamineBeforeUse implements [record.Creator]. On PostgreSQL it reports what [pgschema.Check] finds for the table
// of locks and that of [Fence]. The store is not ready while a "publication" would include the missing table of locks,
// or includes the empty one. It is an error if row-level security, or the login that owns the table, keeps this role out.
func (s *Store) ExamineBeforeUse(ctx context.Context) (report *core.Report, ready bool, err error) {
	if s.dialect != PostgreSQL {
		return nil, true, nil
	}
	err = s.retry(ctx, locating, func(c session) (err error) {
		report = &core.Report{Facts: make(map[string]string)} // A retry starts afresh.
		ready, err = c.examineTables(ctx, report)
		return err
	})
	if errors.Is(err, core.ErrUnavailable) { // That error has its class and fix already.
		return nil, false, err
	}
	return report, ready, s.explain(err)
}

// examineTables is ExamineBeforeUse on one connection.
func (s session) examineTables(ctx context.Context, report *core.Report) (ready bool, err error) {
	table, err := s.locatePostgres(ctx)
	if err != nil {
		return false, err
	}
	check, err := pgschema.NewCheck(s.textQuery(ctx), report)
	if err != nil {
		return false, err
	}
	if _, err := check.Examine(driver.PostgresFenceObject()); err != nil {
		return false, err
	}
	object := s.object(table)
	found, err := check.Examine(object)
	switch {
	case err != nil:
		return false, err
	case found.Missing:
		return s.examineCreation(check, object, report)
	case found.Hidden:
		return false, errclass.New(core.Denied, fmt.Errorf("this role cannot use the rows of %s", table.table), "%s", object.RowSecurityFix())
	case found.OwnerFix != "":
		err := s.row(ctx, fmt.Sprintf(postgresNoRows, table.table))
		if classify(s.dialect, err) == noPermission {
			return false, errclass.New(core.Denied, s.scrub(err), "%s", found.OwnerFix)
		}
	}
	if found.Publications != "" {
		return s.examinePublished(ctx, table, report)
	}
	return true, nil
}

// examinePublished reports whether a check may write to a table that a publication includes. It must not write the
// first row, which would stop a subscriber that lacks the table.
func (s session) examinePublished(ctx context.Context, table *statements, report *core.Report) (ready bool, err error) {
	err = s.query(ctx, func(*sql.Rows) error {
		ready = true
		return nil
	}, fmt.Sprintf(postgresAnyRow, table.table))
	if !ready {
		report.Facts["locks"] = "not tested, because that would write the first row of a published table"
	}
	return ready, err
}

// locatePostgres returns the statements for the table, or for the place where it would be created. It changes nothing.
func (s session) locatePostgres(ctx context.Context) (*statements, error) {
	if s.hasSchema() {
		return s.named, nil
	}
	table, err := s.resolvePostgres(ctx)
	if errors.Is(err, errNoTable) {
		return s.placeOfTable(ctx)
	}
	return table, err
}

// examineCreation reports whether the missing table may be created for a check.
func (s session) examineCreation(check *pgschema.Check, object pgschema.Object, report *core.Report) (ready bool, err error) {
	warning, err := check.WarnBeforeCreation(object, object.Schema)
	switch {
	case warning == "":
		return true, err
	case !s.create:
		return false, errclass.New(core.Misconfigured, errNoTable, "%s", warning)
	}
	report.Facts["locks"] = "not tested, because that would create the table"
	return false, nil
}
