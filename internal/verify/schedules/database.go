package schedules

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/sqldb"
)

// openSQL opens a provider of sqldb whose database is the table.
func (n *node) openSQL(t *table, opts *record.Options) (*sqldb.Provider, error) {
	r := n.rng(802, uint64(n.id))
	db := sql.OpenDB(&database{table: t, n: n, resends: r.IntN(2) == 0})
	db.SetMaxOpenConns([]int{0, 8}[r.IntN(2)])
	return sqldb.New(db, sqldb.PostgreSQL, &sqldb.Options{
		Table: "public." + sqldb.DefaultTable, CloseDB: true,
		Lease: opts.Lease, FIFO: opts.FIFO, Owner: opts.Owner, Observer: opts.Observer,
	})
}

// A database is a driver for database/sql that makes the table look like PostgreSQL. It
// parses no SQL, and tells the statements of sqldb apart by a few keywords.
//
// As on PostgreSQL, a statement outside a transaction sends its rows first and commits
// afterwards. While faults are injected, that commit may fail, or the connection may break
// around it.
type database struct {
	*table
	n *node

	// resends makes a broken connection report driver.ErrBadConn, as lib/pq does. The
	// statement is then sent again, although it may have been executed.
	resends bool
}

// Connect implements driver.Connector.
func (d *database) Connect(context.Context) (driver.Conn, error) {
	return &connection{database: d}, nil
}

// Driver implements driver.Connector.
func (d *database) Driver() driver.Driver { return d }

// Open implements driver.Driver.
func (d *database) Open(string) (driver.Conn, error) { return &connection{database: d}, nil }

// An sqlStateError is an error of the server.
type sqlStateError string

const (
	errSerialization  sqlStateError = "40001"
	errIdleTimeout    sqlStateError = "25P03"
	errDivisionByZero sqlStateError = "22012"
)

func (s sqlStateError) Error() string { return "SQLSTATE " + string(s) }

// SQLState returns the code, as the errors of pgx and lib/pq do.
func (s sqlStateError) SQLState() string { return string(s) }

// A connection is a connection to the simulated database.
type connection struct {
	*database
	tx     *transaction // or nil
	broken bool
}

// A transaction locks the table's row, and keeps its writes until it commits.
type transaction struct {
	abandoned atomic.Bool // the client has given up on a statement

	mu     sync.Mutex
	locked bool
	ended  bool
	writes []record.Exchange
}

// end reports whether the transaction was still open, and commits it by f if so.
func (tx *transaction) end(t *table, f func([]record.Exchange)) bool {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return false
	}
	tx.ended = true
	f(tx.writes)
	if tx.locked {
		<-t.row
	}
	return true
}

// Prepare implements driver.Conn.
func (*connection) Prepare(string) (driver.Stmt, error) { return nil, errors.ErrUnsupported }

// Begin implements driver.Conn.
func (*connection) Begin() (driver.Tx, error) { return nil, errors.ErrUnsupported }

// Close implements driver.Conn. The server ends an open transaction when it has been idle.
func (*connection) Close() error { return nil }

// IsValid implements driver.Validator.
func (c *connection) IsValid() bool { return !c.broken }

// ExecContext implements driver.ExecerContext.
func (c *connection) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	r, err := c.send(ctx, query, args)
	if err == nil {
		err = r.err
	}
	return driver.RowsAffected(len(r.rows)), err
}

// QueryContext implements driver.QueryerContext.
func (c *connection) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	r, err := c.send(ctx, query, args)
	return &r, err
}

// send has the server execute a statement. One that commits by itself may arrive twice.
func (c *connection) send(ctx context.Context, query string, named []driver.NamedValue) (result, error) {
	if c.broken {
		return result{}, driver.ErrBadConn
	}
	args := make([]any, len(named))
	for i, a := range named {
		args[i] = a.Value
	}
	if strings.HasPrefix(query, "BEGIN") {
		c.tx = new(transaction)
	}
	tx, fault := c.tx, c.commitFault()
	if strings.HasSuffix(query, "COMMIT") {
		c.tx = nil
	}
	free := new(freeSwap)
	r, err := exchange(ctx, c.n.link, tx == nil, func() result {
		c.work(requestCost)
		if strings.Contains(query, "version <= ") {
			return c.swapFree(free, fault, strings.HasPrefix(query, "WITH"), args[len(args)-4:])
		}
		return c.execute(tx, fault, query, args)
	})
	if err != nil && tx != nil {
		tx.abandoned.Store(true)
	}
	c.broken = err != nil || r.err != nil && !errors.Is(r.err, errSerialization)
	if errors.Is(err, errReset) && c.resends {
		err = driver.ErrBadConn
	}
	return r, err
}

// A commitFault is what happens to a commit.
type commitFault struct {
	rollsBack bool
	err       error // that follows the rows
}

// commitFault decides about the commit of the next statement.
func (d *database) commitFault() commitFault {
	r := d.n.rng(900+d.n.node, d.n.calls.Load())
	if d.n.healed.Load() || r.Float64() > d.n.faultRate/2 {
		return commitFault{}
	}
	f := []commitFault{{true, errSerialization}, {true, errSerialization}, {true, errReset}, {false, errReset}}[r.IntN(4)]
	if d.Defect == FailedCommitCounts && errors.Is(f.err, errSerialization) {
		f.err = nil
	}
	return f
}

// execute is the server's part of a statement. tx is nil outside a transaction.
func (d *database) execute(tx *transaction, fault commitFault, query string, args []any) (r result) {
	key := func(i int) string { return string(args[i].([]byte)) }
	swap := func(name, old, next, value int) record.Exchange {
		x := record.Exchange{Key: key(name), Next: record.Record{Version: uint64(args[next].(int64)), Value: args[value].([]byte)}}
		if old >= 0 {
			x.Old.Version = uint64(args[old].(int64))
		}
		return x
	}
	has := func(words string) bool { return strings.Contains(query, words) }
	verb, _, _ := strings.Cut(query, " ")
	switch {
	case verb == "BEGIN", verb == "ROLLBACK", verb == "SET", verb == "EXPLAIN":
	case verb == "COMMIT" && tx != nil:
		r.err = d.commitTransaction(tx, fault)
	case verb == "WITH" && strings.HasSuffix(query, "; COMMIT") && tx != nil:
		r.err = d.updateAndCommit(tx, fault, query)
	case verb == "INSERT":
		return d.write(tx, fault, false, swap(2, -1, 0, 1))
	case verb == "UPDATE" && has("VALUES"):
		var all []record.Exchange
		for i := 0; i < len(args); i += 4 {
			if key(i) != "" { // That one only fills the list.
				all = append(all, swap(i, i+1, i+2, i+3))
			}
		}
		return d.write(tx, fault, true, all...)
	case verb == "UPDATE":
		return d.write(tx, fault, false, swap(2, 3, 0, 1))
	case verb == "SELECT" && has("FOR UPDATE") && tx != nil:
		d.lock(tx)
		if row := d.columns(key(0)); row[1] != nil {
			r.rows = append(r.rows, row)
		}
	case verb == "SELECT" && has("r.name IN"):
		for i := range args {
			if row := d.columns(key(i)); row[1] != nil {
				r.rows = append(r.rows, append([]driver.Value{args[i]}, row...))
			}
		}
		if len(r.rows) == 0 {
			r.rows = append(r.rows, []driver.Value{nil, d.now().UnixMicro(), nil, nil})
		}
	case verb == "SELECT" && has("LEFT JOIN") && len(args) == 1:
		r.rows = append(r.rows, d.columns(key(0)))
	case verb == "SELECT", verb == "DELETE": // Sweeps and diagnoses find nothing.
	default:
		panic(fmt.Sprintf("schedules: the simulated database does not know the statement %q", query))
	}
	return r
}

// commitTransaction commits a transaction, unless the server has ended it.
func (d *database) commitTransaction(tx *transaction, fault commitFault) error {
	if !tx.end(d.table, func(writes []record.Exchange) { d.commit(writes, fault) }) {
		return errIdleTimeout
	}
	return fault.err
}

// inlineUpdate matches the new version, the value, the key and the old version of an update that has no arguments.
var inlineUpdate = regexp.MustCompile(`version = (\d+), value = decode\('(\w*)', 'hex'\) WHERE name = decode\('(\w+)', 'hex'\) AND version = (\d+)`)

// updateAndCommit executes the request that updates a locked row and commits. It fails if the update changes no row.
func (d *database) updateAndCommit(tx *transaction, fault commitFault, query string) error {
	fields := inlineUpdate.FindStringSubmatch(query)
	next, nextErr := strconv.ParseUint(fields[1], 10, 64)
	value, valueErr := hex.DecodeString(fields[2])
	key, keyErr := hex.DecodeString(fields[3])
	old, oldErr := strconv.ParseUint(fields[4], 10, 64)
	if err := errors.Join(nextErr, valueErr, keyErr, oldErr); err != nil {
		panic(fmt.Sprintf("schedules: the simulated database cannot read the statement %q: %v", query, err))
	}
	x := record.Exchange{Key: string(key), Old: record.Record{Version: old}, Next: record.Record{Version: next, Value: value}}
	switch r := d.write(tx, fault, false, x); {
	case r.err != nil:
		return r.err
	case len(r.rows) == 0:
		tx.end(d.table, func([]record.Exchange) {})
		return errDivisionByZero
	}
	return d.commitTransaction(tx, fault)
}

// swapFree executes the update or the upsert of a free row. args are the version, the value, the key and the greatest old version.
func (d *database) swapFree(free *freeSwap, fault commitFault, upserts bool, args []any) result {
	key := string(args[2].([]byte))
	before := d.columns(key) // The statement's snapshot is older than its lock on the row.
	d.row <- struct{}{}
	defer func() { <-d.row }()
	found := d.read(key)
	free.upTo = uint64(args[3].(int64))
	matches := upserts || found.Version != 0
	done := matches && free.accepts(d.n, found)
	if done {
		d.commit([]record.Exchange{{Key: key, Old: found, Next: record.Record{Version: uint64(args[0].(int64)), Value: args[1].([]byte)}}}, fault)
	}
	r := result{err: fault.err}
	if upserts {
		r.rows = append(r.rows, []driver.Value{done, d.now().UnixMicro(), before[1], before[2]})
	} else if done {
		r.rows = append(r.rows, []driver.Value{d.now().UnixMicro(), nil})
	}
	return r
}

// columns returns the clock, the version and the value of a key.
func (d *database) columns(key string) []driver.Value {
	if r := d.read(key); r.Version != 0 {
		return []driver.Value{d.now().UnixMicro(), int64(r.Version), r.Value}
	}
	return []driver.Value{d.now().UnixMicro(), nil, nil}
}

// lock locks the row for a transaction, which the server ends if it takes too long.
func (d *database) lock(tx *transaction) {
	d.row <- struct{}{}
	tx.mu.Lock()
	defer tx.mu.Unlock()
	tx.locked = true
	limit := client{d.table, d.n}.transactionLimit(tx.abandoned.Load())
	d.n.inFlight.Go(func() {
		time.Sleep(limit)
		tx.end(d.table, func([]record.Exchange) {})
	})
}

// write returns a row for each swap whose record has the old version: the key if keyed, the
// clock, and an unused column. Outside a transaction it then commits them.
func (d *database) write(tx *transaction, fault commitFault, keyed bool, swaps ...record.Exchange) (r result) {
	if tx == nil {
		d.row <- struct{}{}
		defer func() { <-d.row }()
	}
	var writes []record.Exchange
	for _, x := range swaps {
		if d.read(x.Key).Version != x.Old.Version {
			continue
		}
		row := []driver.Value{[]byte(x.Key), d.now().UnixMicro(), nil}
		if !keyed {
			row = row[1:]
		}
		writes, r.rows = append(writes, x), append(r.rows, row)
	}
	if tx == nil {
		d.commit(writes, fault)
		r.err = fault.err
		return r
	}
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return result{err: errIdleTimeout}
	}
	tx.writes = append(tx.writes, writes...)
	return r
}

func (d *database) commit(writes []record.Exchange, fault commitFault) {
	if fault.rollsBack {
		return
	}
	for _, x := range writes {
		d.swap(d.n, x.Key, x.Old, x.Next)
	}
}

// A result is the rows of a statement, and the error that follows them.
type result struct {
	rows [][]driver.Value
	err  error
}

// Columns implements driver.Rows. Only their number matters.
func (r *result) Columns() []string {
	if len(r.rows) == 0 {
		return nil
	}
	return make([]string, len(r.rows[0]))
}

// Next implements driver.Rows.
func (r *result) Next(into []driver.Value) error {
	switch {
	case len(r.rows) > 0:
		copy(into, r.rows[0])
		r.rows = r.rows[1:]
		return nil
	case r.err != nil:
		return r.err
	}
	return io.EOF
}

// Close implements driver.Rows.
func (*result) Close() error { return nil }
