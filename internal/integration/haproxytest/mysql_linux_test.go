package haproxytest

import (
	"database/sql"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv"
)

// The events follow the steps for MySQL in docs/failover.md.
func TestNightlyBehindHAProxyAndMariaDB(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	env := make(map[string]string)
	first := newMariaDB(t, 1, env)
	second := newMariaDB(t, 2, env)
	third := newMariaDB(t, 3, env)
	second.promote(first, third)
	second.exec("CREATE USER haproxy@'127.0.0.1'; CREATE DATABASE plain; CREATE DATABASE paused; CREATE USER app@'127.0.0.1'; " +
		"GRANT ALL ON plain.* TO app@'127.0.0.1'; GRANT ALL ON paused.* TO app@'127.0.0.1'")
	first.awaitApplied(second.variable("gtid_binlog_pos"))
	third.awaitApplied(second.variable("gtid_binlog_pos"))
	s := newScene(t, "mysql.cfg", env, []setting{{"default", "mysql://app@%s/plain"}, {"failover=20s", "mysql://app@%s/paused?failover=20s"}})

	s.play("switchover", func() {
		second.exec("SET GLOBAL read_only = ON")
		first.awaitApplied(second.variable("gtid_binlog_pos"))
		second.exec("SET GLOBAL rpl_semi_sync_master_enabled = OFF; SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos")
		first.promote(second, third)
	})
	primary := second
	replica := third
	s.play("killed primary", func() {
		require.NoError(t, first.Kill())
		if primary.drain() < replica.drain() {
			primary, replica = replica, primary
		}
		primary.promote(replica)
	})
	// With "backup" on the other servers, HAProxy would now send new connections to the first one.
	s.play("the killed primary restarts", func() {
		require.NoError(t, first.Start(t.Context()))
		first.awaitChecks()
	})
	s.play("dead client", s.killLeaders) // The restarted clients make new connections.
	s.play("primary hangs and returns", func() {
		require.NoError(t, primary.Pause())
		replica.drain()
		replica.promote()
		s.awaitServices()
		require.NoError(t, primary.Continue())
		primary.awaitChecks()
		require.NoError(t, primary.Kill())
	})
	s.finish(func(*service, *hold) bool { return false })
}

// A mariadb is a server that starts read-only, with a connection of its administrator.
type mariadb struct {
	*testenv.MariaDB
	t     *testing.T
	admin *sql.DB
}

// newMariaDB starts server n, and adds it to the variables of HAProxy.
func newMariaDB(t *testing.T, n int, env map[string]string) mariadb {
	server := testenv.NewMariaDB(t, testenv.MariaDBConfig{InMemory: true, Settings: map[string]string{
		"server-id": fmt.Sprint(n), "log-bin": "binlog", "log-slave-updates": "", "binlog-format": "ROW", "read-only": "ON",
		"loose-rpl-semi-sync-slave-enabled": "ON", "loose-rpl-semi-sync-master-wait-point": "AFTER_SYNC", "loose-rpl-semi-sync-master-timeout": "3600000",
	}})
	logOnFailure(t, &server.Server)
	admin, err := sql.Open("mysql", server.DSN()+"?multiStatements=true")
	require.NoError(t, err)
	t.Cleanup(func() { admin.Close() })
	m := mariadb{server, t, admin}
	if version := m.variable("version"); !strings.Contains(version, "MariaDB") {
		t.Skipf("these statements of replication need MariaDB, and the server is MySQL %s", version)
	}
	m.exec("RESET MASTER")
	env[fmt.Sprint("HOST", n)] = "127.0.0.1"
	env[fmt.Sprint("PORT", n)] = fmt.Sprint(server.Port())
	return m
}

func (m mariadb) exec(statements string) {
	_, err := m.admin.ExecContext(m.t.Context(), statements)
	require.NoError(m.t, err, statements)
}

// column returns a value of the first row of a result.
func (m mariadb) column(query, name string) string {
	rows, err := m.admin.QueryContext(m.t.Context(), query)
	require.NoError(m.t, err, query)
	defer rows.Close()
	columns, err := rows.Columns()
	require.NoError(m.t, err)
	var value string
	into := make([]any, len(columns))
	for i, column := range columns {
		if into[i] = new(any); column == name {
			into[i] = &value
		}
	}
	require.True(m.t, rows.Next(), rows.Err())
	require.NoError(m.t, rows.Scan(into...))
	return value
}

func (m mariadb) variable(name string) string { return m.column("SELECT @@"+name+" AS v", "v") }

func (m mariadb) number(text string) int {
	n, err := strconv.Atoi(text)
	require.NoError(m.t, err)
	return n
}

func (m mariadb) awaitApplied(position string) {
	require.Equal(m.t, "0", m.column("SELECT MASTER_GTID_WAIT('"+position+"', 180) AS v", "v"), "the replica has not reached %s", position)
}

// drain lets a replica apply what it has received, and returns the number of its last transaction.
func (m mariadb) drain() int {
	m.exec("STOP SLAVE IO_THREAD")
	position := m.column("SHOW SLAVE STATUS", "Gtid_IO_Pos")
	m.awaitApplied(position)
	return m.number(position[strings.LastIndexByte(position, '-')+1:])
}

// promote makes the server the primary. If it has replicas, its commits wait for one.
func (m mariadb) promote(replicas ...mariadb) {
	m.exec(fmt.Sprint("STOP SLAVE; RESET SLAVE ALL; SET GLOBAL rpl_semi_sync_master_enabled = ", len(replicas) > 0))
	for _, r := range replicas {
		r.exec(fmt.Sprintf("STOP SLAVE; CHANGE MASTER TO master_host = '127.0.0.1', master_port = %d, master_user = 'root', "+
			"master_ssl = 0, master_use_gtid = slave_pos; START SLAVE", m.Port()))
	}
	m.exec("SET GLOBAL read_only = OFF")
}

// awaitChecks returns when HAProxy has checked the server often enough to accept it. Each check is one SELECT.
func (m mariadb) awaitChecks() {
	selects := func() int { return m.number(m.column("SHOW GLOBAL STATUS LIKE 'Com_select'", "Value")) }
	for range 5 {
		before := selects()
		await(m.t, "HAProxy checks the server", func() bool { return selects() > before })
	}
}
