//go:build unix

package failovertest

import (
	"database/sql"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/testenv"
)

// A mariadbServer replicates with GTIDs. It changes its role without a restart, and so keeps its identity.
type mariadbServer struct {
	*testenv.MariaDB
	t *testing.T
}

func newMariaDB(t *testing.T) server {
	server := testenv.NewMariaDB(t, testenv.MariaDBConfig{InMemory: true, Settings: map[string]string{
		"server-id":         fmt.Sprint(1 + rand.N(1<<30)),
		"log-bin":           "binlog",
		"log-slave-updates": "",
		"binlog-format":     "ROW",
	}})
	m := mariadbServer{t: t, MariaDB: server}
	if version := m.query("SELECT VERSION()"); !strings.Contains(version, "MariaDB") {
		t.Skipf("these statements of replication need MariaDB, and the server is MySQL %s", version)
	}
	return m
}

// A mariadbSession is one connection. An error fails the test.
type mariadbSession struct {
	*sql.DB
	t *testing.T
}

func (m mariadbServer) connect(addr string) mariadbSession {
	db, err := sql.Open("mysql", "root@tcp("+addr+")/?multiStatements=true")
	require.NoError(m.t, err)
	db.SetMaxOpenConns(1)
	return mariadbSession{db, m.t}
}

func (s mariadbSession) exec(statements string, args ...any) {
	_, err := s.ExecContext(testContext(s.t), statements, args...)
	require.NoError(s.t, err, statements)
}

func (s mariadbSession) rows(statement string) (all [][]any) {
	rows, err := s.QueryContext(testContext(s.t), statement)
	require.NoError(s.t, err, statement)
	defer rows.Close()
	columns, err := rows.Columns()
	require.NoError(s.t, err)
	for rows.Next() {
		row := make([]any, len(columns))
		var fields []any
		for i := range row {
			fields = append(fields, &row[i])
		}
		require.NoError(s.t, rows.Scan(fields...))
		all = append(all, row)
	}
	require.NoError(s.t, rows.Err())
	return all
}

// text returns the last column of the first row.
func (s mariadbSession) text(statement string) string {
	row := s.rows(statement)[0]
	return string(row[len(row)-1].([]byte))
}

func (m mariadbServer) exec(statements string) {
	s := m.connect(m.Addr())
	defer s.Close()
	s.exec(statements)
}

func (m mariadbServer) query(statement string) string {
	s := m.connect(m.Addr())
	defer s.Close()
	return s.text(statement)
}

const mariadbErase = `SET GLOBAL read_only = ON; STOP SLAVE; DROP DATABASE test; CREATE DATABASE test; RESET MASTER; SET GLOBAL gtid_slave_pos = ''`

// replicate copies a snapshot of the tables, and replicates from its position.
func (m mariadbServer) replicate(addr string) {
	require.NoError(m.t, m.Start(m.t.Context()))
	from := m.connect(addr)
	defer from.Close()
	to := m.connect(m.Addr())
	defer to.Close()
	to.exec(mariadbErase + "; USE test; SET sql_log_bin = 0")
	from.exec("USE test; START TRANSACTION WITH CONSISTENT SNAPSHOT")
	position := from.text(fmt.Sprintf("SELECT BINLOG_GTID_POS('%s', %s)",
		from.text("SHOW STATUS LIKE 'binlog_snapshot_file'"), from.text("SHOW STATUS LIKE 'binlog_snapshot_position'")))
	for _, name := range from.rows("SHOW TABLES") {
		table := string(name[0].([]byte))
		to.exec(from.text("SHOW CREATE TABLE " + table))
		for _, row := range from.rows("SELECT * FROM " + table) {
			to.exec("INSERT INTO "+table+" VALUES (?"+strings.Repeat(", ?", len(row)-1)+")", row...)
		}
	}
	host, port, _ := net.SplitHostPort(addr)
	to.exec(fmt.Sprintf("SET GLOBAL gtid_slave_pos = '%s'; "+
		"CHANGE MASTER TO master_host = '%s', master_port = %s, master_user = 'root', master_ssl = 0, master_use_gtid = slave_pos; START SLAVE", position, host, port))
}

func (m mariadbServer) catchUp(primary server) {
	written := primary.(mariadbServer).query("SELECT @@gtid_binlog_pos")
	if m.query("SELECT CONCAT(MASTER_GTID_WAIT('"+written+"', 60))") != "0" {
		m.t.Fatalf("the replica has not caught up:\n%s", m.Log())
	}
}

func (m mariadbServer) promote() { m.exec("STOP SLAVE; RESET SLAVE ALL; SET GLOBAL read_only = OFF") }
func (m mariadbServer) demote()  { m.exec("SET GLOBAL read_only = ON") }

func (m mariadbServer) empty() {
	m.exec(mariadbErase)
	m.promote()
}
