//go:build linux

package footprint

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"

	_ "github.com/go-sql-driver/mysql" // for the measuring connection and for GET_LOCK

	"github.com/distlock/distlock-go/internal/testenv"
)

// mariadbServer needs MariaDB, because MySQL has no counters for its binary log.
type mariadbServer struct {
	process *testenv.MariaDB
	db      *sql.DB // has one connection
	version string
	logPath string
}

func startMariaDB(ctx context.Context) (server, error) {
	process, err := testenv.StartMariaDB(ctx, testenv.MariaDBConfig{
		Settings: map[string]string{
			"log-bin":             "binlog",
			"slow_query_log":      "ON",
			"slow_query_log_file": "slow.log",
			"long_query_time":     "1",
		},
		Env: map[string]string{}, // The log of a container could not be read.
	})
	if err != nil {
		return nil, err
	}
	db, err := sql.Open("mysql", process.DSN()+"?slow_query_log=0")
	if err != nil {
		return nil, errors.Join(err, process.Close())
	}
	db.SetMaxOpenConns(1)
	s := &mariadbServer{process: process, db: db}
	var dataDir string
	if err := db.QueryRowContext(ctx, "SELECT SUBSTRING_INDEX(@@version, '-', 1), @@datadir").Scan(&s.version, &dataDir); err != nil {
		return nil, errors.Join(err, s.close())
	}
	s.logPath = filepath.Join(dataDir, "slow.log")
	return s, nil
}

func (s *mariadbServer) addr() string { return s.process.Addr() }

func (s *mariadbServer) describe() Description {
	return Description{Product: "MariaDB", Version: s.version}
}

// status returns one of the server's status variables.
func (s *mariadbServer) status(ctx context.Context, name string) (value int64, err error) {
	if err := s.db.QueryRowContext(ctx, "SHOW GLOBAL STATUS LIKE '"+name+"'").Scan(new(string), &value); err != nil {
		return 0, fmt.Errorf("read the status variable %s of MariaDB: %w", name, err)
	}
	return value, nil
}

func (s *mariadbServer) counts(ctx context.Context) (c Counts, err error) {
	for name, counter := range map[string]*int64{"Connections": &c.Logins, "Binlog_commits": &c.Commits, "Binlog_bytes_written": &c.Bytes} {
		if *counter, err = s.status(ctx, name); err != nil {
			return Counts{}, err
		}
	}
	c.LogLines, err = countLines(s.logPath)
	return c, err
}

func (s *mariadbServer) connections(ctx context.Context) (int, error) {
	n, err := s.status(ctx, "Threads_connected")
	return int(n) - 1, err
}

func (s *mariadbServer) close() error { return errors.Join(s.db.Close(), s.process.Close()) }
