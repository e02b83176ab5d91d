package sqldbtest

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/sqldb"
)

// fill inserts so many rows with the keys l00000 and upwards. Those from firstOld on have version 1, and the others
// version 9. Every tenth has a value. key is the SQL for a key, with a place for its bytes in hexadecimal digits.
func fill(t *testing.T, db *sql.DB, table, key string, rows, firstOld int) {
	t.Helper()
	var values []string
	for i := range rows {
		version, value := 9, "''"
		if i >= firstOld {
			version = 1
		}
		if i%10 == 0 {
			value = "'held'"
		}
		values = append(values, fmt.Sprintf("("+key+", %d, %s)", fmt.Sprintf("l%05d", i), version, value))
	}
	execute(t, db, "INSERT INTO "+table+" (name, version, value) VALUES "+strings.Join(values, ", "))
}

const postgresKey = `'\x%x'`

// The table has several pages. The sweep deletes nine in ten of the 4,500 old rows.
func TestASweepReachesEveryRow(t *testing.T) {
	t.Parallel()
	sweep := func(t *testing.T, db *sql.DB, s *sqldb.Store, table, key string) {
		t.Helper()
		fill(t, db, table, key, 5000, 500)
		deleted, err := s.Sweep(t.Context(), 2)
		require.NoError(t, err)
		require.Equal(t, 4050, deleted)
	}
	for name, source := range Sources(t) {
		t.Run(name, func(t *testing.T) {
			table := newTable(t, source)
			db, s := newStore(t, source, table)
			key := `X'%x'`
			if strings.HasPrefix(source, "postgres") {
				key = postgresKey
			}
			sweep(t, db, s, table, key)
		})
	}
	t.Run("bytea_output=escape", func(t *testing.T) {
		source := sourceOf(t, "postgres")
		table := newTable(t, source)
		db, s := newStore(t, source+"&default_query_exec_mode=exec&bytea_output=escape", table)
		sweep(t, db, s, table, postgresKey)
	})
	t.Run("names of text", func(t *testing.T) {
		table := uniqueName()
		db, s := newStore(t, sourceOf(t, "postgres")+"&default_query_exec_mode=exec", table)
		execute(t, db, "CREATE TABLE "+table+" (name text PRIMARY KEY, version bigint NOT NULL, value bytea NOT NULL)")
		sweep(t, db, s, table, postgresKey)
	})
}

// The old rows are at the end of the table, where a search for each page of them would pass all the others.
// The sweep may read each row twice: to find a range, and to delete in it.
func TestASweepReadsTheTableOnce(t *testing.T) {
	t.Parallel()
	const rows = 30_000
	source := sourceOf(t, "postgres")
	table := newTable(t, source)
	db, s := newStore(t, source, table)
	fill(t, db, table, postgresKey, rows, rows*2/3)
	execute(t, db, "ANALYZE "+table)

	db.SetMaxOpenConns(1) // The server counts the reads of one transaction at once, and others only later.
	execute(t, db, "BEGIN")
	defer execute(t, db, "ROLLBACK")
	rowsRead := func() (n int) {
		query := "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = '" + table + "'"
		require.NoError(t, db.QueryRow(query).Scan(&n))
		return n
	}
	before := rowsRead()
	deleted, err := s.Sweep(t.Context(), 2)
	require.NoError(t, err)
	require.Equal(t, rows/3*9/10, deleted)
	read := rowsRead() - before
	require.GreaterOrEqual(t, read, rows)
	require.Less(t, read, 3*rows)
}
