//go:build linux

package footprint

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/jackc/pgx/v5"

	"github.com/distlock/distlock-go/internal/testenv"
)

// postgresServer needs PostgreSQL 14 or later, which counts logins.
type postgresServer struct {
	process *testenv.Postgres
	conn    *pgx.Conn
	version string
	logPath string
}

func startPostgres(ctx context.Context) (server, error) {
	process, err := testenv.StartPostgres(ctx, testenv.PostgresConfig{
		Settings: map[string]string{
			"log_min_duration_statement": "1s",
			"log_lock_waits":             "on",
			"log_checkpoints":            "off",
			"logging_collector":          "on",
			"log_filename":               "server.log",
			"log_rotation_age":           "0",
			"log_rotation_size":          "0",
			"shared_preload_libraries":   "pg_stat_statements",
			"pg_stat_statements.max":     "100000", // so that no entry is evicted before it is counted
		},
		Env: map[string]string{}, // The log of a container could not be read.
	})
	if err != nil {
		return nil, err
	}
	s := &postgresServer{process: process}
	if err := s.connect(ctx); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

func (s *postgresServer) connect(ctx context.Context) (err error) {
	if s.conn, err = pgx.Connect(ctx, s.process.URL()); err != nil {
		return err
	}
	const setUp = `SET pg_stat_statements.track = none; SET log_min_duration_statement = -1; SET log_lock_waits = off;
		CREATE EXTENSION pg_stat_statements`
	if _, err := s.conn.Exec(ctx, setUp); err != nil {
		return err
	}
	var dataDir string
	const query = `SELECT split_part(current_setting('server_version'), ' ', 1), current_setting('data_directory')`
	err = s.conn.QueryRow(ctx, query).Scan(&s.version, &dataDir)
	s.logPath = filepath.Join(dataDir, "log", "server.log")
	return err
}

func (s *postgresServer) addr() string { return s.process.Addr() }

func (s *postgresServer) describe() Description {
	return Description{Product: "PostgreSQL", Version: s.version, HasStatements: true}
}

// counts takes the commits from the transaction IDs, which only a transaction that writes uses up.
// The counter xact_commit would include each read, and arrives up to ten seconds late.
func (s *postgresServer) counts(ctx context.Context) (c Counts, err error) {
	const query = `SELECT
		(SELECT sessions FROM pg_stat_database WHERE datname = current_database()),
		pg_snapshot_xmax(pg_current_snapshot())::text::int8,
		(pg_current_wal_insert_lsn() - '0/0')::int8,
		(SELECT count(*) FROM pg_stat_statements(false))`
	if err := s.conn.QueryRow(ctx, query).Scan(&c.Logins, &c.Commits, &c.Bytes, &c.Statements); err != nil {
		return Counts{}, err
	}
	c.LogLines, err = countLines(s.logPath)
	return c, err
}

func (s *postgresServer) connections(ctx context.Context) (n int, err error) {
	const query = `SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()`
	err = s.conn.QueryRow(ctx, query).Scan(&n)
	return n, err
}

func (s *postgresServer) close() (err error) {
	if s.conn != nil {
		err = s.conn.Close(context.Background())
	}
	return errors.Join(err, s.process.Close())
}
