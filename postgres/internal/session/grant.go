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
	GID     string    // of a prepared transaction, if it could be found

	SilentSince time.Time // as in core.Holder
}

func readGrant(row [][]byte) (g Grant, err error) {
	if g.Key.Value, err = strconv.ParseInt(string(row[0]), 10, 64); err != nil {
		return g, err
	}
	if g.PID, err = strconv.Atoi(string(row[4])); err != nil {
		return g, err
	}
	g.Key.Pair = string(row[1]) == "t"
	g.Shared, g.Granted = string(row[2]) == "t", string(row[3]) == "t"
	application := string(row[5])
	g.Owner, g.Ours = ownerOf(application, string(row[6])), strings.HasPrefix(application, applicationPrefix)
	g.Session = string(row[9])
	if g.GID = string(row[8]); g.PID == 0 {
		g.Owner = core.Owner{Program: g.Prepared()}
	}
	since := row[7]
	kind, waited := readLabel(string(row[10]))
	if g.Ours && (!g.Shared || kind == core.KindRWLock) {
		g.Kind = kind
	}
	// A lock was granted between the start of its session and the session's last statement. The
	// time is known if those are within a second, or if that statement ended a wait: a session
	// holds nothing when it begins to wait.
	if g.Granted && g.Ours && (waited || string(row[12]) == "t") {
		since = row[11]
	}
	g.Since = readTime(since)
	if g.Ours { // Other programs need not ping.
		g.SilentSince = readTime(row[13])
	}
	return g, nil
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
