// Package pgschema creates the tables and the sequence of distlock so that they are safe beside an application in
// PostgreSQL, and examines those that exist. It never alters an existing object. It is for the backends postgres and
// sqldb, and imports no driver.
//
//   - PostgREST, and so Supabase, serves tables to anonymous callers. On a server that has its login, authenticator, a new
//     table gets a policy that hides the rows from its requests, and from nobody else. Other servers get no
//     row-level security, because pg_dump then fails for a role that may only read.
//   - Logins may rotate, and DROP OWNED drops what an expired one owns. So a new object goes to the owner of its
//     schema or of the database, if the creator inherits that role's rights. A table never goes to a role of PostgREST.
//   - A subscriber of logical replication stops at the first row of a table that it lacks. So a publication that
//     would include a new table is reported first.
package pgschema

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// An Object is a table or a sequence that distlock keeps in a database.
type Object struct {
	Schema   string // without quotes; "" stands for the schema that search_path selects
	Name     string // without quotes
	Sequence bool   // the object is a sequence, and not a table

	// Create is the statement that creates the object, and fails if it exists. That of a sequence may be PL/pgSQL.
	Create string

	// Grant is the statement that lets every role use the object, or "" if privileges decide who may.
	Grant string
}

// A Query runs a query outside a transaction, and returns its rows as text. NULL is "". An error of the
// server must have the method SQLState.
type Query func(sql string) ([][]string, error)

// first returns the first row of a result, which has that many columns. Without a row, found is false and the texts are empty.
func (q Query) first(sql string, columns int) (row []string, found bool, err error) {
	rows, err := q(sql)
	if err != nil || len(rows) == 0 || len(rows[0]) != columns {
		return make([]string, columns), false, err
	}
	return rows[0], true, nil
}

// optional returns the only value of a result, or "" if there is none or the server refuses the query.
func (q Query) optional(sql string) (string, error) {
	row, _, err := q.first(sql, 1)
	if isRefusedQuery(err) {
		return "", nil
	}
	return row[0], err
}

// isRefusedQuery reports whether the server lacks something that a query names, or hides it from the role. Asking
// again would not help.
func isRefusedQuery(err error) bool {
	return hasClass(sqlState(err), "42", "0A", "XX")
}

func hasClass(state string, classes ...string) bool {
	return slices.ContainsFunc(classes, func(class string) bool { return strings.HasPrefix(state, class) })
}

const insufficientPrivilege = "42501"

// A serverError is an error of the server, from pgx or lib/pq.
type serverError interface {
	error
	SQLState() string
}

func sqlState(err error) string {
	if e, ok := errors.AsType[serverError](err); ok {
		return e.SQLState()
	}
	return ""
}

// A serverFacts has the facts that decide how objects are created and examined.
type serverFacts struct {
	genuine            bool // it is PostgreSQL, and not another product with the same protocol
	hasHTTPLayer       bool // it has the login of PostgREST
	publishesBySchemas bool // it knows publications FOR TABLES IN SCHEMA
}

func (q Query) server() (serverFacts, error) {
	row, _, err := q.first(serverSQL(`version() LIKE 'PostgreSQL %'`), 3)
	if sqlState(err) == insufficientPrivilege { // A hardened PostgreSQL hides its version, and its tables must be closed too.
		row, _, err = q.first(serverSQL("true"), 3)
	}
	if isRefusedQuery(err) {
		err = nil
	}
	return serverFacts{genuine: row[0] == "true", hasHTTPLayer: row[1] == "true", publishesBySchemas: row[2] == "true"}, err
}

// ErrPublished matches the warning that a new table will be sent to the subscribers of a publication.
var ErrPublished = errors.New("a subscriber that lacks the table stops at its first row, and then gets no rows of the application either")

// A Creation says how a process creates a table.
type Creation struct {
	grant string
	steps [][]string // the statements of each step apply together or not at all

	// Warning matches [ErrPublished], or is nil. Report it before the table is created.
	Warning error
}

// Finish must follow [Object].Create in the same transaction. So nobody sees the table before it is closed, also if the
// process dies, and only the session that has created the table alters it. exec runs one statement.
//
// A step that the server refuses is left out, because an event trigger may forbid it, or may have given the table away.
// Locks work without it, and a [Check] reports what is missing.
func (c Creation) Finish(exec func(sql string) error) error {
	if c.grant != "" {
		if err := exec(c.grant); err != nil {
			return err
		}
	}
	for _, step := range c.steps {
		if err := attempt(exec, step); err != nil {
			return err
		}
	}
	return nil
}

// attempt runs statements within a transaction, and undoes them if the server refuses one.
func attempt(exec func(sql string) error, statements []string) error {
	if err := exec("SAVEPOINT distlock_step"); err != nil {
		return err
	}
	for _, sql := range statements {
		err := exec(sql)
		if isRefusedStep(err) {
			return exec("ROLLBACK TO SAVEPOINT distlock_step")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isRefusedStep reports whether an error of the server would come again. An event trigger may raise any code, so
// this lists the classes that pass: a lost connection, a deadlock, a lack of resources, a timeout and a shutdown.
func isRefusedStep(err error) bool {
	state := sqlState(err)
	return state != "" && !hasClass(state, "08", "40", "53", "55P03", "57", "58")
}

// Plan asks the server how to create the table. Unlike [Object.SQL], the result needs no PL/pgSQL, and works on
// compatible servers. A catalog that the role may not read counts as empty; the test for PostgREST needs none.
func (o Object) Plan(query Query) (plan Creation, err error) {
	plan.grant = o.Grant
	server, err := query.server()
	if err != nil || !server.genuine {
		return plan, err
	}
	if server.hasHTTPLayer {
		roles, err := query.optional(httpRolesSQL(notCreatorSQL))
		if err != nil {
			return plan, err
		}
		plan.steps = append(plan.steps, []string{o.enableRowSecuritySQL(), o.createPolicySQL()})
		if roles != "" {
			plan.steps = append(plan.steps, []string{o.revokeSQL(roles)})
		}
	}
	heir, err := o.Heir(query)
	if err != nil {
		return plan, err
	}
	if heir != "" {
		plan.steps = append(plan.steps, []string{o.handOverSQL(heir)})
	}
	publications, err := query.optional(o.publicationsSQL(server))
	if publications != "" {
		plan.Warning = fmt.Errorf("the table %s is being created, and the publication %s includes it: %w; "+
			"create the table on each subscriber, by the SQL that distlock doctor or Check prints", o.identifier(), publications, ErrPublished)
	}
	return plan, err
}

// Heir returns the quoted role that would own the object if this role created it: the owner of the schema, or else of the
// database. It returns "" if the object would stay with a creator that is neither.
func (o Object) Heir(query Query) (string, error) {
	return query.optional(o.heirSQL(o.schemaSQL(), "current_user"))
}

// IsRowSecurityError reports whether row-level security has refused a statement. The server has one code for that and for
// a missing privilege, and translates its messages. So this reads the field Routine, in which pgx and lib/pq name the
// function of the server that has failed.
func IsRowSecurityError(err error) bool {
	e, ok := errors.AsType[serverError](err)
	if !ok || e.SQLState() != insufficientPrivilege {
		return false
	}
	fields := reflect.Indirect(reflect.ValueOf(e))
	if fields.Kind() != reflect.Struct {
		return false
	}
	routine := fields.FieldByName("Routine").String()
	return routine == "ExecWithCheckOptions" || routine == "check_enable_rls"
}

// RowSecurityFix returns the fix for a table whose rows the role cannot use because of row-level security.
func (o Object) RowSecurityFix() string {
	return "row-level security keeps this role from the rows of " + o.identifier() + ", and no GRANT changes that. " +
		"The session needs row_security=on, and the login authenticator needs application_name=distlock for SET ROLE. " +
		"To admit the roles that have privileges, but no request of PostgREST, let the table's owner run:\n" +
		script(o.dropPolicySQL(), o.createPolicySQL())
}
