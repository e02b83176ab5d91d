package postgres

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/pgschema"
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

// run connects and builds the report. It takes and releases one lock, which newLock creates.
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
	if err := h.checkObjects(ctx, c); err != nil {
		return session.Classify(ctx, err)
	}
	if err := h.checkHosts(ctx, d); err != nil {
		return err
	}
	grantsPaused, err := h.checkFailover(ctx, c, d)
	if err != nil {
		return err
	}
	lock, claimer := newLock(fmt.Sprint("distlock check ", c.PID))
	return h.checkTables(ctx, c, func() (uint64, error) {
		if grantsPaused { // An ordinary acquire would wait for the end of the pause.
			return claimAndRelease(ctx, claimer)
		}
		return acquireAndRelease(ctx, lock)
	})
}

// checkObjects reports who can reach the sequence and the tables, who owns them, and which publications include them.
func (h *healthCheck) checkObjects(ctx context.Context, c *session.Conn) error {
	check, err := pgschema.NewCheck(c.Query(ctx), &h.Report)
	if err != nil {
		return err
	}
	for _, object := range []pgschema.Object{session.SequenceObject(h.opts.TokenSequence), driver.PostgresFenceObject()} {
		if _, err := check.Examine(object); err != nil {
			return err
		}
	}
	values := session.ValueObject(h.opts.TokenSequence)
	found, err := check.Examine(values)
	if err == nil && found.Missing { // The first job or election will create it.
		_, err = check.WarnBeforeCreation(values, found.Schema)
	}
	return err
}

// checkHosts reports the state of each host, if there are several.
func (h *healthCheck) checkHosts(ctx context.Context, d *session.Dialer) error {
	if !d.SeveralHosts() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, d.BriefTimeout) // A host that hangs is reported as such.
	defer cancel()
	hosts, err := d.ProbeHosts(ctx)
	if err != nil {
		return err
	}
	h.describeHosts(hosts)
	return nil
}

// checkFailover reports what a failover would do, and returns whether Options.Failover pauses grants. It warns if
// this provider lacks that option, and the database has the marker of one that has set it.
func (h *healthCheck) checkFailover(ctx context.Context, c *session.Conn, d *session.Dialer) (grantsPaused bool, err error) {
	h.Facts["failover"] = h.describeFailover(c, d)
	marker, _, _ := c.ReadMarker(ctx) // A missing privilege has its own warning.
	if marker != "" && h.failover == nil {
		driver.WarnOfMarker(&h.Report, c.DeleteMarkerSQL())
	}
	if h.failover != nil && c.Postmaster == "" {
		h.Advice = append(h.Advice, fmt.Sprintf("this role cannot call pg_last_wal_replay_lsn, so %v does not notice when the server restarts itself after a crash; "+
			"allow that function and restart all processes, or use mode=table in all of them", core.Option("Failover")))
	}
	return h.failover.Check(ctx, &h.Report)
}

// acquireAndRelease holds a lock for an instant, and returns its fencing token.
func acquireAndRelease(ctx context.Context, lock core.Lock) (token uint64, err error) {
	held, err := lock.Acquire(ctx)
	if err != nil {
		return 0, err
	}
	return held.Token(), held.Release(ctx)
}

// claimAndRelease is acquireAndRelease without the engine.
func claimAndRelease(ctx context.Context, claimer driver.Claimer) (token uint64, err error) {
	noting := &tokenNoter{Claimer: claimer}
	err = driver.CheckClaim(ctx, noting)
	return noting.token, err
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

// checkTables looks for what a restore from a backup may have done to the tables of values and of fences: a
// missing unique key, or stored fencing tokens that are ahead of new ones. It calls newToken after it has read the
// fences, so that no running program can have stored a later token.
func (h *healthCheck) checkTables(ctx context.Context, c *session.Conn, newToken func() (uint64, error)) error {
	const columns = 2
	greatest, readErr := c.FirstRow(ctx, driver.GreatestFenceSQL, columns)
	token, err := newToken()
	if err != nil {
		return err
	}
	if readErr == nil {
		h.checkFences(ctx, c, driver.FenceRow{Resource: greatest[0], Token: greatest[1]}, token)
	} else if session.SQLState(readErr) != session.CodeNoSuchTable { // Only users of Fence have that table.
		h.Facts["fence"] = "not checked: " + readErr.Error()
	}
	// An error of the server is ignored: the first write creates a missing table of values, and a missing privilege
	// has its own warning.
	err = h.checkKey(ctx, c, holds.ValueKey(h.opts.TokenSequence))
	if err != nil && session.SQLState(err) == "" {
		return session.Classify(ctx, err)
	}
	return nil
}

// checkFences compares the greatest token in the table of fences with a new one, and checks the table's key.
func (h *healthCheck) checkFences(ctx context.Context, c *session.Conn, greatest driver.FenceRow, token uint64) {
	if token == 0 {
		h.Facts["fence"] = "not checked: there is no token to compare"
		return
	}
	driver.CompareFence(&h.Report, greatest, token)
	if err := h.checkKey(ctx, c, driver.FenceKey()); err != nil {
		h.Facts["fence"] += "; its key was not checked: " + err.Error()
	}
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

// describeServer begins the facts of the report, and warns of versions, privileges and settings that affect locks.
func (h *healthCheck) describeServer(usage session.Usage) {
	server := h.server
	sequence := h.opts.TokenSequence
	const postgres14 = 140000 // Version is major*10000 + minor.
	h.Facts = map[string]string{
		"version":    fmt.Sprintf("%d.%d", server.Version/10000, server.Version%10000),
		"timeline":   strconv.FormatUint(server.Timeline, 10),
		"tokens":     "yes",
		"lock_table": fmt.Sprintf("%d of about %d entries are advisory locks", usage.InUse, usage.Capacity),
	}
	if server.Lead > 1 { // Opening one connection may put the sequence ahead by less than a second.
		h.Facts["sequence"] = fmt.Sprintf("%.0f s ahead of the server's clock: tokens go back if it is dropped", server.Lead)
	}
	if server.Version < postgres14 {
		h.Warnf("before PostgreSQL 14 the server does not notice that a client which waits has vanished until it is granted the lock, " +
			"and a waiter that is stopped keeps others out of a semaphore or a reader-writer lock until that is broken")
	}
	h.describeTokens(usage.Role)
	if !usage.Values {
		h.Warnf("this role can neither use nor create the table of values, so jobs do not start and leaders cannot describe themselves; %s",
			session.OwnerRemedy(sequence, session.ValueTableSQL(sequence)))
	}
	if h.opts.MaxHolds > usage.Capacity/2 {
		h.Warnf("this provider may hold %d locks, of a lock table for about %d that all users of the server share: "+
			"lower %v or raise max_locks_per_transaction", h.opts.MaxHolds, usage.Capacity, core.Option("MaxHolds"))
	}
	if usage.InUse > usage.Capacity/2 {
		h.Warnf("%d advisory locks are held, of a lock table for about %d: raise max_locks_per_transaction", usage.InUse, usage.Capacity)
	}
	if !usage.Fsync {
		h.Warnf("fsync is off: after a crash of the server fencing tokens may be generated a second time; turn it on")
	}
}

// describeTokens warns unless the fencing tokens come from a sequence that the role can both use and set.
func (h *healthCheck) describeTokens(role string) {
	sequence := h.opts.TokenSequence
	create := session.OwnerRemedy(sequence, session.TokenSQL(sequence)+"\n"+session.GrantUpdateSQL(sequence, role))
	switch {
	case h.server.Sequence == "":
		h.Facts["tokens"] = "no"
		h.Warnf("no fencing tokens: this role may not use %s; %s", sequence, create)
	case h.server.Clock:
		h.Facts["tokens"] = "clock"
		h.Warnf("fencing tokens come from the server's clock, and go back if it is set back; for a sequence %s", create)
	case h.server.Remedy != "":
		h.Warnf("this role can generate fencing tokens but not set their sequence, so they may go back after the sequence was restarted or loaded from an older dump; "+
			"let the owner of %s run:\n%s", sequence, h.server.Remedy)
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
