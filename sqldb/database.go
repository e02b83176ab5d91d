package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"io/fs"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/pgschema"
	"github.com/distlock/distlock-go/core/record"
)

// A database has what all sessions of a store share, and interprets their rows and errors. It has no connection.
type database struct {
	table
	args        []any        // before those of each statement
	url         *lockurl.URL // whose secrets no error may show, or nil
	adaptAlways atomic.Bool  // each request on MySQL checks the settings of its session
	roundTrip   atomic.Int64 // a time.Duration: what the last read of a record, or the last BEGIN, has taken
}

// noteRoundTrip records the time of a statement that has just ended, and that cannot have waited for a row.
func (db *database) noteRoundTrip(sent time.Time) { db.roundTrip.Store(int64(time.Since(sent))) }

// time converts a clock value from the database. SQLite is part of the program, so it uses the local clock.
func (db *database) time(clock int64) time.Time {
	if db.dialect == SQLite {
		clock = time.Now().UnixMicro()
	}
	return time.UnixMicro(clock)
}

// noteProgress restarts the timeout of a request after a slow step that has succeeded: a statement, or getting a
// connection. A new process needs a dozen round trips for its first request, and a timeout would close its connection.
func (db *database) noteProgress(ctx context.Context, began time.Time, err error) {
	if db.dialect == SQLite || time.Since(began) < slowReply {
		return
	}
	if err == nil || classify(db.dialect, err) == noTable { // The request goes on to create the table.
		record.RestartTimeout(ctx)
	}
}

// scan reads a clock, a version and a value, after the given first columns.
func (db *database) scan(rows *sql.Rows, r *record.Record, first ...any) error {
	var now int64
	var version sql.NullInt64
	err := rows.Scan(append(first, &now, &version, &r.Value)...)
	r.Version = uint64(version.Int64)
	r.Now = db.time(now)
	return err
}

// scrub hides an error that shows a password.
func (db *database) scrub(err error) error { return lockurl.Hide(db.url.Scrub(err)) }

// explain adds the class and the fix to the error of a statement, and hides the secrets of the URL.
func (db *database) explain(cause error) error {
	d := db.dialect
	err := db.scrub(cause)
	if isFailoverRefused(cause) { // That error has its class and fix already.
		return err
	}
	switch classify(d, cause) {
	case noTable:
		return errclass.New(core.Misconfigured, err, "%s", db.noTableRemedy())
	case noPermission:
		return errclass.New(core.Denied, err, "%s", db.permissionRemedy(cause))
	case noDatabase:
		return errclass.New(core.Misconfigured, err, "create the database, or name another one")
	case readOnly:
		return errclass.New(core.NotReady, err, "the server is a replica; connect to the primary")
	case outOfCluster:
		return errclass.New(core.NotReady, err, "this node is not a working member of its cluster; wait until it has joined, or connect to another node")
	case badLogFormat:
		return errclass.New(core.Misconfigured, err, "set the server's binlog_format to ROW or MIXED, or the isolation level to REPEATABLE READ")
	case badSetting:
		if db.url == nil {
			return errclass.New(core.Misconfigured, err, "correct the parameters of the connection; the driver knows none of distlock's, so remove mode=table, and set the others in sqldb.Options")
		}
		// The URL is invalid, although only the server could tell.
		err = driver.WithKind(err, core.ErrInvalid, core.ErrUnavailable, errors.ErrUnsupported)
		return errclass.New(core.Misconfigured, err, "correct the parameters of the connection")
	case noTLS:
		return errclass.New(core.Misconfigured, driver.WithKind(err, fs.ErrPermission), "the server does not accept this client without TLS: %s", tlsHints(d).On)
	case notDatabase:
		return errclass.New(core.Misconfigured, err, "name a file that is a SQLite database, or one that does not exist yet")
	case dbClosed:
		return errclass.New("", driver.WithKind(err, core.ErrClosed), "close the provider first")
	case lostStatement:
		return errclass.New(core.Unsupported, err, "a pooler gives each statement another connection, and the driver prepares statements: %s", noPrepareRemedy)
	}
	if code := codeOf(cause); code == "42703" || code == "1054" { // A column is missing.
		return errclass.New(core.Misconfigured, err, "that is no table of locks; name another one by %v", core.Option("Table"))
	}
	if codeOf(cause) == "57P03" {
		return errclass.New(core.NotReady, err, "the server is starting or stopping; try again")
	}
	if cause == nil || isServerError(cause) {
		return err
	}
	return db.scrub(errclass.Network(cause, core.Unreachable, tlsHints(d)))
}

// permissionRemedy returns the fix for a refused login or a missing privilege.
func (db *database) permissionRemedy(cause error) string {
	if db.dialect == SQLite {
		return "see that the directory exists, and that this user may write to it, to the file, " +
			"and to the files beside it that end in -wal and -shm; a process that only reads needs the same"
	}
	if remedy := loginRemedy(db.dialect, codeOf(cause)); remedy != "" {
		return remedy
	}
	if pgschema.IsRowSecurityError(cause) {
		return db.object(cmp.Or(db.resolved.Load(), db.named)).RowSecurityFix()
	}
	remedy := "check the login, and see that it may SELECT, INSERT, UPDATE and DELETE in " + db.named.table
	if db.dialect == PostgreSQL {
		remedy += ", and has USAGE of its schema; if the table belongs to an earlier login, give it to a permanent role by ALTER TABLE ... OWNER TO"
	}
	return remedy
}

const noPrepareRemedy = "with pgx set default_query_exec_mode=exec in the connection string, " +
	"or give sqldb.New or sqldb.Open the Options.Args []any{pgx.QueryExecModeExec}; with lib/pq add binary_parameters=yes"
