//go:build unix

package testenv

import (
	"database/sql"
	"strings"
	"testing"

	_ "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"
)

func TestMariaDBStopAndRestart(t *testing.T) {
	t.Parallel()
	server := NewMariaDB(t, MariaDBConfig{Settings: map[string]string{"max_connections": "17"}})
	db, err := sql.Open("mysql", server.DSN())
	require.NoError(t, err)
	defer db.Close()

	var most int
	require.NoError(t, db.QueryRow("SELECT @@max_connections").Scan(&most))
	require.Equal(t, 17, most)
	_, err = db.Exec("CREATE TABLE kept AS SELECT 42 AS answer")
	require.NoError(t, err)

	for name, end := range map[string]func() error{
		"stop": func() error { return server.Stop(t.Context()) },
		"kill": server.Kill,
	} {
		require.NoError(t, end(), name)
		require.Error(t, db.Ping(), name)
		require.NoError(t, server.Start(t.Context()), name)
		var reply int
		require.NoError(t, db.QueryRow("SELECT answer FROM kept").Scan(&reply), name)
		require.Equal(t, 42, reply, name)
	}
}

func TestMariaDBSaysWhyItDoesNotStart(t *testing.T) {
	t.Parallel()
	if _, err := locate(t.Context(), mariadbProduct); Unavailable(err) {
		t.Skip(err)
	}
	server, err := StartMariaDB(t.Context(), MariaDBConfig{Settings: map[string]string{"nonsense": "1"}})
	if err == nil {
		server.Close()
	}
	require.ErrorContains(t, err, "nonsense")
	require.False(t, strings.Contains(err.Error(), "waited"), "the call did not wait for a server that had ended: %v", err)
}
