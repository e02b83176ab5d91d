package sqldb

import (
	"context"
	"database/sql"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"

	"github.com/distlock/distlock-go/core/errclass"
)

// An identity describes the server and the session of one connection, for driver.Failover.
type identity struct {
	server     string // differs on a replica, and after a restart
	readOnly   bool
	session    uint64  // the server's process ID or connection ID
	sessionAge float64 // in seconds, or 0 if it is unknown
	madeUpPID  bool    // PostgreSQL's login has announced another process ID, as a pooler's does
}

// identity asks the server who it is. If the server does not tell, the error says that the option Failover cannot
// work there.
func (s session) identity(ctx context.Context) (id identity, err error) {
	if s.dialect == PostgreSQL {
		err = s.row(ctx, postgresIdentity, &id.server, &id.readOnly, &id.session, &id.sessionAge)
		announced := uint64(s.announcedPID())
		id.madeUpPID = announced != 0 && announced != id.session
	} else {
		id, err = s.mysqlIdentity(ctx)
	}
	noRow := err == nil && id.session == 0
	if noRow || isRefusal(s.dialect, err) {
		reason := "the server hides its identity"
		if err != nil {
			// Keep only the text. If err were wrapped, its code would be taken to mean that the table of locks
			// is missing or forbidden.
			reason += ": " + err.Error()
		}
		return id, errclass.RefuseFailover(reason, synchronousRemedy)
	}
	return id, err
}

func (s session) mysqlIdentity(ctx context.Context) (id identity, err error) {
	var now, uptime uint64 // The uptime wraps around if the clock is set back, and the difference stays.
	var readOnly string
	err = s.row(ctx, mysqlIdentity, &id.server, &now, &uptime, &readOnly, &id.session)
	id.server = fmt.Sprint(id.server, ":", now-uptime)
	id.readOnly = isOn(readOnly)
	return id, err
}

func isOn(setting string) bool { return setting != "0" && setting != "OFF" }

// isRefusal reports whether the server does not have, or does not allow, what a statement names.
func isRefusal(d Dialect, err error) bool {
	switch codeOf(err) {
	case "42883", "0A000", "1109", "1235", "1305":
		return true
	}
	class := classify(d, err)
	return class == noTable || class == noPermission || class == badSetting
}

const synchronousRemedy = "leave the option out, and let commits wait for every replica that can be promoted"

func refusePooler() error {
	return errclass.RefuseFailover("a pooler keeps its connections to a former primary", "connect to the server directly; or "+synchronousRemedy)
}

// announcedPID returns the process ID that PostgreSQL has announced at the login, which a pooler makes up. It
// returns 0 if the driver is not pgx, which this package must not import.
func (s session) announcedPID() (pid uint32) {
	conn, ok := s.conn.(*sql.Conn)
	if !ok {
		return 0
	}
	type hasPID interface{ PID() uint32 }
	_ = conn.Raw(func(driverConn any) error {
		c, ok := driverConn.(hasPID)
		if !ok { // Try driverConn.Conn().PgConn().
			pgxConn := callPointerGetter(reflect.ValueOf(driverConn).MethodByName("Conn"))
			pgConn := callPointerGetter(pgxConn.MethodByName("PgConn"))
			c, ok = reflect.TypeAssert[hasPID](pgConn)
		}
		if ok {
			pid = c.PID()
		}
		return nil
	})
	return pid
}

// callPointerGetter calls a method that takes no argument and returns a pointer. If the method is missing or has
// another signature, the result is a value without methods.
func callPointerGetter(method reflect.Value) reflect.Value {
	if !isGetter(method) || method.Type().Out(0).Kind() != reflect.Pointer {
		return reflect.ValueOf(0)
	}
	return method.Call(nil)[0]
}

// locksAccount reports whether the server is known to lock the session's account after some refused logins.
// PostgreSQL has no such setting, and a server that refuses the question is taken to have none.
func (s session) locksAccount(ctx context.Context) bool {
	if s.dialect != MySQL {
		return false
	}
	var limit uint64
	if err := s.row(ctx, mariadbLoginLimit, new(string), &limit); err == nil && limit != 0 {
		return limit < math.MaxUint32 // the default
	}
	var account string
	err := s.row(ctx, mysqlAccount, &account)
	return err == nil && strings.Contains(account, " FAILED_LOGIN_ATTEMPTS ") && strings.Contains(account, " PASSWORD_LOCK_TIME ")
}

// A history says where the data of a server has come from.
type history struct {
	name     string // the system identifier, which replicas share; on MySQL, how GTIDs name this one server
	timeline int64  // of PostgreSQL
	applied  string // the GTIDs of MySQL
	hasGTIDs bool
	galera   bool // of MariaDB, where applied lacks the writes of the other nodes
	readOnly bool
}

// history asks the server.
func (s session) history(ctx context.Context) (h history, err error) {
	if s.dialect == PostgreSQL {
		err = s.row(ctx, postgresHistory, &h.name, &h.timeline)
		h.readOnly = h.timeline == 0
		return h, err
	}
	var readOnly string
	err = s.row(ctx, mysqlHistory, &h.name, &h.applied, &readOnly, &h.hasGTIDs, &h.galera)
	h.readOnly = isOn(readOnly)
	return h, err
}

// namesOthers reports whether a server of MySQL has the GTIDs of another server.
func (h history) namesOthers() bool {
	return slices.ContainsFunc(strings.Split(h.applied, ","), func(gtids string) bool { return gtids != "" && !strings.Contains(gtids, h.name) })
}

// mayHavePredecessor reports whether succeeds is true of any server.
func (h history) mayHavePredecessor(d Dialect) bool {
	if d == PostgreSQL {
		return h.timeline > 1
	}
	return h.applied != "" || !h.galera
}

// succeeds reports whether the primary h has taken over from old. MySQL without GTIDs keeps no evidence, so any
// other primary counts there.
//
// A promotion may also erase the evidence, as that of mariadb-operator does. So a primary that names no other server
// counts too, with two exceptions. The nodes of Galera all look like that, and share their locks. And a server from which old has
// replicated is a former primary: if the address leads there for a moment, following would split the providers.
func (h history) succeeds(d Dialect, old history) bool {
	if d == PostgreSQL {
		return h.name == old.name && h.timeline > old.timeline
	}
	replicated := strings.Contains(h.applied, old.name) || !h.hasGTIDs
	mayHaveForgotten := !h.namesOthers() && !h.galera && !strings.Contains(old.applied, h.name)
	tookOver := replicated || mayHaveForgotten
	return h.name != old.name && tookOver
}
