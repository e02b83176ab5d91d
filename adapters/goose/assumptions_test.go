package gooselock_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/pressly/goose/v3"
)

// A recordingLocker locks nothing, and keeps the connections that it gets.
type recordingLocker struct{ locked, unlocked *sql.Conn }

func (l *recordingLocker) SessionLock(_ context.Context, conn *sql.Conn) error {
	l.locked = conn
	return nil
}

func (l *recordingLocker) SessionUnlock(_ context.Context, conn *sql.Conn) error {
	l.unlocked = conn
	return nil
}

// To close that connection is a Locker's only way to stop goose after a loss.
func TestAssumesGooseMigratesOnTheConnectionThatItLocks(t *testing.T) {
	db := sql.OpenDB(connector{})
	defer db.Close()
	locker := new(recordingLocker)
	closeConn := &goose.GoFunc{RunDB: func(context.Context, *sql.DB) error { return locker.locked.Close() }}
	inTransaction := &goose.GoFunc{RunTx: func(context.Context, *sql.Tx) error { return nil }}
	p, err := goose.NewProvider("", db, nil, goose.WithStore(&versions{applied: []int64{0}}), goose.WithSessionLocker(locker),
		goose.WithGoMigrations(goose.NewGoMigration(1, closeConn, nil), goose.NewGoMigration(2, inTransaction, nil)))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.Up(t.Context()); !errors.Is(err, sql.ErrConnDone) {
		t.Errorf("Up returned %v, want %v", err, sql.ErrConnDone)
	}
	if locker.unlocked != locker.locked {
		t.Error("goose has unlocked another connection")
	}
}
