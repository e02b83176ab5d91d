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

// MariaDBConfig configures a server. The zero value is a server that
// accepts every local client as root, and has an empty database named test.
type MariaDBConfig struct {
	// Settings go into the server's configuration, such as
	// {"max_connections": "20"}.
	Settings map[string]string

	// MySQL asks for MySQL, also where there is a MariaDB.
	MySQL bool

	// InMemory is as in [PostgresConfig].
	InMemory bool

	// Env is added to the server's environment. It needs a MariaDB that is
	// installed, and no container.
	Env map[string]string
}

// MariaDB is a private server of MariaDB, or of MySQL if that is installed instead.
type MariaDB struct{ Server }

// NewMariaDB starts a server for one test, like [NewPostgres].
func NewMariaDB(tb testing.TB, cfg MariaDBConfig) *MariaDB {
	tb.Helper()
	return startForTest(tb, func(ctx context.Context) (*MariaDB, error) { return StartMariaDB(ctx, cfg) })
}

// StartMariaDB makes a data directory and starts a server on it. The caller must
// Close it.
func StartMariaDB(ctx context.Context, cfg MariaDBConfig) (*MariaDB, error) {
	wanted := mariadbProduct
	if cfg.MySQL {
		wanted = mysqlProduct
	}
	loc, err := locate(ctx, wanted)
	if err != nil {
		return nil, err
	}
	m := new(MariaDB)
	return orNil(m, m.create(ctx, "mariadb", m.readGreeting, func() (launcher, error) { return m.prepare(ctx, loc, cfg) }))
}

func (m *MariaDB) prepare(ctx context.Context, loc location, cfg MariaDBConfig) (launcher, error) {
	settings := map[string]string{
		"bind-address":    "127.0.0.1",
		"port":            strconv.Itoa(m.port),
		"max_connections": "500",
		// Resolving each client costs time, and a host that often disconnects
		// before the handshake would be blocked.
		"skip-name-resolve": "ON",
		// Commits stay in the page cache, which survives a kill of the server.
		"innodb_flush_log_at_trx_commit": "2",
		"innodb_buffer_pool_size":        "32M",
	}
	if loc.server == "mysqld" {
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
	if _, logs := settings["log-bin"]; logs {
		delete(settings, "skip-log-bin")
	}
	if loc.dir == "" {
		if cfg.Env != nil {
			return nil, fmt.Errorf("%w: an environment needs a MariaDB that is installed", ErrNeedsLocalServer)
		}
		return &containerLauncher{location: loc, program: program{
			env: map[string]string{
				"MARIADB_ALLOW_EMPTY_ROOT_PASSWORD": "1", "MARIADB_DATABASE": "test",
				"MYSQL_ALLOW_EMPTY_PASSWORD": "1", "MYSQL_DATABASE": "test",
			},
			args: func(string) []string { return mariadbFlags(settings) },
		}}, nil
	}
	l, err := newProcessLauncher(program{
		env:      cfg.Env,
		inMemory: cfg.InMemory,
		files:    map[string]string{"init.sql": mariadbInit},
		args: func(dir string) []string {
			return append([]string{
				"--no-defaults", "--datadir=" + filepath.Join(dir, "data"), "--init-file=" + filepath.Join(dir, "init.sql"),
				"--socket=" + filepath.Join(dir, "socket"), "--pid-file=" + filepath.Join(dir, "pid"),
				"--tmpdir=" + dir, // A server that starts deletes all temporary tables in that directory, also those of others.
			}, mariadbFlags(settings)...)
		},
	}, loc)
	if err != nil {
		return nil, err
	}
	return l, installMariaDB(ctx, l, loc, settings)
}

// mariadbInit is for MySQL, which creates no database by itself, and lets root connect only by the
// socket. It has one statement a line.
const mariadbInit = `CREATE DATABASE IF NOT EXISTS test;
CREATE USER IF NOT EXISTS root@'127.0.0.1';
GRANT ALL ON *.* TO root@'127.0.0.1' WITH GRANT OPTION;
`

// installMariaDB makes the data directory.
func installMariaDB(ctx context.Context, l *processLauncher, loc location, settings map[string]string) error {
	data, tmp := "--datadir="+filepath.Join(l.workDir, "data"), "--tmpdir="+l.workDir
	if loc.server == "mysqld" {
		return l.run(ctx, loc.server, "--no-defaults", "--initialize-insecure", data, tmp,
			"--innodb_buffer_pool_size=32M", "--loose-innodb_redo_log_capacity=16M", "--secure-file-priv=NULL")
	}
	install, err := findMariaDBTool(loc.dir, "mariadb-install-db")
	if err != nil {
		return err
	}
	return runToCompletion(l.command(ctx, install, "--no-defaults", data, tmp, "--auth-root-authentication-method=normal",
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

// findMariaDBTool returns the path of another program of a server in dir: Debian has the
// server in sbin and the others in bin, and an archive has this one in scripts.
func findMariaDBTool(dir, name string) (string, error) {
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

// readGreeting returns nil once the server sends the handshake of protocol version 10. A
// server that is not ready sends an error packet instead.
func (m *MariaDB) readGreeting(ctx context.Context) error {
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

// DSN returns the data source name of github.com/go-sql-driver/mysql for root and the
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
