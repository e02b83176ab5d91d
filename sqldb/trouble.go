package sqldb

import (
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"strconv"
	"strings"

	"github.com/distlock/distlock-go/core"
)

// A trouble is what an error of the database means.
type trouble int

const (
	other      trouble = iota // the connection, or anything else that may pass; a swap may have been done
	conflict                  // nothing was done, because of another transaction
	noTable                   // the table, or its schema, is missing
	noRight                   // the login, or a right
	noDatabase                // the database does not exist
	readOnly                  // the server is a replica
	setting                   // the server does not know a setting of the connection, or its value
	prepared                  // a prepared statement was lost between a pooler's connections
	closed                    // the program has closed the database
	oneConn                   // the program is using the only connection
)

// diagnose tells what an error means, by its code. The drivers' types of errors are not imported:
// what they have in common is a method SQLState (pgx, lib/pq), a method Code (the SQLite drivers)
// or a field Number (go-sql-driver/mysql).
func diagnose(d Dialect, err error) trouble {
	if err == nil {
		return other
	}
	if strings.Contains(err.Error(), "sql: database is closed") { // database/sql does not export it.
		return closed
	}
	switch {
	case errors.Is(err, errNoTable):
		return noTable
	case errors.Is(err, errReadOnly):
		return readOnly
	case errors.Is(err, errOneConn):
		return oneConn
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
			return noRight
		case "3D000":
			return noDatabase
		case "25006":
			return readOnly
		case "42704", "22023":
			return setting
		case "26000", "42P05":
			return prepared
		}
	case MySQL:
		switch code {
		case "1213", "1205", "1020", "3101": // The last one is that of MySQL's group replication.
			return conflict
		case "1146":
			return noTable
		// MySQL 8.4 sometimes answers an unknown user with 1524. The last four are an expired password and a locked account.
		case "1044", "1045", "1142", "1143", "1227", "1524", "1698", "1820", "1862", "3118", "4151":
			return noRight
		case "1046", "1049":
			return noDatabase
		case "1290", "1792", "1836":
			return readOnly
		case "1115", "1193", "1231", "1238", "1273", "1298":
			return setting
		}
	case SQLite:
		n, _ := strconv.Atoi(code)
		switch n & 0xff { // Above that is more about the same.
		case 5, 6: // SQLITE_BUSY, SQLITE_LOCKED
			return conflict
		case 1: // SQLITE_ERROR
			if strings.Contains(err.Error(), "no such table") {
				return noTable
			}
		case 3, 8, 14, 23: // SQLITE_PERM, SQLITE_READONLY, SQLITE_CANTOPEN, SQLITE_AUTH
			return noRight
		}
	}
	return other
}

// codeOf returns the code of the first error in the tree that has one, or "".
func codeOf(err error) string {
	for ; err != nil; err = errors.Unwrap(err) {
		if several, ok := err.(interface{ Unwrap() []error }); ok { // as of pgx, if it cannot connect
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
		v := reflect.ValueOf(err)
		if m := v.MethodByName("Code"); m.IsValid() && m.Type().NumIn() == 0 && m.Type().NumOut() == 1 {
			if code, ok := number(m.Call(nil)[0]); ok {
				return code
			}
		}
		if v = reflect.Indirect(v); v.Kind() != reflect.Struct {
			continue
		}
		for _, field := range []string{"Number", "Code"} {
			if f := v.FieldByName(field); f.IsValid() {
				if code, ok := number(f); ok {
					return code
				}
			}
		}
	}
	return ""
}

func number(v reflect.Value) (string, bool) {
	switch {
	case v.CanInt():
		return strconv.FormatInt(v.Int(), 10), true
	case v.CanUint():
		return strconv.FormatUint(v.Uint(), 10), true
	}
	return "", false
}

// A troubleError says what to do about an error of the database. It matches
// core.ErrUnavailable, the error itself, and, if waiting does not help, one more.
type troubleError struct {
	err  error
	also error // or nil
	cure string
}

func (e *troubleError) Error() string { return e.err.Error() + ": " + e.cure }

func (e *troubleError) Unwrap() []error {
	all := []error{core.ErrUnavailable, e.err}
	if e.also != nil {
		all = append(all, e.also)
	}
	return all
}

// explain adds to an error of a statement what to do about it.
func explain(d Dialect, s *statements, err error) error {
	switch diagnose(d, err) {
	case noTable:
		return &troubleError{err, errors.ErrUnsupported, "let somebody who may create tables run:\n" + s.create}
	case noRight:
		if d == SQLite {
			return &troubleError{err, fs.ErrPermission, "see that the directory exists, and that this user may write to it and to the file"}
		}
		cure := fmt.Sprintf("check the login, and see that it may SELECT, INSERT, UPDATE and DELETE in %s", s.table)
		if d == PostgreSQL {
			cure += ", and has USAGE of its schema"
		}
		return &troubleError{err, fs.ErrPermission, cure}
	case noDatabase:
		return &troubleError{err, errors.ErrUnsupported, "create the database, or name another one"}
	case readOnly:
		return &troubleError{err, nil, "the server is a replica; connect to the primary"}
	case setting:
		return &troubleError{err, errors.ErrUnsupported, "correct the parameters of the connection"}
	case oneConn:
		return &troubleError{err, errors.ErrUnsupported, ownDBRemedy}
	case closed:
		return &troubleError{err, core.ErrClosed, "close the provider first"}
	case prepared:
		return &troubleError{err, errors.ErrUnsupported, "a pooler gives each statement another connection, and the driver prepares statements: " +
			"with pgx add default_query_exec_mode=exec to the connection string, or set Options.Args"}
	}
	return err
}
