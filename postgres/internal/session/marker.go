package session

import (
	"context"
	"encoding/hex"
	"fmt"
	"strconv"
	"time"

	"github.com/distlock/distlock-go/core/errclass"
)

// The marker of driver.Failover is a row of the table of values. The keys of all other rows are numbers.

// RefusePooler returns the error for the option Failover behind a pooler.
func RefusePooler() error {
	return errclass.RefuseFailover("a pooler keeps its connections to a former primary",
		"connect to the server directly; or leave the option out, let commits wait for every standby that can be promoted, and "+TableRemedy)
}

// identify reads the identity of the server, if Config.Identify asks for that. dialed is a time before the connection
// began. A server process that is older belongs to a pooler, even if that passes on its process ID.
func (c *Conn) identify(ctx context.Context, dialed time.Time) error {
	if !c.config.Identify {
		return nil
	}
	row, err := c.row(ctx, identitySQL, 2)
	if permanent(err) {
		return errclass.RefuseFailover("the server hides its identity: "+err.Error(), "allow pg_postmaster_start_time and pg_stat_get_activity, or fence the writes")
	}
	if err != nil {
		return Unavailable(err)
	}
	processAge, _ := strconv.ParseFloat(string(row[1]), 64) // In seconds. After SET ROLE it may be null.
	const tolerance = 1                                     // second
	if c.PID != c.pg.PID() || processAge > time.Since(dialed).Seconds()+tolerance {
		return RefusePooler()
	}
	c.Identity = string(row[0]) // the time at which the server has started
	return nil
}

// ReadMarker returns the failover marker, which is empty if there is no table, and the time of the server.
func (c *Conn) ReadMarker(ctx context.Context) (string, time.Time, error) {
	row, err := c.row(ctx, fmt.Sprintf(readMarkerSQL, c.valueTable), 2)
	if state := SQLState(err); state == CodeNoSuchTable || state == CodeNoSuchSchema {
		row, err = c.row(ctx, noMarkerSQL, 2) // This reads only the time.
	}
	if err != nil {
		return "", time.Time{}, err
	}
	now, err := strconv.ParseInt(string(row[0]), 10, 64)
	if err != nil {
		return "", time.Time{}, err
	}
	marker, err := hex.DecodeString(string(row[1]))
	return string(marker), time.UnixMicro(now), err
}

// SwapMarker replaces the marker if it is old, or missing.
func (c *Conn) SwapMarker(ctx context.Context, old, marker string) error {
	_, err := c.exec(ctx, fmt.Sprintf(swapMarkerSQL, c.valueTable, marker, old))
	return err
}

// DeleteMarkerSQL returns the statement that deletes the marker.
func (c *Conn) DeleteMarkerSQL() string { return fmt.Sprintf(deleteMarkerSQL, c.valueTable) }
