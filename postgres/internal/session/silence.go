package session

import (
	"context"
	"errors"
	"net"
	"strconv"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// idleSetting implements Config.SilenceLimit, for clients whose death a proxy hides from the server.
//
// The server starts that timer when it has replied to a request, a ping included, and so later than the client
// has sent the request. The limit is at least ServerTimeout, so a running holder gives up first; see monitor.run.
// A paused one asks before it trusts its locks again; see Session.Confirm. The timer does not run during a wait, and
// starts with its grant. If the server's clock jumps forward, a session may end early, as if an operator had ended it.
const idleSetting = "idle_session_timeout"

// checkSilenceLimit completes Facts.SilenceLimit, and refuses a server that lacks a required one.
func (c *Conn) checkSilenceLimit() error {
	if c.Version < 140000 {
		c.SilenceLimit = 0
	}
	if c.SilenceLimit == 0 && c.config.RequireSilenceLimit {
		return errclass.New(core.Unsupported, errors.New("the server does not accept "+idleSetting+", which PostgreSQL has since version 14"),
			"leave %v out, and turn on the proxy's TCP keepalive towards its clients", core.Option("EndSilentSessions"))
	}
	return nil
}

// Proxied reports whether the server sees another port than the connection has, as behind a proxy or a NAT. It
// returns false if the server refuses the question.
func (c *Conn) Proxied(ctx context.Context) (bool, error) {
	row, err := c.row(ctx, clientPortSQL, 1)
	if permanent(err) {
		return false, nil
	}
	if err != nil {
		return false, Classify(ctx, err)
	}
	port := 0 // of a Unix socket
	if local, ok := c.pg.Conn().LocalAddr().(*net.TCPAddr); ok {
		port = local.Port
	}
	return string(row[0]) != strconv.Itoa(port), nil
}

// Pooled reports whether a pooler has answered the login in place of the server.
func (c *Conn) Pooled() bool { return c.config.AllowPooler && c.PID != c.pg.PID() }
