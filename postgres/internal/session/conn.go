package session

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock-go/core"
)

// A Conn is a connection to a primary whose locks exclude others. Its methods send a statement
// and wait for the reply, until a Session takes it over.
type Conn struct {
	Facts
	pg        *pgconn.PgConn
	pgx       *pgx.Conn       // the same connection, for the user's hooks
	tracer    pgx.QueryTracer // the user's, or nil
	config    *Config
	address   string        // of its host, as the configuration has it
	roundTrip time.Duration // how long the first statement took

	sequenceRow [][]byte // what the setup has read about the token sequence, until it is used; or nil
}

// Facts are what a connection has learned about its server.
type Facts struct {
	PID      uint32 // of the server process, as pg_backend_pid reports it
	Version  int    // server_version_num, or 0 if it is unknown
	Timeline uint64
	Identity string  // differs on a standby and after a restart; "" without Config.Identify
	Sequence string  // the quoted name of the token sequence, or "" if there are no tokens
	Clock    bool    // tokens come from the clock for as long as that sequence does not exist
	Remedy   string  // SQL that lets this role set the sequence, or "" if it may; see advanceSQL
	Lead     float64 // seconds by which the sequence was ahead of the server's clock

	// Postmaster is the part of Identity that stays when the server restarts itself after a crash. It is "" if the
	// server hides such restarts, so that all of Identity stays.
	Postmaster string

	// Headroom is how many more connections the server, the database and the role could take at the login before one
	// of them was three quarters full. It is negative beyond that. See WithHeadroom.
	Headroom int

	SilenceLimit time.Duration // Config.SilenceLimit, or 0 if the server does not apply it

	system       string        // identifies the cluster, or "" if it is unknown
	tokenBase    int64         // the value of the sequence before the session is used
	valueTable   string        // quoted
	gateTimeout  time.Duration // how long a session that holds a gate may be silent; see idleTimeoutSQL
	sequenceName string        // as in the options, whether or not the sequence exists
	sequenceOID  uint64
	maySleep     bool // the role may call pg_sleep; see nextTokenSQL

	maySeeRowSecurity bool // the role may call row_security_active; see tokenOfValueSQL
}

// Older reports whether f describes the same cluster as than, before a failover.
func (f Facts) Older(than Facts) bool { return f.system == than.system && f.Timeline < than.Timeline }

// NewConn returns a connection with the facts that are already known.
func NewConn(pg *pgconn.PgConn, f Facts, config *Config) *Conn {
	f.sequenceName = config.TokenSequence
	f.valueTable = valueTable(config.TokenSequence)
	// A waiter that is running polls for a permit at least every 1.5 s.
	f.gateTimeout = max(3*time.Second, config.PingInterval+config.BriefTimeout)
	return &Conn{Facts: f, pg: pg, config: config}
}

// Close calls the user's hook and closes the connection, within a second.
func (c *Conn) Close() {
	if c.config.BeforeClose != nil {
		c.config.BeforeClose(c.pgx)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = c.pg.Close(ctx)
}

// exec runs one or more statements without parameters, and reports them to the tracer.
func (c *Conn) exec(ctx context.Context, sql string) (results []*pgconn.Result, err error) {
	if c.tracer != nil {
		ctx = c.tracer.TraceQueryStart(ctx, c.pgx, pgx.TraceQueryStartData{SQL: sql})
		defer func() { c.tracer.TraceQueryEnd(ctx, c.pgx, pgx.TraceQueryEndData{Err: err}) }()
	}
	return c.pg.Exec(ctx, sql).ReadAll()
}

// rows returns the rows of the last statement, or an error if they do not have that many columns:
// the server may not be PostgreSQL, and may reply anything.
func (c *Conn) rows(ctx context.Context, sql string, columns int) ([][][]byte, error) {
	results, err := c.exec(ctx, sql)
	if err != nil {
		return nil, err
	}
	if len(results) == 0 {
		return nil, errReply
	}
	all := results[len(results)-1].Rows
	if slices.ContainsFunc(all, func(row [][]byte) bool { return len(row) != columns }) {
		return nil, errReply
	}
	return all, nil
}

// row is rows for a statement that returns one row.
func (c *Conn) row(ctx context.Context, sql string, columns int) ([][]byte, error) {
	all, err := c.rows(ctx, sql, columns)
	if err != nil {
		return nil, err
	}
	if len(all) != 1 {
		return nil, errReply
	}
	return all[0], nil
}

// setUp reads the server's Facts, applies the session's settings, and refuses a server whose locks would not
// exclude others. proxied says that a proxy which gives each client its own session may be in between.
func (c *Conn) setUp(ctx context.Context, proxied bool) error {
	// Behind an unexpected pooler the settings would end up in another client's session. So they are applied
	// only if the server process is the one that answered the login.
	condition := "true"
	if !proxied {
		condition = "pg_backend_pid() = " + strconv.FormatUint(uint64(c.pg.PID()), 10)
	}
	c.SilenceLimit = c.config.SilenceLimit
	c.Headroom = UnknownHeadroom
	facts, err := c.setUpAtOnce(ctx, condition)
	if permanent(err) && !c.pg.IsClosed() {
		// One refused fact or setting fails the whole statement, so try each by itself and skip those that are
		// refused. After a transient error, skipping could leave the session with a wrong timeline or without a
		// setting for its whole life.
		facts, err = c.setUpStepwise(ctx, condition)
	}
	if err != nil {
		return Unavailable(err)
	}
	if err := c.acceptFacts(facts, proxied); err != nil {
		return err
	}
	if err := c.checkSilenceLimit(); err != nil {
		return err
	}
	if version := string(facts[factVersionText]); !strings.HasPrefix(version, "PostgreSQL ") {
		// Another product that speaks the protocol may accept the lock functions without really locking.
		return c.checkExclusion(ctx, version)
	}
	return nil
}

// acceptFacts stores the facts that the setup has read. It refuses PGlite, a standby, and a pooler unless proxied is set.
func (c *Conn) acceptFacts(row [][]byte, proxied bool) error {
	pid, err := strconv.ParseUint(string(row[factPID]), 10, 32)
	if err != nil {
		return Unavailable(err)
	}
	c.PID = uint32(pid)
	behindPooler := c.PID != c.pg.PID() // A pooler answers the login with a process ID of its own.
	switch {
	case isPGlite(string(row[factVersionText])):
		return errOneSession
	case behindPooler && !proxied:
		return ErrPooler
	case isTrue(row[factIsStandby]):
		return ErrStandby
	}
	// A fact that the server has refused to tell is empty. The version is then 0, and the timeline is taken to
	// be 1, that of a cluster which has never failed over.
	c.Version, _ = strconv.Atoi(string(row[factVersionNumber]))
	c.Timeline, err = strconv.ParseUint(cmp.Or(string(row[factTimeline]), "1"), 10, 32)
	if err != nil {
		return Unavailable(err)
	}
	c.system = string(row[factSystemID])
	c.maySleep = isTrue(row[factMaySleep])
	c.maySeeRowSecurity = isTrue(row[factMaySeeRowSecurity])
	return nil
}

// isTrue reads a boolean column in text format. Null is false.
func isTrue(column []byte) bool { return string(column) == "t" }

// isPGlite reports whether the result of version() is that of a server in WebAssembly, which has only one process.
func isPGlite(version string) bool {
	return strings.Contains(version, "PGlite") || strings.Contains(strings.ToLower(version), "emscripten")
}

// setUpAtOnce returns the facts, changes the settings if the SQL condition holds, and looks for the token sequence,
// all in one round trip. If the server refuses that, it has changed nothing.
func (c *Conn) setUpAtOnce(ctx context.Context, condition string) ([][]byte, error) {
	var settings []string
	for _, s := range sessionSettings(c.config) {
		settings = append(settings, "("+quoteLiteral(s.name)+", "+quoteLiteral(s.value)+")")
	}
	statements := []string{noTimeoutSQL}
	if wantsHeadroom(ctx) {
		statements = append(statements, headroomSQL)
	}
	statements = append(statements, fmt.Sprintf(setUpSQL, strings.Join(settings, ", "), condition), c.fillTokenSQL(visibleSequenceSQL))
	results, err := c.exec(ctx, strings.Join(statements, ";\n"))
	if err != nil {
		return nil, err
	}
	// The last results are the headroom if it was asked for, the facts, and the description of the sequence.
	if len(results) < 2 {
		return nil, errReply
	}
	if wantsHeadroom(ctx) && len(results) > 2 {
		if row := onlyRow(results[len(results)-3], 1); row != nil {
			c.Headroom = parseHeadroom(row[0])
		}
	}
	facts := onlyRow(results[len(results)-2], len(factSQL)+1) // One extra column counts the settings.
	if facts == nil {
		return nil, errReply
	}
	c.sequenceRow = onlyRow(results[len(results)-1], sequenceColumns)
	return facts, nil
}

// onlyRow returns the row of a result that has one row with that many columns, and otherwise nil.
func onlyRow(r *pgconn.Result, columns int) [][]byte {
	if len(r.Rows) != 1 || len(r.Rows[0]) != columns {
		return nil
	}
	return r.Rows[0]
}

// setUpStepwise reads the facts and, if the SQL condition holds, changes the settings, each by its own statement.
// It skips those that the server refuses. Only the process ID is required.
func (c *Conn) setUpStepwise(ctx context.Context, condition string) (facts [][]byte, err error) {
	facts = make([][]byte, len(factSQL))
	for i, alternatives := range factSQL {
		facts[i], err = c.optionalValue(ctx, alternatives...)
		if err != nil {
			return nil, err
		}
	}
	if wantsHeadroom(ctx) {
		headroom, err := c.optionalValue(ctx, headroomSQL)
		if err != nil {
			return nil, err
		}
		c.Headroom = parseHeadroom(headroom)
	}
	for _, s := range sessionSettings(c.config) {
		applied, err := c.optionalValue(ctx, fmt.Sprintf(settingSQL, quoteLiteral(s.name), quoteLiteral(s.value), condition))
		if err != nil {
			return nil, err
		}
		if applied == nil && s.name == idleSetting {
			c.SilenceLimit = 0 // The server will not end this session for being silent.
		}
	}
	if facts[factPID] == nil {
		return nil, errReply
	}
	return facts, nil
}

// optionalValue runs queries until one returns a value. The result is nil if each is refused or returns none. Only
// a lost connection or a transient error of the server is an error.
func (c *Conn) optionalValue(ctx context.Context, queries ...string) ([]byte, error) {
	for _, sql := range queries {
		row, err := c.row(ctx, sql, 1)
		if err != nil {
			transient := SQLState(err) != "" && !permanent(err)
			if c.pg.IsClosed() || transient {
				return nil, err
			}
			continue
		}
		if row[0] != nil {
			return row[0], nil
		}
	}
	return nil, nil
}

// checkExclusion checks that the locks of a server that is not PostgreSQL exclude anybody. Some
// servers accept the functions and do nothing, and so unlock a key as often as they are asked to.
func (c *Conn) checkExclusion(ctx context.Context, version string) error {
	row, err := c.row(ctx, exclusionSQL, 3)
	if err != nil {
		return Classify(ctx, err)
	}
	if string(row[0]) != "t" || string(row[1]) != "t" || string(row[2]) != "f" {
		return detailed(errNoLocks, "%.40q", version)
	}
	return nil
}

// checkDedicated returns ErrPooler if a pooler does not give this connection a server process of its own.
// AllowPooler permits only session pooling: with transaction pooling, clients would be granted each other's
// locks.
//
// The first statement marks the server process, and fails if another client has left its mark there. So no two
// sessions have the same PID, and a session accepts no reply from another PID. The second statement looks for
// the mark. It is gone if the pooler resets the process after each transaction, which would free every lock as
// soon as it is granted.
func (c *Conn) checkDedicated(ctx context.Context) error {
	if !c.config.AllowPooler {
		return nil
	}
	for _, sql := range []string{markSessionSQL, checkMarkSQL} {
		row, err := c.row(ctx, sql, 1)
		state := SQLState(err)
		usedByOther := state == codeDuplicateStatement // The mark is a prepared statement.
		wasReset := state == codeNoStatement
		otherProcess := err == nil && string(row[0]) != strconv.FormatUint(uint64(c.PID), 10)
		if usedByOther || wasReset || otherProcess {
			return detailed(ErrPooler, "the pooler shares a session among its clients")
		}
		if err != nil {
			return Unavailable(err)
		}
	}
	return nil
}

// checkSharedLocks returns nil if a lock that c takes excludes the other connection. Nothing else
// distinguishes one server with two addresses from two copies of a server.
func (c *Conn) checkSharedLocks(ctx context.Context, other *Conn) error {
	key := Int64Key(rand.Int64()).arguments()
	if _, err := c.row(ctx, fmt.Sprintf(probeLockSQL, key), 1); err != nil {
		return Unavailable(err)
	}
	row, err := other.row(ctx, fmt.Sprintf(probeTrySQL, key), 1)
	if err != nil {
		return Unavailable(err)
	}
	bothHaveLock := isTrue(row[0])
	if bothHaveLock {
		return detailed(ErrTwoPrimaries, "%s and %s", c.address, other.address)
	}
	_, err = c.row(ctx, fmt.Sprintf(probeUnlockSQL, key), 1)
	return Unavailable(err)
}

// A setting is a parameter of the server that each session sets.
type setting struct{ name, value string }

// sessionSettings returns the server parameters that each session sets.
func sessionSettings(c *Config) []setting {
	// The server must drop a vanished client after ServerTimeout. It uses keepalive probes while nothing is in
	// flight, and otherwise tcp_user_timeout. Probes begin after a third of the time, and four of them fill the
	// rest, so that one late reply does not end the session. For 30 s, that is 10 s + 4 * 5 s.
	timeout := c.ServerTimeout
	idleSeconds := max(1, int(timeout/time.Second)/3)
	const minLockTimeoutMillis = 10
	return []setting{
		// Turn off the timeouts that would end a wait, or a session that only holds locks. lock_timeout is the
		// exception. A wait sets its own; other statements block only if a transaction has altered the token
		// sequence, and must then fail well before the client gives up on the session.
		{"statement_timeout", "0"},
		{"lock_timeout", strconv.FormatInt(max(minLockTimeoutMillis, (c.BriefTimeout/3).Milliseconds()), 10)},
		{"idle_in_transaction_session_timeout", "0"},
		{"transaction_timeout", "0"},
		// When the server gives up on a client.
		{"tcp_keepalives_idle", strconv.Itoa(idleSeconds)},
		{"tcp_keepalives_interval", strconv.Itoa(max(1, idleSeconds/2))},
		{"tcp_keepalives_count", "4"},
		{"tcp_user_timeout", strconv.FormatInt(timeout.Milliseconds(), 10)},
		{idleSetting, strconv.FormatInt(c.SilenceLimit.Milliseconds(), 10)},
		{"client_connection_check_interval", "1000"},
		// A token must be in the WAL, but no standby needs it, because a failover begins a new
		// timeline. So nothing waits for a synchronous standby that is down.
		{"synchronous_commit", "local"},
		// What the statements rely on.
		{"default_transaction_read_only", "off"},
		{"default_transaction_isolation", "read committed"},
		{"plan_cache_mode", "force_generic_plan"},
		{"jit", "off"},
		{"row_security", "on"},
		{"extra_float_digits", "1"},
		{"client_min_messages", "error"},
		{"application_name", applicationName(c.Owner)},
	}
}

// Grants reads the advisory locks of the database.
func (c *Conn) Grants(ctx context.Context) (all []Grant, err error) {
	waitstart := "null"
	const postgres14 = 140000
	if c.Version >= postgres14 { // Earlier versions of pg_locks lack that column.
		waitstart = "extract(epoch from l.waitstart)"
	}
	table, err := c.rows(ctx, fmt.Sprintf(grantsSQL, waitstart, c.config.ServerTimeout.Milliseconds()), grantColumns)
	if err != nil {
		return nil, Classify(ctx, err)
	}
	for _, row := range table {
		g, err := readGrant(row)
		if err != nil {
			return nil, Unavailable(err)
		}
		all = append(all, g)
	}
	return all, nil
}

// Terminate ends the sessions that still hold these locks, and returns how many of the locks that
// has freed. If the role may not end one of the sessions, none is ended.
func (c *Conn) Terminate(ctx context.Context, holders []Grant) (freed int, err error) {
	if err := c.checkMayTerminate(ctx, holders); err != nil {
		return 0, err
	}
	var locks []string
	for _, g := range holders {
		locks = append(locks, fmt.Sprintf("(%d, '%d'::int8, %t)", g.PID, g.Key.Value, g.Key.Pair))
	}
	const columns = 2 // for each session: the result of ending it, and how many of the locks it held
	ended, err := c.rows(ctx, fmt.Sprintf(breakSQL, strings.Join(locks, ",")), columns)
	if err != nil {
		return 0, terminateError(ctx, err)
	}
	for _, row := range ended {
		locksOfSession, err := strconv.Atoi(string(row[1]))
		if err != nil {
			return 0, Unavailable(err)
		}
		freed += locksOfSession
	}
	return freed, nil
}

const terminateRemedy = "grant it pg_signal_backend; only a superuser may end the session of a superuser"

// checkMayTerminate returns an error unless the current role may end the sessions of all holders.
func (c *Conn) checkMayTerminate(ctx context.Context, holders []Grant) error {
	var pids []string
	for _, g := range holders {
		pids = append(pids, strconv.Itoa(g.PID))
	}
	const columns = 2
	protected, err := c.rows(ctx, fmt.Sprintf(protectedSQL, strings.Join(pids, ",")), columns)
	if err != nil {
		return terminateError(ctx, err)
	}
	if len(protected) == 0 {
		return nil
	}
	ownRole := protected[0][0]
	holderRole := protected[0][1]
	return fmt.Errorf("%w: role %q may not end the holder's session, which logged in as %q; %s",
		core.ErrUnavailable, ownRole, holderRole, terminateRemedy)
}

// terminateError classifies an error of Terminate's statements, and adds the remedy for a missing privilege.
func terminateError(ctx context.Context, err error) error {
	if SQLState(err) == CodeNoPrivilege {
		return fmt.Errorf("%w: this role may not end the holder's session; %s: %w", core.ErrUnavailable, terminateRemedy, err)
	}
	return Classify(ctx, err)
}
