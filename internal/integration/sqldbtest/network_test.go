package sqldbtest

import (
	"bytes"
	"context"
	"database/sql/driver"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/sqldb"
)

// A network connects real drivers to a real server in virtual time. That time stands still while a goroutine waits for
// the server, so only the network's delay and outages take time, and the load of the machine changes no result. It is
// not a faultproxy, because a read from a silent socket would stop virtual time for good.
type network struct {
	mu      sync.Mutex
	changed chan struct{} // closed and replaced at each change
	flows   []*flow
	delay   time.Duration // of each reply
	fault   fault
	until   time.Time // when the fault ends
}

// A fault is a kind of outage.
type fault int

const (
	restart fault = iota + 1 // all connections are reset, and new ones are refused
	stall                    // nothing is lost, but all data waits for the end
	silence                  // all connections, and those that begin meanwhile, never reply again
)

// newNetwork returns a network with a round trip of 1 ms. At the end of the test it resets all connections, and lets
// the drivers finish.
func newNetwork(t *testing.T) *network {
	n := &network{changed: make(chan struct{}), delay: time.Millisecond}
	t.Cleanup(func() { n.outage(restart, time.Minute) })
	return n
}

func (n *network) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	close(n.changed)
	n.changed = make(chan struct{})
}

func (n *network) setDelay(d time.Duration) { n.change(func() { n.delay = d }) }

// outage returns when the fault has lasted for d.
func (n *network) outage(kind fault, d time.Duration) {
	n.change(func() {
		n.fault = kind
		n.until = time.Now().Add(d)
		for _, f := range n.flows {
			f.suffer(kind)
		}
	})
	time.Sleep(d)
}

// connector returns a connector through the network, for the driver "pgx", "lib/pq" or "mysql" and one of the [Sources].
func (n *network) connector(t *testing.T, name, source string) (driver.Connector, sqldb.Dialect) {
	t.Helper()
	_, dsn, _ := strings.Cut(source, " ")
	switch name {
	case "pgx":
		cfg, err := pgx.ParseConfig(dsn)
		require.NoError(t, err)
		cfg.DialFunc = n.DialContext
		cfg.DefaultQueryExecMode = pgx.QueryExecModeExec // A prepared statement would keep its first time; see send.
		return stdlib.GetConnector(*cfg), sqldb.PostgreSQL
	case "lib/pq":
		connector, err := pq.NewConnector(dsn)
		require.NoError(t, err)
		connector.Dialer(n)
		return connector, sqldb.PostgreSQL
	}
	cfg, err := mysql.ParseDSN(dsn)
	require.NoError(t, err)
	cfg.DialFunc = n.DialContext
	cfg.Logger = new(mysql.NopLogger)
	connector, err := mysql.NewConnector(cfg)
	require.NoError(t, err)
	return connector, sqldb.MySQL
}

// DialContext ignores the context, whose virtual deadline the socket would take for a real one.
func (n *network) DialContext(_ context.Context, kind, addr string) (net.Conn, error) {
	return n.Dial(kind, addr)
}

func (n *network) DialTimeout(kind, addr string, _ time.Duration) (net.Conn, error) {
	return n.Dial(kind, addr)
}

func (n *network) Dial(kind, addr string) (net.Conn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	down := time.Now().Before(n.until)
	if down && n.fault == restart {
		return nil, &net.OpError{Op: "dial", Net: kind, Err: syscall.ECONNREFUSED}
	}
	socket, err := net.Dial(kind, addr)
	if err != nil {
		return nil, err
	}
	f := &flow{Conn: socket, n: n, sent: time.Now()}
	if down {
		f.suffer(n.fault)
	}
	n.flows = append(n.flows, f)
	return f, nil
}

// A flow is one connection through a network, whose mutex guards it.
type flow struct {
	net.Conn
	n        *network
	silent   bool      // the socket is closed, and the client does not learn of that
	err      error     // what the client has learned, or nil
	unsent   []byte    // waits for the end of a stall
	sent     time.Time // when the last request went out
	deadline time.Time // of reads, or zero
}

func (f *flow) suffer(kind fault) {
	if kind != stall {
		f.silent = true
		f.Conn.Close()
	}
	if kind == restart {
		f.err = syscall.ECONNRESET
	}
}

// serverClocks has the expressions by which package sqldb reads the server's time.
var serverClocks = []string{
	`(extract(epoch FROM clock_timestamp())::float8 * '1e6'::float8)::bigint`,
	`TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))`,
}

// send passes the client's data on, unless there is an outage. It replaces the server's clock by the virtual time, in
// as many bytes, so that leases expire.
func (f *flow) send() {
	if f.silent || len(f.unsent) == 0 || time.Now().Before(f.n.until) {
		return
	}
	for _, clock := range serverClocks {
		f.unsent = bytes.ReplaceAll(f.unsent, []byte(clock), fmt.Appendf(nil, "%*d", len(clock), time.Now().UnixMicro()))
	}
	_, f.err = f.Conn.Write(f.unsent)
	f.unsent = nil
	f.sent = time.Now()
}

func (f *flow) Write(b []byte) (int, error) {
	f.n.mu.Lock()
	defer f.n.mu.Unlock()
	if f.err != nil {
		return 0, &net.OpError{Op: "write", Net: "tcp", Err: f.err}
	}
	f.unsent = append(f.unsent, b...)
	f.send()
	return len(b), nil
}

func (f *flow) Read(b []byte) (int, error) {
	for {
		wait, changed, err := f.untilReply()
		switch {
		case err != nil:
			return 0, &net.OpError{Op: "read", Net: "tcp", Err: err}
		case wait <= 0:
			return f.Conn.Read(b)
		}
		select {
		case <-changed:
		case <-time.After(wait):
		}
	}
}

// untilReply returns for how long a read must wait before it looks again, unless the channel is closed first.
func (f *flow) untilReply() (wait time.Duration, changed <-chan struct{}, err error) {
	f.n.mu.Lock()
	defer f.n.mu.Unlock()
	f.send()
	wait = max(time.Until(f.sent.Add(f.n.delay)), time.Until(f.n.until))
	if f.silent {
		wait = time.Hour
	}
	if f.deadline.IsZero() || f.err != nil {
		return wait, f.n.changed, f.err
	}
	if !time.Now().Before(f.deadline) {
		return 0, nil, os.ErrDeadlineExceeded
	}
	return min(wait, time.Until(f.deadline)), f.n.changed, nil
}

func (f *flow) Close() error {
	f.n.change(func() { f.err = net.ErrClosed })
	f.Conn.Close()
	return nil
}

func (f *flow) SetDeadline(t time.Time) error {
	f.n.change(func() { f.deadline = t })
	return nil
}

func (f *flow) SetReadDeadline(t time.Time) error { return f.SetDeadline(t) }
func (f *flow) SetWriteDeadline(time.Time) error  { return nil }
