package session

import (
	"context"
	"fmt"
	"strings"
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

// CreateValueTable creates the table of values, and gives it to the owner of the schema or of the
// database if it can, because a role that owns the table cannot be dropped.
func (c *Conn) CreateValueTable(ctx context.Context) error {
	owner, err := ownerOfSchema(ctx, c)
	if err != nil {
		return err
	}
	// The SQL creates the table and then grants rights to it. Concurrent grants fail, so IF NOT EXISTS is left
	// out: only the session that creates the table reaches the grant.
	const failIfExists = ""
	sql := fmt.Sprintf(valueTableSQL, valueTable(c.config.TokenSequence), failIfExists)
	if owner != "" {
		sql += fmt.Sprintf("\nalter table %s owner to %s;", c.valueTable, owner)
	}
	_, err = c.exec(ctx, sql)
	if state := SQLState(err); state == codeUniqueViolation || state == codeDuplicateTable || state == codeDuplicateObject {
		return nil // Another process has created it at the same time.
	}
	return err
}

// ValueTableSQL returns the statements that create the table of values, in the schema of the token
// sequence.
func ValueTableSQL(sequence string) string {
	return fmt.Sprintf(valueTableSQL, valueTable(sequence), "if not exists ")
}

// valueTable returns the quoted name of the table of values.
func valueTable(sequence string) string {
	schema, _, _ := strings.Cut(sequence, ".")
	return quoteSequence(schema + ".distlock_word")
}
