package postgres

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/holds"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A healthCheck builds the report of Check.
type healthCheck struct {
	core.Report
	opts     *Options
	server   session.Facts
	failover *driver.Failover // or nil
}

// run connects, asks the server about itself, and takes and releases a lock of newLock.
func (h *healthCheck) run(ctx context.Context, d *session.Dialer, newLock func(name string) (core.Lock, driver.Claimer)) error {
	c, err := d.Connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	usage, err := c.Usage(ctx)
	if err != nil {
		return err
	}
	if h.failover != nil && !usage.Values {
		return session.NoValueTable(h.opts.TokenSequence, fmt.Errorf("%v keeps its marker there", core.Option("Failover")))
	}
	h.server = c.Facts
	h.describeServer(usage)
	if err := h.describeSilence(ctx, c); err != nil {
		return err
	}
	if d.SeveralHosts() {
		soon, cancel := context.WithTimeout(ctx, d.BriefTimeout) // A host that hangs is reported as such.
		defer cancel()
		hosts, err := d.ProbeHosts(soon)
		if err != nil {
			return err
		}
		h.describeHosts(hosts)
	}
	h.Facts["failover"] = h.describeFailover(c, d)
	if marker, _, _ := c.ReadMarker(ctx); marker != "" && h.failover == nil { // A missing privilege has its warning.
		driver.WarnOfMarker(&h.Report, c.DeleteMarkerSQL())
	}
	paused, err := h.failover.Check(ctx, &h.Report)
	if err != nil {
		return err
	}
	lock, claimer := newLock(fmt.Sprint("distlock check ", c.PID))
	return h.checkTables(ctx, c, func() (uint64, error) {
		if paused {
			noting := &tokenNoter{Claimer: claimer}
			err := driver.CheckClaim(ctx, noting)
			return noting.token, err
		}
		held, err := lock.Acquire(ctx)
		if err != nil {
			return 0, err
		}
		return held.Token(), held.Release(ctx)
	})
}

// A tokenNoter keeps the token of its last claim.
type tokenNoter struct {
	driver.Claimer
	token uint64
}

// Claim implements driver.Claimer.
func (n *tokenNoter) Claim(ctx context.Context) (driver.Claim, error) {
	claim, err := n.Claimer.Claim(ctx)
	if err == nil {
		n.token = claim.Token()
	}
	return claim, err
}

// checkTables looks for what a restore may have done to the tables of values and of fences. It calls lockOnce, which
// returns a token, after it has read the fences, so that no running program can have stored a later one.
func (h *healthCheck) checkTables(ctx context.Context, c *session.Conn, lockOnce func() (uint64, error)) error {
	greatest, unread := c.FirstRow(ctx, driver.GreatestFenceSQL, 2)
	token, err := lockOnce()
	if err != nil {
		return err
	}
	switch {
	case session.SQLState(unread) == session.CodeNoSuchTable:
	case unread != nil:
		h.Facts["fence"] = "not checked: " + unread.Error()
	case token == 0:
		h.Facts["fence"] = "not checked: there is no token to compare"
	default:
		driver.CompareFence(&h.Report, driver.FenceRow{Resource: greatest[0], Token: greatest[1]}, token)
		if err := h.checkKey(ctx, c, driver.FenceKey()); err != nil {
			h.Facts["fence"] += "; its key was not checked: " + err.Error()
		}
	}
	// The first write creates a missing table, and a missing privilege has its warning.
	if err := h.checkKey(ctx, c, holds.ValueKey(h.opts.TokenSequence)); err != nil && session.SQLState(err) == "" {
		return session.Classify(ctx, err)
	}
	return nil
}

// checkKey warns of a missing key. It returns an error if it cannot tell.
func (h *healthCheck) checkKey(ctx context.Context, c *session.Conn, key driver.UniqueKey) error {
	_, err := c.FirstRow(ctx, key.ProbeSQL(), 1)
	if session.SQLState(err) != driver.PostgresNoKey {
		return err
	}
	h.Warnf("%v", key.MissingOnPostgres())
	return nil
}

// describeFailover returns the fact "failover".
func (h *healthCheck) describeFailover(c *session.Conn, d *session.Dialer) string {
	switch {
	case c.Pooled():
		return driver.DescribeUnlimitedOverlap("a pooler keeps its connections there; stop a primary before it is replaced")
	case d.SeveralHosts() && !h.opts.NoFollow:
		return fmt.Sprintf("may give two holders, until the next check of all hosts (about every %v), "+
			"if (not checked) each process can then reach the new primary", h.opts.PingInterval*10)
	}
	return h.failover.Describe(!h.opts.NoFollow)
}

// describeSilence says what becomes of the locks of a client that sends nothing more. A proxy is only advice,
// because it may have the right settings, or be a NAT.
func (h *healthCheck) describeSilence(ctx context.Context, c *session.Conn) error {
	if c.SilenceLimit != 0 {
		h.Facts["silent_holders"] = fmt.Sprintf("lose their locks after %v", c.SilenceLimit)
		return nil
	}
	proxied, err := c.Proxied(ctx)
	if proxied {
		h.Advice = append(h.Advice, fmt.Sprintf("a proxy or a NAT is between this process and the server. A NAT is harmless, but a proxy answers the server's keepalives, "+
			"so a machine that dies keeps its locks until the proxy gives up, and not for %v. Turn on the proxy's TCP keepalive towards its clients, as docs/haproxy/patroni.cfg does; "+
			"or set %v to true, which needs PostgreSQL 14 and also ends the holds of a paused process; or use mode=table in all processes",
			h.opts.ServerTimeout, core.Option("EndSilentSessions")))
	}
	return err
}

func (h *healthCheck) describeServer(u session.Usage) {
	f, sequence := h.server, h.opts.TokenSequence
	h.Facts = map[string]string{
		"version":    fmt.Sprintf("%d.%d", f.Version/10000, f.Version%10000),
		"timeline":   strconv.FormatUint(f.Timeline, 10),
		"tokens":     "yes",
		"lock_table": fmt.Sprintf("%d of about %d entries are advisory locks", u.InUse, u.Capacity),
	}
	if f.Lead > 1 { // One connection may add less than that.
		h.Facts["sequence"] = fmt.Sprintf("%.0f s ahead of the server's clock: tokens go back if it is dropped", f.Lead)
	}
	if f.Version < 140000 {
		h.Warnf("before PostgreSQL 14 the server does not notice that a client which waits has vanished until it is granted the lock, " +
			"and a waiter that is stopped keeps others out of a semaphore or a reader-writer lock until that is broken")
	}
	create := session.OwnerRemedy(sequence, session.TokenSQL(sequence)+"\n"+session.GrantUpdateSQL(sequence, u.Role))
	switch {
	case f.Sequence == "":
		h.Facts["tokens"] = "no"
		h.Warnf("no fencing tokens: this role may not use %s; %s", sequence, create)
	case f.Clock:
		h.Facts["tokens"] = "clock"
		h.Warnf("fencing tokens come from the server's clock, and go back if it is set back; for a sequence %s", create)
	case f.Remedy != "":
		h.Warnf("this role can generate fencing tokens but not set their sequence, so they may go back after the sequence was restarted or loaded from an older dump; "+
			"let the owner of %s run:\n%s", sequence, f.Remedy)
	}
	if !u.Values {
		h.Warnf("this role can neither use nor create the table of values, so jobs do not start and leaders cannot describe themselves; %s",
			session.OwnerRemedy(sequence, session.ValueTableSQL(sequence)))
	}
	if h.opts.MaxHolds > u.Capacity/2 {
		h.Warnf("this provider may hold %d locks, of a lock table for about %d that all users of the server share: "+
			"lower %v or raise max_locks_per_transaction", h.opts.MaxHolds, u.Capacity, core.Option("MaxHolds"))
	}
	if u.InUse > u.Capacity/2 {
		h.Warnf("%d advisory locks are held, of a lock table for about %d: raise max_locks_per_transaction", u.InUse, u.Capacity)
	}
	if !u.Fsync {
		h.Warnf("fsync is off: after a crash of the server fencing tokens may be generated a second time; turn it on")
	}
}

// describeHosts reports the state of each host, and warns of former primaries and of hosts that
// are unreachable.
func (h *healthCheck) describeHosts(hosts []session.Host) {
	newest := h.server
	for _, host := range hosts {
		if host.Err == nil && newest.Older(host.Facts) {
			newest = host.Facts
		}
	}
	var states []string
	for _, host := range hosts {
		state := fmt.Sprint("primary on timeline ", host.Facts.Timeline)
		switch {
		case errors.Is(host.Err, ErrStandby):
			state = "standby"
		case host.Err != nil:
			state = "does not answer"
			h.Warnf("%s cannot be asked whether it is the primary: %v", host.Address, host.Err)
		case host.Facts.Older(newest):
			h.Warnf("%s says that it is the primary, and is a former one: it is on timeline %d, the primary on timeline %d; "+
				"its locks exclude nobody: stop it, or make it a standby", host.Address, host.Facts.Timeline, newest.Timeline)
		}
		states = append(states, host.Address+" "+state)
	}
	h.Facts["hosts"] = strings.Join(states, ", ")
}
