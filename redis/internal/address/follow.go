package address

import (
	"cmp"
	"context"
	"net"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/server"
)

// followState is what Follow remembers between its calls, which are never concurrent. Each field is the ID of a
// replication history, or "".
type followState struct {
	current        string // of the provider's master at the last check
	replaced       string // of the last master that is known to have a successor
	leftToSentinel string // of the last master for whose demotion Follow has waited
}

// Follow implements driver.Follower. It checks whether the address leads to a successor of the provider's master,
// and then closes the connections to the former one. A master is known by its replication ID, which a promoted
// replica keeps as master_replid2.
//
// After a failover by Sentinel both servers are masters for up to 18 s. Sentinel then demotes the former one and
// closes its connections, which moves all providers together. A provider that moved earlier would take locks that
// the others hold. So where Sentinel watches, only the second check that finds the successor closes connections.
func (a *Address) Follow(ctx context.Context) (moved bool, err error) {
	reply, err := a.ask(ctx, "info", "replication")
	info, _ := reply.(string)
	if err != nil || server.InfoField(info, "role") != "master" {
		return false, a.Explain.Diagnose(err) // A replica is no error, and no reason to move.
	}
	history := server.InfoField(info, "master_replid")
	if history == a.follow.replaced {
		return false, nil // The address leads to both masters, and this check has reached the former one.
	}
	predecessor := server.InfoField(info, "master_replid2")
	if wasPromoted := strings.Trim(predecessor, "0") != ""; wasPromoted { // Otherwise the ID is all zeros.
		a.follow.replaced = predecessor
		ourMaster := cmp.Or(a.follow.current, a.Provider.FirstHistory())
		moved = predecessor == ourMaster
		stillConnected, err := a.usesMaster(ctx, predecessor, moved)
		if err != nil {
			return false, err
		}
		if stillConnected {
			firstCheck := a.follow.leftToSentinel != predecessor
			if firstCheck && a.hasSentinels(ctx) {
				a.follow.leftToSentinel = predecessor
				return false, nil
			}
			a.closeConns()
			moved = true
		}
	}
	a.follow.current = history
	a.ages.markAllOld() // The next check assumes that the connections open now lead to this master.
	return moved, nil
}

// usesMaster reports whether a connection of the provider leads to the master with that history. wasCurrent says
// that this was the provider's master at the last check, so that each connection from that time does.
//
// Otherwise one connection is asked, because a master gets a new ID when its first replica attaches.
func (a *Address) usesMaster(ctx context.Context, history string, wasCurrent bool) (bool, error) {
	if wasCurrent && a.ages.hasOld() {
		return true, nil
	}
	reached, err := a.Provider.History(ctx)
	return reached == history, err
}

// hasSentinels reports whether Sentinel is known to watch the server. It asks twice, because a sentinel
// reconnects to all servers at the end of a failover, which takes about 100 ms.
func (a *Address) hasSentinels(ctx context.Context) bool {
	const reconnectTime = 500 * time.Millisecond
	ask := func(args ...any) (any, error) { return a.ask(ctx, args...) }
	if server.HasSentinels(ask) {
		return true
	}
	return driver.Sleep(ctx, reconnectTime) == nil && server.HasSentinels(ask)
}

// connAges knows which open connections of a client are old: they existed at the last check. The client's first
// connection is old from the start, because it reads server.Provider.FirstHistory.
type connAges struct {
	mu    sync.Mutex
	isOld map[*agedConn]bool // nil before the first connection
}

// add tracks a new connection until it is closed, and returns the wrapper to use in its place. An old
// connection is one that existed when the master was last identified. The client's first connection is old from
// the start, because it is the one that identifies the first master.
func (ages *connAges) add(c net.Conn) net.Conn {
	ages.mu.Lock()
	defer ages.mu.Unlock()
	first := ages.isOld == nil
	if first {
		ages.isOld = make(map[*agedConn]bool)
	}
	aged := &agedConn{c, ages}
	ages.isOld[aged] = first
	if socket, ok := c.(syscall.Conn); ok { // The driver checks the socket to see whether it is closed.
		return struct {
			*agedConn
			syscall.Conn
		}{aged, socket}
	}
	return aged
}

func (ages *connAges) markAllOld() {
	ages.mu.Lock()
	defer ages.mu.Unlock()
	for c := range ages.isOld {
		ages.isOld[c] = true
	}
}

func (ages *connAges) hasOld() bool {
	ages.mu.Lock()
	defer ages.mu.Unlock()
	for _, old := range ages.isOld {
		if old {
			return true
		}
	}
	return false
}

type agedConn struct {
	net.Conn
	ages *connAges
}

// Close implements net.Conn.
func (c *agedConn) Close() error {
	c.ages.mu.Lock()
	delete(c.ages.isOld, c)
	c.ages.mu.Unlock()
	return c.Conn.Close()
}
