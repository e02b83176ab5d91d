package pgschema

import (
	"fmt"
	"strings"

	"github.com/distlock/distlock-go/core"
)

// A Check adds to a report what is wrong with the objects of distlock in one database. It only reads catalogs.
// On a server that is not PostgreSQL it finds nothing.
type Check struct {
	query  Query
	report *core.Report
	server serverFacts
}

// NewCheck asks the server what it is. The report must have a map of facts.
func NewCheck(query Query, report *core.Report) (*Check, error) {
	server, err := query.server()
	return &Check{query: query, report: report, server: server}, err
}

// Findings are what a caller of [Check.Examine] acts on.
type Findings struct {
	Schema  string // in which the object is, or would be created; "" if that is unknown
	Missing bool   // the object is known not to exist
	Hidden  bool   // row-level security keeps this role from the rows

	// Publications lists those that include the existing table, or is "".
	Publications string

	// OwnerFix names a login that owns the object, and has the SQL that lets other logins use it. Otherwise it is "".
	OwnerFix string
}

// Examine warns if the object is open to the callers of PostgREST, or if row-level security hides it from this role. It
// gives advice if a login owns the object, or a publication includes it, because either may be as intended.
func (c *Check) Examine(o Object) (found Findings, err error) {
	if !c.server.genuine {
		return found, nil
	}
	location, _, err := c.query.first(o.locateSQL(), 2)
	if err != nil {
		return found, c.notChecked(o, err)
	}
	found.Schema = location[0]
	found.Missing = location[1] != "true"
	if found.Missing {
		return found, nil
	}
	o = o.in(found.Schema)
	row, exists, err := c.query.first(o.examineSQL(), foundColumns)
	if !exists {
		return found, c.notChecked(o, err)
	}
	found.Hidden = row[foundRowsForRole] == "none"
	c.warnIfOpen(o, row)
	c.warnIfHidden(o, row[foundRowsForRole])
	if login := row[foundLogin]; login != "" {
		found.OwnerFix = o.ownerFix(login, row[foundHeir])
		c.report.Advice = append(c.report.Advice, found.OwnerFix)
	}
	if o.Sequence { // No publication of tables includes it.
		return found, nil
	}
	found.Publications, err = c.publications(o)
	if found.Publications != "" {
		c.report.Advice = append(c.report.Advice, fmt.Sprintf("the publication %s includes the table %s, and %v. "+
			"Unless that has been done, run this on each subscriber:\n%s", found.Publications, o.identifier(), ErrPublished, o.replicationScript()))
	}
	return found, err
}

// ownerFix returns the advice for an object that a login owns. heir is "" if the login can give it to no role.
func (o Object) ownerFix(login, heir string) string {
	who := "let that login or a superuser run"
	if heir == "" {
		heir = "permanent_role"
		who = "choose a permanent role whose rights they all inherit, and let a superuser run this with its name"
	}
	return fmt.Sprintf("the %s %s belongs to the login %s, so other logins may be denied, and DROP OWNED of that login drops it. "+
		"If logins rotate, %s:\n%s", o.kind(), o.identifier(), login, who, script(o.handOverSQL(heir)))
}

// WarnBeforeCreation warns if a publication would include a table that is missing, and adds the fact "publication". It
// returns the warning, or "". After a warning the caller must not create the table. schema is that of the table's findings.
func (c *Check) WarnBeforeCreation(o Object, schema string) (warning string, err error) {
	o = o.in(schema)
	publications, err := c.publications(o)
	if publications == "" {
		return "", err
	}
	warning = fmt.Sprintf("the table %s does not exist yet, and the publication %s would include it: %v. "+
		"Run this on each subscriber first, and then in this database:\n%s", o.identifier(), publications, ErrPublished, o.replicationScript())
	c.report.Facts["publication"] = publications
	c.report.Warnf("%s", warning)
	return warning, nil
}

// publications returns the list of the publications that include each table of the object's schema, or "".
func (c *Check) publications(o Object) (string, error) {
	row, _, err := c.query.first(o.publicationsSQL(c.server), 1)
	return row[0], c.notChecked(o, err)
}

// notChecked reports a query that the server has refused, and returns any other error. Where strangers may reach the
// object, a check that cannot tell is a warning.
func (c *Check) notChecked(o Object, err error) error {
	if !isRefusedQuery(err) {
		return err
	}
	c.report.Facts["catalogs"] = "owners, policies and publications were not all checked: " + err.Error()
	if c.server.hasHTTPLayer {
		c.report.Warnf("this role cannot tell whether the %s %s is open to the callers of PostgREST: %v; check with another role", o.kind(), o.identifier(), err)
	}
	return nil
}

// warnIfOpen warns of an object that PostgREST serves. row is that of examineSQL.
func (c *Check) warnIfOpen(o Object, row []string) {
	if row[foundHTTPRoles] == "" {
		return
	}
	var fix []string
	caveat := ""
	harm := "read or change its rows"
	if o.Sequence {
		harm = "set it, so that fencing tokens go back"
	} else {
		fix = o.closingSQL(row)
		caveat = "First see that your programs have row_security=on, and application_name=distlock if they log in as authenticator and change their role. "
	}
	if roles := row[foundExcessRoles]; roles != "" {
		fix = append(fix, o.revokeSQL(roles))
	}
	c.report.Warnf("the %s %s is open to the callers of PostgREST or Supabase, who may be anonymous: the roles %s may %s. %sLet its owner run:\n%s",
		o.kind(), o.identifier(), row[foundHTTPRoles], harm, caveat, script(fix...))
}

// closingSQL returns the statements that hide the rows of an open table from requests. row is that of examineSQL.
func (o Object) closingSQL(row []string) (statements []string) {
	ownerOverHTTP := row[foundOwnerOverHTTP] == "true"
	if row[foundRowSecurity] != "true" || ownerOverHTTP { // The policy comes first, so that running programs are never shut out.
		statements = append(statements, o.dropPolicySQL(), o.createPolicySQL(), o.enableRowSecuritySQL())
	}
	if ownerOverHTTP { // Another owner would shut out the logins that have their rights from this one.
		statements = append(statements, o.forceRowSecuritySQL())
	}
	if row[foundOtherPolicy] == "true" {
		statements = append(statements, o.restrictPoliciesSQL())
	}
	return statements
}

// warnIfHidden reports what policies leave of a table. rows is the column foundRowsForRole.
func (c *Check) warnIfHidden(o Object, rows string) {
	switch rows {
	case "none":
		c.report.Warnf("%s", o.RowSecurityFix())
	case "some":
		c.report.Advice = append(c.report.Advice, "row-level security of "+o.identifier()+" has a policy that was not checked; "+
			"all processes that share locks must be able to read and write the same rows")
	}
}

// in returns the object with the schema that the server has found for it. A script then means the same for any search_path.
func (o Object) in(schema string) Object {
	if o.Schema != "" {
		return o
	}
	unqualified := o.identifier()
	o.Schema = schema
	if !strings.Contains(o.Create, unqualified) {
		unqualified = o.Name
	}
	o.Create = strings.Replace(o.Create, unqualified, o.identifier(), 1)
	return o
}

// replicationScript creates the table on either side of a publication.
func (o Object) replicationScript() string {
	return script(strings.TrimSuffix(o.SQL(), ";")) +
		"\n-- A subscriber needs the table's schema too. It copies the rows only after ALTER SUBSCRIPTION ... REFRESH PUBLICATION."
}
