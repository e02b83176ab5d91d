//go:build linux

package footprint

import (
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/backends"
)

// A client sends commands on one connection.
type client func(command string) error

func sqlClient(t *testing.T, driver, dsn string) client {
	db, err := openPool(driver, dsn, 1)
	require.NoError(t, err)
	t.Cleanup(func() { db.Close() })
	return func(statement string) error {
		_, err := db.ExecContext(t.Context(), statement)
		return err
	}
}

func TestServerCountsItsClientsAndNotItsMeasurement(t *testing.T) {
	t.Parallel()
	const create = "CREATE TABLE t (n int)"
	for name, c := range map[string]struct {
		connect             func(*testing.T, backends.Endpoint) client
		first, write, slow  string // commands
		commits, statements int64  // that write and slow add
	}{
		"postgres": {
			func(t *testing.T, at backends.Endpoint) client { return sqlClient(t, "pgx", at.URL) },
			create, "INSERT INTO t VALUES (1)", "SELECT pg_sleep(1.1)", 1, 2,
		},
		"mysql": {
			func(t *testing.T, at backends.Endpoint) client { return sqlClient(t, "mysql", mariadbDSN(at)) },
			create, "INSERT INTO t VALUES (1)", "SELECT SLEEP(1.1)", 1, 0,
		},
		"redis": {redisClient, "PING", "SET t 1", "DEBUG SLEEP 1.1", 2, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			subject := selected(t, name)[0]
			s, err := subject.start(t.Context())
			requireMeasured(t, err)
			t.Cleanup(func() { require.NoError(t, s.close()) })
			at, err := subject.endpoint(s)
			require.NoError(t, err)
			read := func() Counts {
				counts, err := s.counts(t.Context())
				require.NoError(t, err)
				return counts
			}
			// A server may count a connection, or write a line, a moment after its reply.
			await := func(what string, done func() bool) {
				for deadline := time.Now().Add(time.Minute); !done(); time.Sleep(10 * time.Millisecond) {
					require.True(t, time.Now().Before(deadline), what)
				}
			}
			hasConnections := func(want int) func() bool {
				return func() bool {
					n, err := s.connections(t.Context())
					require.NoError(t, err)
					return n == want
				}
			}
			assert.Regexp(t, `^\d+(\.\d+)+$`, s.describe().Version)

			await("no connection", hasConnections(0))
			atStart := read()
			send := c.connect(t, at)
			require.NoError(t, send(c.first))
			await("one connection", hasConnections(1))
			await("a login", func() bool { return read().Logins > atStart.Logins })

			before := read()
			require.NoError(t, send(c.write))
			require.NoError(t, send(c.slow))
			await("a line of log", func() bool { return read().LogLines > before.LogLines })
			await("bytes", func() bool { return read().Bytes > before.Bytes })
			added := read().minus(before)
			assert.Zero(t, added.Logins)
			assert.Equal(t, c.commits, added.Commits)
			assert.Equal(t, c.statements, added.Statements)
		})
	}
}

func redisClient(t *testing.T, at backends.Endpoint) client {
	c := goredis.NewClient(&goredis.Options{Addr: at.Addrs[0], PoolSize: 1, MaxRetries: -1, ReadTimeout: time.Minute})
	t.Cleanup(func() { c.Close() })
	return func(command string) error {
		var args []any
		for arg := range strings.FieldsSeq(command) {
			args = append(args, arg)
		}
		return c.Do(t.Context(), args...).Err()
	}
}

func TestInfoOfRedis(t *testing.T) {
	t.Parallel()
	info := parseInfo("# Clients\r\nconnected_clients:12\r\n\r\nexecutable:/a:b\r\n")
	assert.Equal(t, redisInfo{"connected_clients": "12", "executable": "/a:b"}, info)
	n, err := info.number("connected_clients")
	require.NoError(t, err)
	assert.EqualValues(t, 12, n)
	_, err = info.number("aof_current_size")
	assert.ErrorContains(t, err, "aof_current_size")
}

func TestSamples(t *testing.T) {
	t.Parallel()
	s := samples{8, 40, 4, 8}
	assert.InDelta(t, 15, s.mean(), 0)
	assert.Equal(t, 8, s.median())
}
