//go:build unix

package failovertest

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// A server can be a primary or a replica. It keeps its port.
type server interface {
	Addr() string
	Start(context.Context) error
	Kill() error

	replicate(addr string)  // discards the data, and becomes a replica of the primary at addr
	catchUp(primary server) // waits until the replica has what the primary has now
	promote()
	demote() // stops writes in an orderly way
	empty()  // becomes a primary without data or history
}

// A pair is a primary and its replica.
type pair struct {
	primary server
	replica server
	link    *faultproxy.Proxy // from the replica to the primary
}

func newPair(t *testing.T, s setup) *pair {
	p := &pair{primary: s.newServer(t), replica: s.newServer(t)}
	p.link = faultproxy.New(t, p.primary.Addr())
	p.rebuildReplica()
	return p
}

func (p *pair) rebuildReplica() {
	p.link.SetTarget(p.primary.Addr())
	p.link.Cut()
	p.link.Heal()
	p.replica.replicate(p.link.Addr())
	p.replica.catchUp(p.primary)
}

// beginLag lets the replica get all earlier writes, and no later one.
func (p *pair) beginLag() {
	p.replica.catchUp(p.primary)
	p.link.Refuse(true)
	p.link.Cut()
}

// promote swaps the roles. The former primary is not told.
func (p *pair) promote() {
	p.replica.promote()
	p.primary, p.replica = p.replica, p.primary
}

type redisServer struct {
	*testenv.Redis
	t *testing.T
}

func newRedis(t *testing.T) server { return redisServer{testenv.NewRedis(t, redisConfig()), t} }

// redisConfig keeps a replica from waiting for the disk.
func redisConfig() testenv.RedisConfig {
	return testenv.RedisConfig{Settings: map[string]string{"repl-diskless-sync": "yes", "repl-diskless-load": "swapdb"}}
}

// tryRedis sends one command to a server or a sentinel.
func tryRedis(t *testing.T, addr string, args ...any) *goredis.Cmd {
	client := goredis.NewClient(&goredis.Options{Addr: addr, ReadTimeout: hangLimit})
	defer client.Close()
	return client.Do(t.Context(), args...)
}

func (r redisServer) do(args ...any) { require.NoError(r.t, tryRedis(r.t, r.Addr(), args...).Err()) }

func (r redisServer) info(field string) string {
	text, err := tryRedis(r.t, r.Addr(), "info", "replication").Text()
	require.NoError(r.t, err)
	_, value, _ := strings.Cut(text, "\n"+field+":")
	value, _, _ = strings.Cut(value, "\r")
	return value
}

func (r redisServer) offset() int {
	n, err := strconv.Atoi(r.info("master_repl_offset"))
	require.NoError(r.t, err)
	return n
}

func (r redisServer) replicate(addr string) {
	require.NoError(r.t, r.Start(r.t.Context()))
	host, port, _ := net.SplitHostPort(addr)
	r.do("replicaof", host, port)
	r.do("config", "set", "min-replicas-to-write", 0)
}

func (r redisServer) catchUp(primary server) {
	written := primary.(redisServer).offset()
	await(r.t, "the replica has caught up", func() bool { return r.info("master_link_status") == "up" && r.offset() >= written })
}

func (r redisServer) promote() { r.do("replicaof", "no", "one") }
func (r redisServer) demote()  { r.do("config", "set", "min-replicas-to-write", 2) }
func (r redisServer) empty()   { require.NoError(r.t, r.Restart(r.t.Context())) }

type postgresServer struct {
	*testenv.Postgres
	t *testing.T
}

func newPostgres(t *testing.T) server {
	settings := map[string]string{"wal_retrieve_retry_interval": "200ms"} // A promotion may wait that long.
	return postgresServer{testenv.NewPostgres(t, testenv.PostgresConfig{InMemory: true, Settings: settings}), t}
}

func (p postgresServer) query(statement string) (text string) {
	ctx := testContext(p.t)
	conn, err := pgx.Connect(ctx, p.URL())
	require.NoError(p.t, err)
	defer conn.Close(ctx)
	require.NoError(p.t, conn.QueryRow(ctx, statement).Scan(&text))
	return text
}

// crashOneProcess kills one server process, as the kernel does for lack of memory. The server then ends all sessions
// and recovers, within the same main process. crashOneProcess returns when the server accepts connections again.
func (p postgresServer) crashOneProcess() {
	ctx := testContext(p.t)
	connect := func() *pgx.Conn {
		conn, err := pgx.Connect(ctx, p.URL())
		require.NoError(p.t, err)
		p.t.Cleanup(func() { _ = conn.Close(ctx) })
		return conn
	}
	victim := connect()
	bystander := connect()
	_, err := victim.Exec(ctx, fmt.Sprintf("copy (select) to program 'kill -9 %d'", victim.PgConn().PID()))
	require.Error(p.t, err)
	await(p.t, "the server has ended all sessions", func() bool { return bystander.Ping(ctx) != nil })
	await(p.t, "the server has recovered", func() bool {
		conn, err := pgx.Connect(ctx, p.URL())
		return err == nil && conn.Close(ctx) == nil
	})
}

func (p postgresServer) replicate(addr string) {
	err := p.RebuildAsStandby(testContext(p.t), addr)
	if testenv.Unavailable(err) {
		p.t.Skip(err)
	}
	require.NoError(p.t, err)
}

func (p postgresServer) catchUp(primary server) {
	source := primary.(postgresServer)
	if !source.Running() {
		return // An orderly stop has waited for the standby.
	}
	written := source.query("select pg_current_wal_flush_lsn()::text")
	await(p.t, "the standby has caught up", func() bool {
		return p.query("select (pg_last_wal_replay_lsn() >= '"+written+"')::text") == "true"
	})
}

func (p postgresServer) promote() { require.NoError(p.t, p.Promote(testContext(p.t))) }
func (p postgresServer) demote()  { require.NoError(p.t, p.Stop(testContext(p.t), testenv.Fast)) }
func (p postgresServer) empty()   { require.NoError(p.t, p.RebuildEmpty(testContext(p.t))) }
