package torture

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/verify/history"
	"github.com/distlock/distlock-go/sqldb"
)

// The names of fenced transactions in Report.Features.
const (
	fencedCommits  = "fenced commits"
	fencedRefusals = "fenced transactions refused"
	prunedFences   = "rows of Fence pruned"
)

// Each fenced transaction reads the last position of its object in the ledger, and appends its token
// after that. The statements have no placeholders, whose syntax differs among the databases.
const (
	ledgerTable  = `CREATE TABLE ledger (object int, position int, token decimal(20))`
	ledgerIndex  = `CREATE INDEX ledger_order ON ledger (object, position)`
	ledgerLast   = `SELECT coalesce(max(position), 0) FROM ledger WHERE object = %d`
	ledgerAppend = `INSERT INTO ledger VALUES (%d, %d, %d)`

	ledgerRepeats   = `SELECT count(*) FROM (SELECT 1 FROM ledger GROUP BY object, position HAVING count(*) > 1) repeats`
	ledgerGoingBack = `SELECT count(*) FROM ledger a JOIN ledger b ON b.object = a.object AND b.position = a.position + 1 WHERE b.token < a.token`
)

// A fencedDatabase is the resource of fenced transactions. Its server has no locks; see Config.Fence.
type fencedDatabase struct {
	db      *sql.DB
	dialect sqldb.Dialect
	source  string
	drivers []string // see FenceClient.Driver; the first is one of database/sql
}

// startFenced starts the database of Config.Fence, and adds its faults.
func (b *backend) startFenced(ctx context.Context, kind string) (err error) {
	var server *testenv.Server
	var killQuery string
	switch kind {
	case "":
		return nil
	case "postgres":
		srv, err := testenv.StartPostgres(ctx, testenv.PostgresConfig{Settings: map[string]string{"max_connections": "400", "synchronous_commit": "on"}})
		if err != nil {
			return err
		}
		b.closers = append(b.closers, srv.Close)
		b.fenced = &fencedDatabase{dialect: sqldb.PostgreSQL, source: srv.URL(), drivers: []string{"pgx", "postgres", nativePgx}}
		server = &srv.Server
		killQuery = `SELECT format('SELECT pg_terminate_backend(%s)', pid) FROM pg_stat_activity WHERE backend_xid IS NOT NULL ORDER BY random() LIMIT 1`
	case "mariadb":
		srv, err := testenv.StartMariaDB(ctx, testenv.MariaDBConfig{Settings: map[string]string{"innodb_flush_log_at_trx_commit": "2"}})
		if err != nil {
			return err
		}
		b.closers = append(b.closers, srv.Close)
		b.fenced = &fencedDatabase{dialect: sqldb.MySQL, source: srv.DSN(), drivers: []string{"mysql"}}
		server = &srv.Server
		killQuery = `SELECT CONCAT('KILL ', id) FROM information_schema.processlist WHERE id <> CONNECTION_ID() AND user = 'root' ORDER BY RAND() LIMIT 1`
	default:
		return fmt.Errorf("fenced transactions run on postgres or mariadb, not on %q", kind)
	}
	f := b.fenced
	if f.db, err = b.openDB(f.drivers[0], f.source); err != nil {
		return err
	}
	f.db.SetMaxIdleConns(0) // A restart would break them.
	for _, statement := range []string{sqldb.FenceSQL(f.dialect), ledgerTable, ledgerIndex} {
		if _, err := f.db.ExecContext(ctx, statement); err != nil {
			return err
		}
	}
	b.faults = append(b.faults,
		fault{faultKind{classCut, "one by the fenced database"}, 12, func() error { return killConnection(f.db, killQuery) }},
		fault{faultKind{classServer, "the fenced database killed and started"}, 2, func() error { return killAndRestart(server) }})
	return nil
}

// client picks the settings of one process.
func (f *fencedDatabase) client(settings *picker) *FenceClient {
	return &FenceClient{Driver: settings.pick("fence_driver", f.drivers...), Source: f.source, Dialect: f.dialect}
}

// fencedObject returns the number under which the fenced transactions of an object are recorded. These
// numbers follow those of the objects and of their registers.
func fencedObject(number, objects int) int { return number + 2*objects }

// checkFenced counts the fenced transactions, and checks what they have left in the ledger.
func (c *controller) checkFenced(ops []history.Op) error {
	if c.backend.fenced == nil {
		return nil
	}
	names := map[history.Outcome]string{history.OK: fencedCommits, history.Refused: fencedRefusals, history.Unknown: "fenced commits in doubt"}
	for _, op := range ops {
		if op.Object >= fencedObject(0, len(c.Objects)) {
			c.report.Features[names[op.Outcome]]++
		}
	}
	pruned := int(c.arenas[0].PrunedFences.Load())
	c.report.Features[prunedFences] = pruned
	if pruned > 0 && !c.FenceClockJumps {
		c.report.HistoryErrors = append(c.report.HistoryErrors, fmt.Sprintf("%d rows were pruned too early", pruned))
	}
	for query, violation := range map[string]string{
		ledgerRepeats:   "did not see an earlier one",
		ledgerGoingBack: "wrote after a later holder",
	} {
		var n int
		if err := c.backend.fenced.db.QueryRowContext(context.Background(), query).Scan(&n); err != nil {
			return err
		}
		if n > 0 {
			c.report.HistoryErrors = append(c.report.HistoryErrors, fmt.Sprintf("%d fenced transactions %s", n, violation))
		}
	}
	return nil
}
