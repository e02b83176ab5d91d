package session

import "context"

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
