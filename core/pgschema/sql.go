package pgschema

import (
	"fmt"
	"strings"
)

// The SQL of an Object, for PostgreSQL 13 and later. Each column of a query is text, so that no driver and no
// setting changes how it is written.

const hasHTTPLayerSQL = `to_regrole('authenticator') IS NOT NULL`

// serverSQL returns the fields of a serverFacts. genuine is the condition for the first.
func serverSQL(genuine string) string {
	return `SELECT (` + genuine + `)::text, (` + hasHTTPLayerSQL + `)::text, (current_setting('server_version_num')::int >= 150000)::text`
}

// notOverHTTPSQL is false in a request of PostgREST, which sets request.method, and changes from its login to the
// caller's role. Either sign is enough. Grants cannot make that distinction: a program may use the same roles by SET ROLE,
// and no REVOKE takes from one role what PUBLIC has. A caller cannot set application_name, and advisory locks always
// do, so a program may even share the login. As a subquery, the condition is evaluated once for all rows.
const notOverHTTPSQL = `(SELECT coalesce(current_setting('request.method', true), '') = ''
      AND (session_user <> 'authenticator' OR current_user = session_user OR current_setting('application_name') LIKE 'distlock%'))`

// The names of the policies with that condition. The second is for a table that has further policies, which it restricts.
const (
	httpPolicy            = "distlock_not_over_http"
	restrictiveHTTPPolicy = "distlock_never_over_http"
)

// httpRolesSQL returns the list of the roles that PostgREST can use and that meet a condition about r. It leaves out
// those that no policy can bind, which are for trusted callers, such as Supabase's service_role. Without any
// such role there is no row.
func httpRolesSQL(condition string) string {
	return `SELECT string_agg(quote_ident(r.rolname), ', ' ORDER BY r.rolname) FROM pg_catalog.pg_roles r
      WHERE ` + usedOverHTTPSQL("r.oid") + ` AND NOT r.rolbypassrls AND NOT r.rolsuper
        AND ` + condition + ` HAVING count(*) > 0`
}

// usedOverHTTPSQL is true if PostgREST can become the role with that OID. It is NULL on a server without PostgREST.
func usedOverHTTPSQL(role string) string {
	return `pg_has_role(to_regrole('authenticator')::oid, ` + role + `, 'MEMBER')`
}

// notCreatorSQL is true if the role r lacks the rights of the current role.
const notCreatorSQL = `NOT pg_has_role(r.rolname, current_user, 'USAGE')`

// maySetRoleSQL is the privilege of pg_has_role that SET ROLE needs.
const maySetRoleSQL = `CASE WHEN current_setting('server_version_num')::int < 160000 THEN 'MEMBER' ELSE 'SET' END`

// heirSQL returns the role to which the role creator can give an object in a schema, or no row. Both are expressions for
// names. ALTER OWNER demands the conditions about SET and CREATE, and with USAGE the creator keeps its rights.
//
// An object without a grant to PUBLIC does not go to pg_database_owner. Its users would lose it when the database
// gets another owner, as in a restore. A table does not go to a role of PostgREST, because no policy binds an owner.
func (o Object) heirSQL(schema, creator string) string {
	exception := ""
	if o.Grant == "" {
		exception = ` AND pg_get_userbyid(heir) <> 'pg_database_owner'`
	}
	if !o.Sequence {
		exception += "\n        AND " + usedOverHTTPSQL("heir") + " IS NOT TRUE"
	}
	return fmt.Sprintf(`SELECT quote_ident(pg_get_userbyid(heir)) FROM pg_catalog.pg_namespace s, pg_catalog.pg_database d, unnest(ARRAY[s.nspowner, d.datdba]) heir
      WHERE s.nspname = %[1]s AND d.datname = current_database() AND has_schema_privilege(heir, s.oid, 'CREATE')%[3]s
        AND pg_has_role(%[2]s, heir, 'USAGE') AND pg_has_role(%[2]s, heir, `+maySetRoleSQL+`)
      ORDER BY heir = s.nspowner DESC LIMIT 1`, schema, creator, exception)
}

// publicationsSQL returns the list of the publications that include every new table of the object's schema, or NULL.
func (o Object) publicationsSQL(server serverFacts) string {
	sql := `SELECT string_agg(quote_ident(p.pubname), ', ' ORDER BY p.pubname) FROM pg_catalog.pg_publication p WHERE p.puballtables`
	if server.publishesBySchemas {
		sql += ` OR p.oid IN (SELECT pnpubid FROM pg_catalog.pg_publication_namespace JOIN pg_catalog.pg_namespace s ON s.oid = pnnspid
			WHERE s.nspname = ` + o.schemaSQL() + `)`
	}
	return sql
}

// SQL returns what an administrator or a migration runs to create the object, with the same result as
// [Object.Plan]. That is one DO block, which leaves an existing object as it is, and then Grant if there is one.
func (o Object) SQL() string {
	lines := []string{"DECLARE found_name text;", "BEGIN", "  " + o.Create + ";"} // An existing object ends the block here.
	if !o.Sequence {
		lines = append(lines, "  IF "+hasHTTPLayerSQL+" THEN BEGIN", "    "+o.enableRowSecuritySQL()+";", "    "+o.createPolicySQL()+";",
			"  EXCEPTION WHEN OTHERS THEN RAISE WARNING 'the table is not closed to PostgREST: %', SQLERRM; END; END IF;")
	}
	// forEach runs a statement for each value of a query, unless the server refuses either; see [Creation.Finish].
	forEach := func(query, statement string) {
		lines = append(lines,
			"  BEGIN",
			"    FOR found_name IN "+query,
			"    LOOP "+statement+"; END LOOP;",
			"  EXCEPTION WHEN OTHERS THEN NULL; END;")
	}
	forEach(httpRolesSQL(notCreatorSQL), "EXECUTE "+literal(o.revokeSQL(""))+" || found_name")
	forEach(o.heirSQL(o.schemaSQL(), "current_user"), "EXECUTE "+literal(o.handOverSQL(""))+" || found_name")
	if !o.Sequence {
		forEach("SELECT pubname FROM pg_catalog.pg_publication_tables WHERE schemaname = "+o.schemaSQL()+" AND tablename = "+literal(o.Name),
			"RAISE WARNING 'the publication % includes this table: create it on each subscriber before it gets a row', found_name")
	}
	lines = append(lines, "EXCEPTION WHEN duplicate_table THEN NULL;", "END")
	body := strings.Join(lines, "\n")
	tag := "$distlock$"
	for strings.Contains(body, tag) { // A name must not end the block.
		tag = "$x" + tag[1:]
	}
	block := "DO " + tag + " " + body + " " + tag
	if o.Grant == "" {
		return block
	}
	return script(block, o.Grant)
}

func (o Object) enableRowSecuritySQL() string {
	return "ALTER TABLE " + o.identifier() + " ENABLE ROW LEVEL SECURITY"
}

func (o Object) forceRowSecuritySQL() string {
	return "ALTER TABLE " + o.identifier() + " FORCE ROW LEVEL SECURITY"
}

func (o Object) createPolicySQL() string {
	return "CREATE POLICY " + httpPolicy + " ON " + o.identifier() + " USING (" + notOverHTTPSQL + ")"
}

func (o Object) dropPolicySQL() string {
	return "DROP POLICY IF EXISTS " + httpPolicy + " ON " + o.identifier()
}

func (o Object) restrictPoliciesSQL() string {
	return "CREATE POLICY " + restrictiveHTTPPolicy + " ON " + o.identifier() + " AS RESTRICTIVE USING (" + notOverHTTPSQL + ")"
}

// privilegesBeyondPolicies returns the privileges that can do harm in spite of a policy, and that locks work without.
// Default privileges may grant them. A role that may only draw from the sequence cannot make tokens go back.
func (o Object) privilegesBeyondPolicies() string {
	if o.Sequence {
		return "UPDATE"
	}
	return "TRUNCATE, TRIGGER, REFERENCES"
}

// revokeSQL takes those privileges from a list of roles, with which the statement ends.
func (o Object) revokeSQL(roles string) string {
	return "REVOKE " + o.privilegesBeyondPolicies() + " ON " + strings.ToUpper(o.kind()) + " " + o.identifier() + " FROM " + roles
}

// handOverSQL gives the object to a role, with which the statement ends.
func (o Object) handOverSQL(role string) string {
	return "ALTER " + strings.ToUpper(o.kind()) + " " + o.identifier() + " OWNER TO " + role
}

// locateSQL returns the schema of the object and whether the object exists. If it is missing, that is the schema in which it
// would be created, or NULL. Unlike to_regclass, the query needs no right to the schema.
func (o Object) locateSQL() string {
	return `SELECT coalesce(max(n.nspname::text), ` + o.schemaSQL() + `::text), (count(*) > 0)::text FROM ` + o.catalogSQL()
}

// catalogSQL is the FROM and WHERE of a query about the object c in the schema n.
func (o Object) catalogSQL() string {
	inSchema := "pg_table_is_visible(c.oid)"
	if o.Schema != "" {
		inSchema = "n.nspname = " + o.schemaSQL()
	}
	return `pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE c.relname = ` + literal(o.Name) + ` AND ` + inSchema
}

// The columns of examineSQL.
const (
	foundHTTPRoles     = iota // the roles by which PostgREST can read or change the rows, or set the sequence
	foundExcessRoles          // those of its roles that have privilegesBeyondPolicies
	foundRowSecurity          // "true" if that is enabled
	foundOwnerOverHTTP        // "true" if PostgREST can become the owner, and no policy binds the owner
	foundOtherPolicy          // "true" if a policy of somebody else admits a role, and ours does not restrict it
	foundRowsForRole          // which rows the policies give this role: "all", "none" or "some"
	foundLogin                // the quoted owner if that is or was a login, or NULL
	foundHeir                 // the role to which the owner can give the object, or NULL
	foundColumns
)

// examineSQL describes an existing table or sequence. It returns no row for a view.
func (o Object) examineSQL() string {
	const owner = "pg_get_userbyid(c.relowner)"
	const reaches = `(r.rolname !~ '^pg_' OR r.oid = c.relowner) AND has_schema_privilege(r.oid, n.oid, 'USAGE') AND `
	const hasOwnersRights = `pg_has_role(r.oid, c.relowner, 'USAGE')`
	const admits = `p.polpermissive AND p.polname <> '` + httpPolicy + `' AND ` + policyConditionSQL + ` <> 'false'`
	const restricts = `p.polname = '` + restrictiveHTTPPolicy + `'`
	privileges := literal(o.privilegesBeyondPolicies())
	excess := reaches + `has_table_privilege(r.oid, c.oid, ` + privileges + `)`
	open := reaches + `(has_any_column_privilege(r.oid, c.oid, 'SELECT, INSERT, UPDATE') OR has_table_privilege(r.oid, c.oid, 'DELETE'))
		AND (NOT c.relrowsecurity OR (` + hasOwnersRights + ` AND NOT c.relforcerowsecurity)
			OR (` + policyExistsSQL("r.oid", admits) + ` AND NOT ` + policyExistsSQL("r.oid", restricts) + `))`
	if o.Sequence { // Check advises the role that takes locks to get this privilege.
		excess = reaches + `r.rolname <> current_user AND NOT ` + hasOwnersRights + ` AND has_sequence_privilege(r.oid, c.oid, ` + privileges + `)`
		open = excess
	}
	return `SELECT (` + httpRolesSQL(open) + `), (` + httpRolesSQL(excess) + `), c.relrowsecurity::text,
		(` + usedOverHTTPSQL("c.relowner") + ` AND NOT c.relforcerowsecurity)::text,
		(SELECT bool_or(` + admits + `) AND NOT bool_or(` + restricts + `) FROM pg_catalog.pg_policy p WHERE p.polrelid = c.oid)::text,
		` + rowsForRoleSQL() + `,
		(` + owningLoginSQL + `), (` + o.heirSQL("n.nspname", owner) + `)
		FROM ` + o.catalogSQL() + ` AND c.relkind IN ('r', 'p', 'S')`
}

// owningLoginSQL returns the owner of the object c in the schema n, if that is a login that may be dropped. A
// superuser has made the object for others, and the owners of the schema and the database stay. A role that cannot log in
// counts as an expired login if it has an expiry date, or if no other role can use it.
const owningLoginSQL = `SELECT quote_ident(l.rolname) FROM pg_catalog.pg_roles l
	WHERE l.oid = c.relowner AND NOT l.rolsuper AND l.rolname !~ '^pg_' AND l.oid <> n.nspowner
		AND l.oid <> (SELECT datdba FROM pg_catalog.pg_database WHERE datname = current_database())
		AND (l.rolcanlogin OR l.rolvaliduntil IS NOT NULL OR NOT EXISTS (SELECT 1 FROM pg_catalog.pg_roles m
			WHERE m.oid <> l.oid AND NOT m.rolsuper AND (pg_has_role(m.oid, l.oid, 'USAGE') OR pg_has_role(m.oid, l.oid, ` + maySetRoleSQL + `))))`

// policyConditionSQL is the text of the condition of the policy p.
const policyConditionSQL = `coalesce(pg_get_expr(coalesce(p.polqual, p.polwithcheck), p.polrelid), 'false')`

// policyExistsSQL is true if the table c has a policy p that applies to a role, and meets a condition.
func policyExistsSQL(role, condition string) string {
	return `EXISTS (SELECT 1 FROM pg_catalog.pg_policy p, unnest(p.polroles) grantee WHERE p.polrelid = c.oid
		AND CASE WHEN grantee = 0 THEN true ELSE pg_has_role(` + role + `, grantee, 'USAGE') END AND ` + condition + `)`
}

// HidesRowsSQL returns a condition about a row c of pg_class: row-level security is known to keep the current role
// from the rows of that table. The server refuses it if the role may not read pg_policy.
func HidesRowsSQL() string { return "(" + rowsForRoleSQL() + ") = 'none'" }

// rowsForRoleSQL is the column foundRowsForRole. It can judge our own policies and constant ones; any other gives "some".
// A role without privileges counts as having all rows, because policies are not what stops it.
func rowsForRoleSQL() string {
	const verdict = `CASE WHEN p.polname IN ('` + httpPolicy + `', '` + restrictiveHTTPPolicy + `') THEN ` + notOverHTTPSQL + `::text ELSE ` + policyConditionSQL + ` END`
	exists := func(condition string) string { return policyExistsSQL("current_user", condition) }
	// The letters stand for SELECT, INSERT and UPDATE.
	someCommandLacks := func(condition string) string {
		return `EXISTS (SELECT 1 FROM unnest(ARRAY['r', 'a', 'w']) command WHERE NOT ` +
			exists(`p.polpermissive AND p.polcmd::text IN ('*', command) AND `+verdict+condition) + `)`
	}
	restricted := func(condition string) string {
		return exists(`NOT p.polpermissive AND p.polcmd::text <> 'd' AND ` + verdict + condition)
	}
	return `CASE WHEN NOT row_security_active(c.oid) OR NOT has_table_privilege(c.oid, 'SELECT, INSERT, UPDATE') THEN 'all'
		WHEN current_setting('row_security') = 'off' OR ` + someCommandLacks(` <> 'false'`) + ` OR ` + restricted(` = 'false'`) + ` THEN 'none'
		WHEN ` + someCommandLacks(` = 'true'`) + ` OR ` + restricted(` <> 'true'`) + ` THEN 'some' ELSE 'all' END`
}

func (o Object) kind() string {
	if o.Sequence {
		return "sequence"
	}
	return "table"
}

// identifier returns the quoted name, with the schema if that is known.
func (o Object) identifier() string {
	quote := func(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
	if o.Schema == "" {
		return quote(o.Name)
	}
	return quote(o.Schema) + "." + quote(o.Name)
}

// schemaSQL returns an expression for the name of the schema in which the object is created.
func (o Object) schemaSQL() string {
	if o.Schema == "" {
		return "current_schema()"
	}
	return literal(o.Schema)
}

// literal quotes a text, whatever standard_conforming_strings is.
func literal(text string) string {
	quoted := "'" + strings.ReplaceAll(text, "'", "''") + "'"
	if strings.Contains(text, `\`) {
		return "E" + strings.ReplaceAll(quoted, `\`, `\\`)
	}
	return quoted
}

// script returns statements for an administrator, each on a new line.
func script(statements ...string) string { return strings.Join(statements, ";\n") + ";" }
