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

// identify sets c.Identity, by which a failover is recognized, if Config.Identify asks for that. It refuses a
// connection through a pooler. dialed is a time just before the connection was opened.
func (d *Dialer) identify(ctx context.Context, c *Conn, dialed time.Time) error {
	if !d.Identify {
		return nil
	}
	row, err := d.readIdentity(ctx, c)
	if permanent(err) {
		return errclass.RefuseFailover("the server hides its identity: "+err.Error(), "allow pg_postmaster_start_time and pg_stat_get_activity, or fence the writes")
	}
	if err != nil {
		return Unavailable(err)
	}
	processAge, _ := strconv.ParseFloat(string(row[1]), 64) // In seconds. After SET ROLE it may be null.
	const toleranceSeconds = 1
	// A pooler shows by a process ID of its own, or by a server process that is older than this connection.
	if c.PID != c.pg.PID() || processAge > time.Since(dialed).Seconds()+toleranceSeconds {
		return RefusePooler()
	}
	started := string(row[0])
	c.Identity = started
	if recovery := string(row[2]); recovery != "" {
		c.Identity += " " + recovery
		c.Postmaster = started
	}
	return nil
}

// readIdentity returns the row of identitySQL. A hosted server may refuse to show its last recovery. The dialer
// then does without, and asks no more, because the server logs each refusal.
func (d *Dialer) readIdentity(ctx context.Context, c *Conn) ([][]byte, error) {
	const columns = 3
	if !d.recoveryHidden.Load() {
		row, err := c.row(ctx, identitySQL, columns)
		if !permanent(err) {
			return row, err
		}
	}
	row, err := c.row(ctx, identityWithoutRecoverySQL, columns)
	if err == nil {
		d.recoveryHidden.Store(true)
	}
	return row, err
}

// ReadMarker returns the failover marker, which is empty if there is no table, and the time of the server.
func (c *Conn) ReadMarker(ctx context.Context) (string, time.Time, error) {
	const columns = 2 // the time in microseconds, and the marker in hex
	row, err := c.row(ctx, fmt.Sprintf(readMarkerSQL, c.valueTable), columns)
	if state := SQLState(err); state == CodeNoSuchTable || state == CodeNoSuchSchema {
		row, err = c.row(ctx, noMarkerSQL, columns) // This reads only the time.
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
