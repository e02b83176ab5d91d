package session

import (
	"strconv"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A Grant is a row of pg_locks: a lock that a session holds or waits for.
type Grant struct {
	Key     Key
	Shared  bool
	Granted bool
	PID     int    // of the session, or 0 for a prepared transaction, which has none
	Session string // its id in the server's log; "" for a prepared transaction
	Owner   core.Owner
	Since   time.Time // when it began to wait, or was granted; zero if that is not known
	Kind    core.Kind // of the object, or "" if that is not known; see statementLabel
	Ours    bool      // the session belongs to this library
	Marker  bool      // the key is known to be no lock of the user, but a notify flag or the like
	GID     string    // of a prepared transaction, if it could be found

	SilentSince time.Time // as in core.Holder
}

// The columns of grantsSQL.
const (
	grantKey = iota
	grantIsPair
	grantIsShared
	grantIsGranted
	grantPID
	grantApplication
	grantClientAddress
	grantWaitStart
	grantGID
	grantSessionID
	grantLastQuery
	grantLastQueryStart
	grantLastQueryInFirstSecond
	grantSilentSince
	grantColumns
)

// readGrant parses a row of grantsSQL, which joins pg_locks and pg_stat_activity.
func readGrant(row [][]byte) (Grant, error) {
	key, err := strconv.ParseInt(string(row[grantKey]), 10, 64)
	if err != nil {
		return Grant{}, err
	}
	pid, err := strconv.Atoi(string(row[grantPID]))
	if err != nil {
		return Grant{}, err
	}
	application := string(row[grantApplication])
	g := Grant{
		Key:     Key{Value: key, Pair: isTrue(row[grantIsPair])},
		Shared:  isTrue(row[grantIsShared]),
		Granted: isTrue(row[grantIsGranted]),
		PID:     pid,
		Session: string(row[grantSessionID]),
		Owner:   ownerOf(application, string(row[grantClientAddress])),
		Since:   readTime(row[grantWaitStart]),
		Ours:    strings.HasPrefix(application, applicationPrefix),
		GID:     string(row[grantGID]),
	}
	if pid == 0 { // A prepared transaction has no session.
		g.Owner = core.Owner{Program: g.Prepared()}
	}
	if g.Ours {
		readOwnActivity(&g, row)
	}
	return g, nil
}

// readOwnActivity adds what pg_stat_activity reveals only about a session of this library: other programs do not
// label their statements, and need not ping.
func readOwnActivity(g *Grant, row [][]byte) {
	kind, endedWait := readLabel(string(row[grantLastQuery]))
	g.Marker = g.Shared && kind != "" && kind != core.KindRWLock // Only a reader-writer lock is held shared.
	if !g.Marker {
		g.Kind = kind
	}
	// A lock was granted between the start of its session and the session's last statement. The
	// time is known if those are within a second, or if that statement ended a wait: a session
	// holds nothing when it begins to wait.
	timeIsKnown := endedWait || isTrue(row[grantLastQueryInFirstSecond])
	if g.Granted && timeIsKnown {
		g.Since = readTime(row[grantLastQueryStart])
	}
	g.SilentSince = readTime(row[grantSilentSince])
}

// readTime parses seconds since 1970. It returns the zero time for a null.
func readTime(text []byte) time.Time {
	seconds, err := strconv.ParseFloat(string(text), 64)
	if err != nil {
		return time.Time{}
	}
	return time.UnixMicro(int64(seconds * 1e6))
}

// Prepared names the prepared transaction that holds the lock.
func (g Grant) Prepared() string {
	return strings.TrimSpace("prepared transaction " + g.GID)
}

// Holder describes a lock that is granted.
func (g Grant) Holder() core.Holder {
	h := core.Holder{Owner: g.Owner, Shared: g.Shared, ID: g.Session, Since: g.Since, SilentSince: g.SilentSince}
	if g.PID == 0 {
		h.ID = g.Prepared()
	}
	return h
}
