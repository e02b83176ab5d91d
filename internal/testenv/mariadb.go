//go:build unix

package testenv

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
)

// MariaDBConfig says what kind of server is wanted. The zero value is a server that
// takes every local client as root, and has an empty database named test.
type MariaDBConfig struct {
	// Settings go into the server's configuration, such as
	// {"max_connections": "20"}.
	Settings map[string]string

	// Env is added to the server's environment. It needs a MariaDB that is
	// installed, and no container.
	Env map[string]string
}

// MariaDB is a private server of MariaDB, or of MySQL if that is what there is.
type MariaDB struct{ Server }

// NewMariaDB starts a server for one test, like [NewPostgres].
func NewMariaDB(tb testing.TB, cfg MariaDBConfig) *MariaDB {
	tb.Helper()
	return forTest(tb, func(ctx context.Context) (*MariaDB, error) { return StartMariaDB(ctx, cfg) })
}

// StartMariaDB makes a data directory and starts a server on it. The caller must
// Close it.
func StartMariaDB(ctx context.Context, cfg MariaDBConfig) (*MariaDB, error) {
	where, err := choose(ctx, mariadbFamily)
	if err != nil {
		return nil, err
	}
	var m *MariaDB
	err = withPort(func(at reservation) error {
		m = &MariaDB{Server{name: "mariadb", reservation: at}}
		m.ready = m.greets
		if err := m.prepare(ctx, where, cfg); err != nil {
			return err
		}
		if err := m.Start(ctx); err != nil {
			return errors.Join(err, m.Close())
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return m, nil
}

func (m *MariaDB) prepare(ctx context.Context, where origin, cfg MariaDBConfig) error {
	settings := map[string]string{
		"bind-address":    "127.0.0.1",
		"port":            strconv.Itoa(m.port),
		"max_connections": "500",
		// A name for each client costs time, and one that often goes without a word
		// would be locked out.
		"skip-name-resolve": "ON",
		// The kernel has what is committed, which is enough for a server that is killed.
		"innodb_flush_log_at_trx_commit": "2",
		"innodb_buffer_pool_size":        "32M",
	}
	if where.server == "mysqld" {
		maps.Copy(settings, map[string]string{
			"loose-innodb_redo_log_capacity": "16M",
			"loose-mysqlx":                   "0", // It would want one more port.
			"skip-log-bin":                   "",  // MariaDB has none by default.
			"secure-file-priv":               "NULL",
		})
	} else {
		settings["innodb_log_file_size"] = "16M"
	}
	maps.Copy(settings, cfg.Settings)
	if where.dir == "" {
		if cfg.Env != nil {
			return fmt.Errorf("%w: an environment needs a MariaDB that is installed", ErrContained)
		}
		m.launcher = &boxed{origin: where, program: program{
			env: map[string]string{
				"MARIADB_ALLOW_EMPTY_ROOT_PASSWORD": "1", "MARIADB_DATABASE": "test",
				"MYSQL_ALLOW_EMPTY_PASSWORD": "1", "MYSQL_DATABASE": "test",
			},
			args: func(string) []string { return mariadbFlags(settings) },
		}}
		return nil
	}
	l, err := newLocal(program{
		env:   cfg.Env,
		files: map[string]string{"init.sql": mariadbInit},
		args: func(dir string) []string {
			return append([]string{
				"--no-defaults", "--datadir=" + filepath.Join(dir, "data"), "--init-file=" + filepath.Join(dir, "init.sql"),
				"--socket=" + filepath.Join(dir, "socket"), "--pid-file=" + filepath.Join(dir, "pid"),
			}, mariadbFlags(settings)...)
		},
	}, where)
	if err != nil {
		return err
	}
	m.launcher = l
	if err := installMariaDB(ctx, l, where, settings); err != nil {
		return errors.Join(err, m.Close())
	}
	return nil
}

// mariadbInit is for MySQL, which makes no database by itself, and whose root may come by the socket
// only. It has one statement a line.
const mariadbInit = `CREATE DATABASE IF NOT EXISTS test;
CREATE USER IF NOT EXISTS root@'127.0.0.1';
GRANT ALL ON *.* TO root@'127.0.0.1' WITH GRANT OPTION;
`

// installMariaDB makes the data directory.
func installMariaDB(ctx context.Context, l *local, where origin, settings map[string]string) error {
	data := "--datadir=" + filepath.Join(l.work, "data")
	if where.server == "mysqld" {
		return l.run(ctx, where.server, "--no-defaults", "--initialize-insecure", data,
			"--innodb_buffer_pool_size=32M", "--loose-innodb_redo_log_capacity=16M", "--secure-file-priv=NULL")
	}
	install, err := besideMariaDB(where.dir, "mariadb-install-db")
	if err != nil {
		return err
	}
	return finish(l.command(ctx, install, "--no-defaults", data, "--auth-root-authentication-method=normal",
		"--skip-name-resolve", "--innodb-log-file-size="+settings["innodb_log_file_size"]))
}

func mariadbFlags(settings map[string]string) []string {
	var args []string
	for name, value := range settings {
		if value != "" {
			name += "=" + value
		}
		args = append(args, "--"+name)
	}
	return args
}

// besideMariaDB returns the path of another program of a server in dir: Debian has the
// server in sbin and the others in bin, and an archive has this one in scripts.
func besideMariaDB(dir, name string) (string, error) {
	for _, place := range []string{".", "../bin", "../scripts"} {
		if path := filepath.Join(dir, place, name); executable(path) {
			return path, nil
		}
	}
	path, err := exec.LookPath(name)
	if err != nil {
		return "", fmt.Errorf("testenv: no %s beside the server in %s: %w", name, dir, err)
	}
	return path, nil
}

// greets returns nil once the server offers a client its protocol, version 10. The
// first packet of one that cannot serve is an error instead.
func (m *MariaDB) greets(ctx context.Context) error {
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "tcp", m.Addr())
	if err != nil {
		return err
	}
	defer conn.Close()
	if deadline, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(deadline); err != nil {
			return err
		}
	}
	packet := make([]byte, 5) // Three bytes of length, the packet's number, and the first of its content.
	if _, err := io.ReadFull(conn, packet); err != nil {
		return err
	}
	if packet[4] != 10 {
		return errors.New("testenv: the server refuses clients")
	}
	return nil
}

// DSN returns what github.com/go-sql-driver/mysql connects with, as root, to the
// database test.
func (m *MariaDB) DSN() string { return "root@tcp(" + m.Addr() + ")/test" }

// Stop asks the server to end and returns when it has: its clients are cut off.
func (m *MariaDB) Stop(ctx context.Context) error { return m.stop(ctx, syscall.SIGTERM) }

// Restart stops the server and starts it on the same port.
func (m *MariaDB) Restart(ctx context.Context) error {
	if err := m.Stop(ctx); err != nil {
		return err
	}
	return m.Start(ctx)
}
