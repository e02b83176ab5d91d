package session

import (
	"context"

	"github.com/distlock/distlock-go/core/driver"
)

// ValueKey returns the key of the table of values, which is in the schema of that sequence.
func ValueKey(sequence string) driver.UniqueKey {
	return driver.UniqueKey{Table: valueTable(sequence), Column: "lock", Order: "token"}
}

// MissingKey returns the error for a table without its key.
func MissingKey(key driver.UniqueKey) error { return key.Missing(key.PostgresRepairSQL()) }

// ProbeKey returns the server's error if the table lacks the key, does not exist, or is closed to this role.
func (c *Conn) ProbeKey(ctx context.Context, key driver.UniqueKey) error {
	_, err := c.exec(ctx, key.ProbeSQL())
	return err
}

// GreatestFence returns the row of distlock_fence with the greatest token, which is empty if the table is.
func (c *Conn) GreatestFence(ctx context.Context) (driver.FenceRow, error) {
	rows, err := c.rows(ctx, driver.GreatestFenceSQL, 2)
	if len(rows) == 0 {
		return driver.FenceRow{}, err
	}
	return driver.FenceRow{Resource: string(rows[0][0]), Token: string(rows[0][1])}, nil
}
