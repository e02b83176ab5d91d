package session

import (
	"context"
	"fmt"
	"math"
	"strings"

	"github.com/distlock/distlock-go/core/pgschema"
)

// ValueTable returns the quoted name of the table of values, which is in the schema of that sequence.
func ValueTable(sequence string) string { return valueTable(sequence) }

// FirstRow returns the first row of a query that has that many columns. Without a row, the texts are empty.
func (c *Conn) FirstRow(ctx context.Context, sql string, columns int) ([]string, error) {
	texts := make([]string, columns)
	rows, err := c.rows(ctx, sql, columns)
	if len(rows) > 0 {
		for i, value := range rows[0] {
			texts[i] = string(value)
		}
	}
	return texts, err
}

// Usage is the state of the server's lock table, and the settings that Check reports.
type Usage struct {
	Capacity int // entries of the lock table, which all users of the server share
	InUse    int // entries that are advisory locks, in all databases
	Fsync    bool
	Role     string // the current role, quoted
	Values   bool   // the role can store values
}

// Usage reads the usage of the server.
func (c *Conn) Usage(ctx context.Context) (usage Usage, err error) {
	schema, _, _ := strings.Cut(c.config.TokenSequence, ".")
	row, err := c.row(ctx, fmt.Sprintf(usageSQL, schema), 5)
	if err != nil {
		return usage, Classify(ctx, err)
	}
	usage.Fsync = string(row[2]) != "off"
	usage.Role = string(row[3])
	usage.Values = string(row[4]) == "t"
	_, err = fmt.Sscan(string(row[0])+" "+string(row[1]), &usage.Capacity, &usage.InUse)
	return usage, Unavailable(err)
}

// Query returns a function that runs queries on c.
func (c *Conn) Query(ctx context.Context) pgschema.Query {
	return func(sql string) (rows [][]string, err error) {
		results, err := c.exec(ctx, sql)
		if err != nil || len(results) == 0 {
			return nil, err
		}
		for _, values := range results[0].Rows {
			row := make([]string, len(values))
			for i, value := range values {
				row[i] = string(value)
			}
			rows = append(rows, row)
		}
		return rows, nil
	}
}

// CreateValueTable creates the table of values, as [pgschema.Object] describes. It calls warn first if the
// table may stop a subscriber.
func (c *Conn) CreateValueTable(ctx context.Context, warn func(context.Context, error)) error {
	table := ValueObject(c.config.TokenSequence)
	plan, err := table.Plan(c.Query(ctx))
	if err != nil {
		return err
	}
	if plan.Warning != nil {
		warn(ctx, plan.Warning)
	}
	exec := func(sql string) error {
		_, err := c.exec(ctx, sql)
		return err
	}
	err = exec(beginCreationSQL + table.Create)
	if err == nil {
		err = plan.Finish(exec)
	}
	if err == nil {
		return exec("commit")
	}
	_ = exec("rollback") // If that fails, so does the connection.
	if state := SQLState(err); state == codeUniqueViolation || state == codeDuplicateTable || state == codeDuplicateObject {
		return nil // Another process has created it at the same time.
	}
	return err
}

// TokenIfPolicyApplies is the token that a read returns if it finds no value, and row-level security may have hidden one.
const TokenIfPolicyApplies = math.MaxUint64

// ValueObject returns the table of values, which is in the schema of that sequence.
func ValueObject(sequence string) pgschema.Object {
	schema, _, _ := strings.Cut(sequence, ".")
	return pgschema.Object{
		Schema: schema,
		Name:   valueTableName,
		Create: fmt.Sprintf(createValueTableSQL, valueTable(sequence)),
		Grant:  fmt.Sprintf(grantValueTableSQL, valueTable(sequence)),
	}
}

// ValueTableSQL returns the statements by which an administrator creates the table of values.
func ValueTableSQL(sequence string) string { return ValueObject(sequence).SQL() }

const valueTableName = "distlock_word"

// valueTable returns the quoted name of the table of values.
func valueTable(sequence string) string {
	schema, _, _ := strings.Cut(sequence, ".")
	return quoteSequence(schema + "." + valueTableName)
}
