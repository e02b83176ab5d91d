package distlock

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/hex"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/postgres"
)

// backgroundConnectTimeout limits a connection that a full *sql.DB opens by itself; see sqldb.PostgresScheme.
const backgroundConnectTimeout = 10 * time.Second

// openPgx gives package sqldb, which brings no driver, the driver of package postgres.
func openPgx(u *lockurl.URL) (*sql.DB, error) {
	pool, err := postgres.PoolConfigFromURL(u)
	if err != nil {
		return nil, err
	}
	config := pool.ConnConfig
	reread := stdlib.OptionBeforeConnect(func(ctx context.Context, c *pgx.ConnConfig) error {
		err := pool.BeforeConnect(ctx, c)
		if _, limited := ctx.Deadline(); !limited && c.ConnectTimeout == 0 {
			c.ConnectTimeout = backgroundConnectTimeout
		}
		return err
	})
	if u.Query.Has("default_query_exec_mode") {
		return stdlib.OpenDB(*config, reread), nil
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeExec // A pooler may lose a prepared statement.
	return sql.OpenDB(preparingConnector{stdlib.GetConnector(*config, reread)}), nil
}

// A preparingConnector makes a [preparingConn] of each connection of pgx.
type preparingConnector struct{ driver.Connector }

// Connect implements driver.Connector.
func (c preparingConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return &preparingConn{Conn: conn.(*stdlib.Conn)}, nil
}

// A preparingConn prepares its queries once it is known to be busy, and to have no pooler between it and
// the server. The server needs longer to parse and plan the update of a record than to execute it.
type preparingConn struct {
	*stdlib.Conn
	queries   int       // outside of transactions, and soon after the one before
	lastQuery time.Time // when it began
	prepares  bool
}

const (
	prepareAfter    = 16 // queries; a short-lived process saves the round trips of preparing
	maxPreparedArgs = 5  // a query about many records has another text for each number of them

	// Only a query that begins so soon after the one before counts. A renewal on a slow connection has no
	// time for the three round trips of the switch.
	busyInterval = 250 * time.Millisecond

	// The server keeps the plan of a prepared statement until the table is next analyzed. So a plan
	// for a small table must use the index too. A query that has no such plan would count as expensive,
	// and be compiled.
	preparedSettings = `SET enable_seqscan = off; SET jit = off`
)

// QueryContext implements driver.QueryerContext.
func (c *preparingConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	busy := time.Since(c.lastQuery) < busyInterval
	c.lastQuery = time.Now()
	if conn := c.Conn.Conn(); busy && c.queries < prepareAfter && conn.PgConn().TxStatus() == 'I' {
		if c.queries++; c.queries == prepareAfter && isDirect(ctx, conn) {
			_, err := conn.Exec(ctx, preparedSettings)
			c.prepares = err == nil
		}
	}
	if c.prepares && len(args) > 0 && len(args) <= maxPreparedArgs {
		args = append([]driver.NamedValue{{Value: pgx.QueryExecModeCacheStatement}}, args...)
	}
	return c.Conn.QueryContext(ctx, query, args)
}

// CheckNamedValue implements driver.NamedValueChecker. It gives bytes the same text in all statements, whereas pgx
// encodes them differently in a prepared one. In a text column a name would then get a second row, and a second holder.
func (c *preparingConn) CheckNamedValue(arg *driver.NamedValue) error {
	if b, ok := arg.Value.([]byte); ok && b != nil {
		arg.Value = `\x` + hex.EncodeToString(b)
	}
	return c.Conn.CheckNamedValue(arg)
}

// PID returns the process ID that the server has announced. Package sqldb recognizes a pooler by it.
func (c *preparingConn) PID() uint32 { return c.Conn.Conn().PgConn().PID() }

// isDirect reports whether a connection has a server process of its own. A pooler that shares its
// processes among clients announces a process ID that it has made up, to route cancel requests.
func isDirect(ctx context.Context, conn *pgx.Conn) bool {
	var pid int64
	return conn.QueryRow(ctx, `SELECT pg_backend_pid()`).Scan(&pid) == nil && pid == int64(conn.PgConn().PID())
}
