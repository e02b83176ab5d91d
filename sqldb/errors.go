package sqldb

import (
	"errors"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
)

// An errorClass is the meaning of a database error.
type errorClass int

const (
	transient     errorClass = iota // a broken connection, or any other transient error; a swap may have been done
	conflict                        // nothing was done, because of another transaction
	noTable                         // the table, or its schema, is missing
	noKey                           // the table lacks its unique key
	noPermission                    // the login has failed, or lacks a privilege
	noDatabase                      // the database does not exist
	readOnly                        // the server is a replica
	outOfCluster                    // the server is a node of Galera that serves no queries
	badLogFormat                    // MySQL cannot log a write at the isolation level of the session
	badSetting                      // the server does not know a setting of the connection, or its value
	noTLS                           // the server requires TLS
	notDatabase                     // the file is not a database
	lostStatement                   // a prepared statement was lost between a pooler's connections
	dbClosed                        // the program has closed the database
)

// classify returns the class of an error, mostly by its code. The drivers' error types are not imported:
// each has a method SQLState (pgx, lib/pq), a method Code (the SQLite drivers)
// or a field Number (go-sql-driver/mysql).
func classify(d Dialect, err error) errorClass {
	switch {
	case err == nil:
		return transient // The zero class, so that callers can test for any other without checking for nil.
	case strings.Contains(err.Error(), "sql: database is closed"): // database/sql does not export this error.
		return dbClosed
	case errors.Is(err, errNoTable):
		return noTable
	case errors.Is(err, errNoKey):
		return noKey
	case errors.Is(err, errReadOnly):
		return readOnly
	case errors.Is(err, errBehind):
		return outOfCluster
	}
	switch d {
	case PostgreSQL:
		return classifyPostgres(err)
	case MySQL:
		return classifyMySQL(err)
	case SQLite:
		return classifySQLite(err)
	}
	return transient
}

// classifyPostgres returns the class of an error by its SQLSTATE.
func classifyPostgres(err error) errorClass {
	switch codeOf(err) {
	case "40001", "40P01", "55P03":
		// A serialization failure, a deadlock or a lock timeout. CockroachDB's 40003 does not belong here: it
		// says that the outcome is not known.
		return conflict
	case "42P01", "3F000": // unknown table or schema
		return noTable
	case driver.PostgresNoKey:
		return noKey
	case "42501", "28000", "28P01": // missing privilege, refused login, wrong password
		refusedWithoutTLS := containsAny(err.Error(), ", no encryption", ", SSL off")
		triedTLS := containsAny(err.Error(), ", SSL encryption", ", SSL on")
		if refusedWithoutTLS && !triedTLS {
			return noTLS // pg_hba.conf has no line for the client without TLS, and it has not tried with TLS.
		}
		return noPermission
	case "3D000":
		return noDatabase
	case "25006":
		return readOnly
	case "42704", "22023", "42601", "42602", "55P02": // a setting is unknown, invalid or cannot be changed
		return badSetting
	case "08P01": // PgBouncer has this one code for its own errors, also for the transient ones.
		switch text := err.Error(); {
		case containsAny(text, "unsupported startup parameter", "unsupported options startup parameter"):
			return badSetting
		case containsAny(text, "authentication failed", "no such user", "login rejected"):
			return noPermission
		case containsAny(text, "no such database"):
			return noDatabase
		case containsAny(text, "SSL required"):
			return noTLS
		}
	case "26000", "42P05": // a prepared statement is missing, or exists already
		return lostStatement
	}
	return transient
}

// classifyMySQL returns the class of an error by its number in MySQL or MariaDB.
func classifyMySQL(err error) errorClass {
	switch codeOf(err) {
	case "1213", "1205", "1020", "3101":
		// A deadlock, a lock timeout, a row that has changed since it was read, or a rollback by group
		// replication.
		return conflict
	case "1146":
		return noTable
	case "1044", "1045", "1130", "1142", "1143", "1227", "1251", "1524", "1698":
		// The login is refused, or lacks a privilege. 1524 (plugin not loaded) is what MySQL 8.4 sometimes
		// replies to an unknown user.
		return noPermission
	case "1820", "1862", "3118", "3955", "4150", "4151": // The password has expired, or the account is locked.
		return noPermission
	case "1047":
		return outOfCluster
	case "1665":
		return badLogFormat
	case "1046", "1049", "1102":
		return noDatabase
	case "1290", "1792", "1836":
		return readOnly
	case "1064", "1115", "1193", "1229", "1231", "1232", "1238", "1253", "1273", "1298", "1621":
		// The server has refused a SET statement, by which the driver sends the parameters of the connection.
		return badSetting
	case "3159":
		return noTLS
	case "": // The driver's own errors, if it cannot log in as the server demands.
		if containsAny(err.Error(), "this user requires", "authentication plugin is not supported") {
			return noPermission
		}
	}
	return transient
}

// classifySQLite returns the class of an error by its result code.
func classifySQLite(err error) errorClass {
	n, _ := strconv.Atoi(codeOf(err))
	switch n & 0xff { // The higher bits are an extended code.
	case 5, 6: // SQLITE_BUSY, SQLITE_LOCKED
		return conflict
	case 1: // SQLITE_ERROR
		if strings.Contains(err.Error(), "no such table") {
			return noTable
		}
		if strings.Contains(err.Error(), "ON CONFLICT clause does not match") {
			return noKey
		}
	case 3, 8, 14, 23: // SQLITE_PERM, SQLITE_READONLY, SQLITE_CANTOPEN, SQLITE_AUTH
		return noPermission
	case 26: // SQLITE_NOTADB
		return notDatabase
	}
	return transient
}

func containsAny(text string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}

// codeOf returns the code of the first error in the tree that has one, or "".
func codeOf(err error) string {
	for ; err != nil; err = errors.Unwrap(err) {
		if several, ok := err.(interface{ Unwrap() []error }); ok { // pgx joins the errors of its attempts to connect.
			for _, e := range several.Unwrap() {
				if code := codeOf(e); code != "" {
					return code
				}
			}
			return ""
		}
		if x, ok := err.(interface{ SQLState() string }); ok {
			return x.SQLState()
		}
		if code := numericCode(err); code != "" {
			return code
		}
	}
	return ""
}

// numericCode returns the integer in an error's method Code, or in its field Number or Code, or "" if there is
// none. It uses reflection, because this package must not import the drivers of MySQL and SQLite.
func numericCode(err error) string {
	var candidates []reflect.Value
	if method := reflect.ValueOf(err).MethodByName("Code"); isGetter(method) {
		candidates = method.Call(nil)
	}
	if v := reflect.Indirect(reflect.ValueOf(err)); v.Kind() == reflect.Struct {
		candidates = append(candidates, v.FieldByName("Number"), v.FieldByName("Code"))
	}
	for _, v := range candidates {
		switch {
		case v.CanInt():
			return strconv.FormatInt(v.Int(), 10)
		case v.CanUint():
			return strconv.FormatUint(v.Uint(), 10)
		}
	}
	return ""
}

// isGetter reports whether a method exists, takes no argument, and has one result.
func isGetter(method reflect.Value) bool {
	return method.IsValid() && method.Type().NumIn() == 0 && method.Type().NumOut() == 1
}

// isServerError reports whether err is a reply of the database, unlike an error of the network or the driver.
func isServerError(err error) bool { return codeOf(err) != "" }

// tlsHints returns how a URL of the dialect sets up TLS.
func tlsHints(d Dialect) errclass.TLSHints {
	if d == MySQL {
		const alone = ", as the only parameter for TLS"
		const config = "tls=NAME, for a configuration that the program has registered with the driver"
		return errclass.TLSHints{CA: "SSL_CERT_FILE in the environment, or " + config, ClientCert: config, On: "tls=true" + alone, Off: "tls=false" + alone}
	}
	return errclass.TLSHints{CA: "sslrootcert=FILE", ClientCert: "sslcert=FILE and sslkey=FILE", On: "sslmode=require", Off: "sslmode=disable"}
}

// loginRemedy returns the fix for a refused login, or "" if the code may also mean a missing privilege.
func loginRemedy(d Dialect, code string) string {
	switch code {
	case "28000", "28P01", "08P01", "1045": // MySQL has the last code for all of these.
		hints := tlsHints(d)
		return "check the login: the user, the password, and whether the server demands TLS (" + hints.On + ") or a client certificate (" + hints.ClientCert + ")"
	case "1820", "1862":
		return "the password has expired; set a new one by ALTER USER ... IDENTIFIED BY"
	case "3118", "4151":
		return "let an administrator run ALTER USER ... ACCOUNT UNLOCK"
	case "3955", "4150": // of MySQL and of MariaDB
		return "refused logins have blocked the account; correct the password in all of its clients, then let an administrator run ALTER USER ... ACCOUNT UNLOCK"
	}
	return ""
}
