package sqldb

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"testing"
	"testing/synctest"
	"time"
)

// A slowConnector takes a second for each connection. Its connections can only be closed.
type slowConnector struct{ driver.Connector }

type closableConn struct{ driver.Conn }

func (closableConn) Close() error { return nil }

func (slowConnector) Connect(context.Context) (driver.Conn, error) {
	time.Sleep(time.Second)
	return closableConn{}, nil
}

// A try behind a slow waiter fails with that waiter's reason, so the pool must not blame the program for its own use.
func TestOnlyOtherCodeExhaustsThePool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := sql.OpenDB(slowConnector{})
		defer db.Close()
		db.SetMaxOpenConns(1)
		p := &pool{db: db}
		time.AfterFunc(time.Second/2, func() {
			if err := p.exhausted(); err != nil {
				t.Errorf("while the pool connects: %v", err)
			}
		})
		conn, err := p.get(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		p.put(conn, true)

		uncounted, err := db.Conn(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer uncounted.Close()
		if err := p.exhausted(); err != nil {
			t.Errorf("while the connection may be passing to the next request: %v", err)
		}
		time.Sleep(passingTime)
		if p.exhausted() == nil {
			t.Error("other code keeps the only connection, and the pool does not say so")
		}
	})
}
