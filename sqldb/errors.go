package sqldb

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// An errorClass is the meaning of a database error.
type errorClass int

const (
	transient     errorClass = iota // a broken connection, or any other transient error; a swap may have been done
	conflict                        // nothing was done, because of another transaction
	noTable                         // the table, or its schema, is missing
	noPermission                    // the login has failed, or lacks a privilege
	noDatabase                      // the database does not exist
	readOnly                        // the server is a replica
	badSetting                      // the server does not know a setting of the connection, or its value
	noTLS                           // the client and the server do not agree on TLS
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
		return transient
	case strings.Contains(err.Error(), "sql: database is closed"): // database/sql does not export this error.
		return dbClosed
	case errors.Is(err, errNoTable):
		return noTable
	case errors.Is(err, errReadOnly):
		return readOnly
	case tlsMismatch(err):
		return noTLS
	}
	code := codeOf(err)
	switch d {
	case PostgreSQL:
		switch code {
		case "40001", "40P01", "55P03": // CockroachDB's 40003 says that the outcome is not known.
			return conflict
		case "42P01", "3F000":
			return noTable
		case "42501", "28000", "28P01":
			return noPermission
		case "3D000":
			return noDatabase
		case "25006":
			return readOnly
		case "42704", "22023", "42601", "42602", "55P02":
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
		case "26000", "42P05":
			return lostStatement
		}
	case MySQL:
		switch code {
		case "1213", "1205", "1020", "3101": // The last one is that of MySQL's group replication.
			return conflict
		case "1146":
			return noTable
		// MySQL 8.4 sometimes replies 1524 to an unknown user. The last four are an expired password and a locked account.
		case "1044", "1045", "1130", "1142", "1143", "1227", "1251", "1524", "1698", "1820", "1862", "3118", "4151":
			return noPermission
		case "1046", "1049", "1102":
			return noDatabase
		case "1290", "1792", "1836":
			return readOnly
		case "1064", "1115", "1193", "1229", "1231", "1232", "1238", "1253", "1273", "1298", "1621": // The driver sends a parameter as a SET statement.
			return badSetting
		case "3159":
			return noTLS
		case "": // The driver's own errors, if it cannot log in as the server demands.
			if containsAny(err.Error(), "this user requires", "authentication plugin is not supported") {
				return noPermission
			}
		}
	case SQLite:
		n, _ := strconv.Atoi(code)
		switch n & 0xff { // The higher bits are an extended code.
		case 5, 6: // SQLITE_BUSY, SQLITE_LOCKED
			return conflict
		case 1: // SQLITE_ERROR
			if strings.Contains(err.Error(), "no such table") {
				return noTable
			}
		case 3, 8, 14, 23: // SQLITE_PERM, SQLITE_READONLY, SQLITE_CANTOPEN, SQLITE_AUTH
			return noPermission
		case 26: // SQLITE_NOTADB
			return notDatabase
		}
	}
	return transient
}

// tlsMismatch reports whether every attempt to connect failed because the server has no TLS, or
// a certificate that the client does not accept. One such attempt among others proves nothing:
// with sslmode=prefer pgx tries TLS first, and reports that too when the plain attempt fails.
func tlsMismatch(err error) bool {
	switch e := err.(type) { //nolint:errorlint // It walks the tree itself.
	case nil:
		return false
	case *tls.CertificateVerificationError, x509.UnknownAuthorityError, x509.HostnameError, x509.CertificateInvalidError:
		return true
	case interface{ Unwrap() []error }:
		return len(e.Unwrap()) > 0 && !slices.ContainsFunc(e.Unwrap(), func(err error) bool { return !tlsMismatch(err) })
	case interface{ Unwrap() error }:
		return tlsMismatch(e.Unwrap())
	}
	// pgx, lib/pq and go-sql-driver/mysql have no types for this.
	return containsAny(err.Error(), "server refused TLS connection", "SSL is not enabled on the server", "server does not support TLS")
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
		var candidates []reflect.Value
		if m := reflect.ValueOf(err).MethodByName("Code"); m.IsValid() && m.Type().NumIn() == 0 && m.Type().NumOut() == 1 {
			candidates = m.Call(nil)
		}
		if v := reflect.Indirect(reflect.ValueOf(err)); v.Kind() == reflect.Struct {
			candidates = append(candidates, v.FieldByName("Number"), v.FieldByName("Code"))
		}
		for _, v := range candidates {
			if v.CanInt() {
				return strconv.FormatInt(v.Int(), 10)
			} else if v.CanUint() {
				return strconv.FormatUint(v.Uint(), 10)
			}
		}
	}
	return ""
}

// withRemedy adds the fix to an error. The result matches core.ErrUnavailable, the error itself, and kind,
// which is nil unless the error is permanent.
func withRemedy(err, kind error, remedy string) error {
	return driver.WithKind(fmt.Errorf("%w: %s", err, remedy), core.ErrUnavailable, kind)
}

// explain adds the fix to the error of a statement, and hides the secrets of the URL.
func (s *Store) explain(cause error) error {
	d, err := s.dialect, s.url.Scrub(cause)
	switch classify(d, cause) {
	case noTable:
		return withRemedy(err, errors.ErrUnsupported, "let somebody who may create tables run:\n"+s.named.create)
	case noPermission:
		if d == SQLite {
			return withRemedy(err, fs.ErrPermission, "see that the directory exists, and that this user may write to it and to the file")
		}
		remedy := fmt.Sprintf("check the login, and see that it may SELECT, INSERT, UPDATE and DELETE in %s", s.named.table)
		if d == PostgreSQL {
			remedy += ", and has USAGE of its schema"
		}
		return withRemedy(err, fs.ErrPermission, remedy)
	case noDatabase:
		return withRemedy(err, errors.ErrUnsupported, "create the database, or name another one")
	case readOnly:
		return withRemedy(err, nil, "the server is a replica; connect to the primary")
	case badSetting:
		if s.url != nil { // Only the server can tell that a parameter of the URL is invalid.
			err = driver.WithKind(err, core.ErrInvalid)
		}
		return withRemedy(err, errors.ErrUnsupported, "correct the parameters of the connection")
	case noTLS:
		return withRemedy(err, errors.ErrUnsupported, "make the TLS parameters of the connection agree with the server and its certificate")
	case notDatabase:
		return withRemedy(err, errors.ErrUnsupported, "name a file that is a SQLite database, or one that does not exist yet")
	case dbClosed:
		return withRemedy(err, core.ErrClosed, "close the provider first")
	case lostStatement:
		return withRemedy(err, errors.ErrUnsupported, "a pooler gives each statement another connection, and the driver prepares statements: "+noPrepareRemedy)
	}
	return err
}

const noPrepareRemedy = "with pgx add default_query_exec_mode=exec to the connection string, or set Options.Args; with lib/pq add binary_parameters=yes"
