//go:build unix

package postgrestest

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/postgres"
)

// database makes a database of its own on the server that all tests share. It returns
// its URL, and an ordinary connection to it.
func database(t *testing.T) (string, *pgx.Conn) {
	t.Helper()
	shared := backends.Variable(t, "DISTLOCK_TEST_POSTGRES")
	u, err := url.Parse(shared)
	require.NoError(t, err)
	name := fmt.Sprintf("test_%d", time.Now().UnixNano())
	admin := connect(t, shared)
	exec(t, admin, "create database "+name)
	t.Cleanup(func() { exec(t, admin, "drop database "+name+" with (force)") })
	u.Path = name
	return u.String(), connect(t, u.String())
}

// role makes a role, and returns the URL with it.
func role(t *testing.T, db string, c *pgx.Conn, attributes string) (name, roleURL string) {
	t.Helper()
	name = fmt.Sprintf("role_%d", time.Now().UnixNano())
	exec(t, c, "create role "+name+" login "+attributes)
	t.Cleanup(func() {
		shared := connect(t, os.Getenv("DISTLOCK_TEST_POSTGRES"))
		exec(t, shared, "drop role if exists "+name)
	})
	u, err := url.Parse(db)
	require.NoError(t, err)
	u.User = url.User(name)
	return name, u.String()
}

// countAdvisoryLocks counts the advisory locks in the database of c.
func countAdvisoryLocks(t *testing.T, c *pgx.Conn, granted bool) int {
	t.Helper()
	return query[int](t, c, `select count(*) from pg_locks where locktype = 'advisory' and granted = $1
		and database = (select oid from pg_database where datname = current_database())`, granted)
}

func checkStillHeld(t *testing.T, h core.Handle) {
	t.Helper()
	require.NoError(t, h.Err(), "a hold on the shared connection")
}

// A transaction that has altered the token sequence blocks all token allocation. The connection
// does not lose its holds because of that.
func TestLockedSequenceLosesNoHold(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	p := open(t, db, defaultTimeouts)
	h := acquire(t, p.NewLock("old"))
	exec(t, c, "begin; alter sequence "+tokenSequence+" owner to current_user")
	_, err := p.NewLock("new").TryAcquire(t.Context())
	require.ErrorIs(t, err, core.ErrUnavailable)
	checkStillHeld(t, h)
	got := make(chan error, 1)
	go func() {
		h, err := p.NewLock("new").Acquire(t.Context())
		if err == nil {
			err = h.Release(t.Context())
		}
		got <- err
	}()
	exec(t, c, "commit")
	require.NoError(t, <-got)
	release(t, h)
}

// A dropped sequence is recreated, or else tokens come from the clock. In neither case does an
// acquire fail or a hold get lost.
func TestDroppedSequence(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	p := open(t, db, &postgres.Options{MaxWaiters: 1})
	old := acquire(t, p.NewLock("old"))
	for _, how := range []string{dropSequence, "drop schema public cascade; create schema public", "drop schema public cascade"} {
		exec(t, c, how)
		for _, l := range []core.Lock{p.NewLock("new"), p.NewSemaphore("new", 2)} {
			h, err := l.TryAcquire(t.Context())
			require.NoError(t, err, how)
			require.Greater(t, h.Token(), old.Token(), how)
			release(t, h)
		}
		checkStillHeld(t, old)
	}
	release(t, old)
}

// A process that only waits has one connection. A process that cannot open a second one still
// gets the lock that it waits for, and keeps its holds.
func TestWaitingNeedsNoFurtherConnection(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	_, limited := role(t, db, c, "connection limit 1")
	other, p := open(t, db, nil), open(t, limited, &postgres.Options{WaitSlice: 300 * time.Millisecond})
	theirs := acquire(t, other.NewLock("theirs"))
	wait := func() chan core.Handle {
		got := make(chan core.Handle, 1)
		go func() { got <- acquire(t, p.NewLock("theirs")) }()
		return got
	}
	got := wait()
	require.Eventually(t, func() bool { return countAdvisoryLocks(t, c, false) == 1 }, hangs, tick, "the acquire waits at the server")
	mine := acquire(t, p.NewLock("mine")) // On the connection on which it waited.
	release(t, theirs)
	release(t, <-got)

	theirs = acquire(t, other.NewLock("theirs"))
	got = wait()
	require.Eventually(t, func() bool { return countAdvisoryLocks(t, c, true) > 2 }, hangs, tick, "the notify flags are set")
	release(t, theirs)
	release(t, <-got)
	checkStillHeld(t, mine)
	release(t, mine)
}

// A process that waits for more names than it has wait connections rotates through the names:
// waits for long-held locks yield to a wait for a lock that changes hands.
func TestLongWaitsStarveNobody(t *testing.T) {
	t.Parallel()
	db, _ := database(t)
	leader := open(t, db, nil)
	p := open(t, db, &postgres.Options{MaxWaiters: 2, WaitSlice: time.Second})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for i := range 4 {
		name := fmt.Sprint("leader ", i)
		acquire(t, leader.NewLock(name))
		go func() { _, _ = p.NewLock(name).Acquire(ctx) }()
	}
	var theirs, mine atomic.Int64
	use := func(p core.Provider, n *atomic.Int64) {
		for ctx.Err() == nil {
			h, err := p.NewLock("account").Acquire(ctx)
			if err != nil {
				return
			}
			n.Add(1)
			time.Sleep(time.Millisecond)
			_ = h.Release(context.Background())
		}
	}
	for range 3 { // One of them always waits, in the server's queue.
		rival := open(t, db, nil)
		go use(rival, &theirs)
		go use(rival, &theirs)
	}
	require.Eventually(t, func() bool { return theirs.Load() > 10 }, hangs, tick, "the rivals take turns")
	go use(p, &mine)
	require.Eventually(t, func() bool { return mine.Load() > 50 }, hangs, tick, "the provider gets its turn too")
	cancel()
}

// When many processes wait for leadership, a few wait in the server's queue, and the others need
// no connection. Each becomes the leader in turn.
func TestManyLeaderCandidates(t *testing.T) {
	t.Parallel()
	const processes, queue = 8, 2
	db, c := database(t)
	leader := acquire(t, open(t, db, nil).NewLock("leader"))
	led := make(chan error, processes)
	for range processes {
		p := open(t, db, &postgres.Options{MaxQueue: queue, WaitSlice: 100 * time.Millisecond})
		go func() {
			led <- core.Do(t.Context(), p.NewLock("leader"), func(context.Context) error { return nil })
		}()
	}
	connections := func() int {
		return query[int](t, c, "select count(*) from pg_stat_activity where application_name like 'distlock %' and datname = current_database()")
	}
	require.Eventually(t, func() bool { return connections() <= 1+queue+1 }, hangs, tick, "most waiting processes have no connection")
	require.Eventually(t, func() bool { return countAdvisoryLocks(t, c, false) == queue }, hangs, tick, "the others wait at the server")
	release(t, leader)
	for range processes {
		require.NoError(t, <-led)
	}
}

// A host that does not reply does not block connections to the other hosts.
func TestAHostThatHangs(t *testing.T) {
	t.Parallel()
	db, _ := database(t)
	hangs, err := net.Listen("tcp", "127.0.0.1:0") // It accepts connections and never replies.
	require.NoError(t, err)
	defer hangs.Close()
	u, err := url.Parse(db)
	require.NoError(t, err)
	u.Host = hangs.Addr().String() + "," + u.Host
	release(t, acquire(t, open(t, u.String(), &postgres.Options{ConnectTimeout: 20 * time.Second}).NewLock("a")))
}

// If two servers both say that they are the primary, the one that missed the failover gets no new
// client, even if the URL names it first. A process that has seen the new primary drops its
// sessions and holds on the old one, and checks for a new primary periodically. Check reports
// both servers.
func TestFormerPrimaryRestarts(t *testing.T) {
	t.Parallel()
	former := server(t, testenv.PostgresConfig{})
	standby := server(t, testenv.PostgresConfig{StandbyOf: former})
	u, err := url.Parse(former.URL())
	require.NoError(t, err)
	u.Host = former.Addr() + "," + standby.Addr()
	q := u.Query()
	q.Set("target_session_attrs", "primary")
	u.RawQuery = q.Encode()
	p := open(t, u.String(), &postgres.Options{HoldsPerSession: 1})
	hosts := func(want string) (warnings string) {
		t.Helper()
		r, err := p.Check(t.Context())
		require.NoError(t, err)
		require.Equal(t, want, r.Facts["hosts"])
		return strings.Join(r.Warnings, "\n")
	}
	require.NotContains(t, hosts(former.Addr()+" primary on timeline 1, "+standby.Addr()+" standby"), former.Addr())
	led := acquire(t, p.NewLock("leader"))
	quiet := acquire(t, open(t, u.String(), &postgres.Options{PingInterval: 50 * time.Millisecond}).NewLock("quiet"))
	require.NoError(t, standby.Promote(t.Context()))

	leader := acquire(t, open(t, u.String(), nil).NewLock("leader")) // On the new primary.
	require.Greater(t, leader.Token(), led.Token())
	_, err = p.NewLock("leader of something else").TryAcquire(t.Context()) // Needs another connection.
	require.NoError(t, err)
	<-led.Done()
	require.ErrorIs(t, led.Err(), core.ErrLost)
	_, err = p.NewLock("leader").TryAcquire(t.Context())
	require.ErrorIs(t, err, core.ErrNotAcquired)
	awaitLoss(t, quiet)
	require.ErrorContains(t, quiet.Err(), "timeline")
	require.Contains(t, hosts(former.Addr()+" primary on timeline 1, "+standby.Addr()+" primary on timeline 2"),
		former.Addr()+" says that it is the primary, and is a former one")
	release(t, leader)
}

// In a new database, all jobs that start together miss the table of values. One connection creates it for all.
func TestFirstValuesShareOneConnection(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	proxy := faultproxy.New(t, c.PgConn().Conn().RemoteAddr().String())
	p := open(t, proxyURL(t, db, proxy), &postgres.Options{NoFollow: true})
	var held []core.Handle
	for i := range 30 {
		held = append(held, acquire(t, p.NewLock(fmt.Sprint(i))))
	}
	before := proxy.Stats().Connections
	written := make(chan error, len(held))
	for _, h := range held {
		go func() { written <- core.WriteValue(t.Context(), h, "first") }()
	}
	for range held {
		require.NoError(t, <-written)
	}
	require.LessOrEqual(t, proxy.Stats().Connections-before, 2, "one for the table, and one if a reply was late")
	for _, h := range held {
		release(t, h)
	}
}

// A standby takes over the locks of a process that has died. The locks are free, so none needs a connection to wait on.
func TestTakeoverOfManyLocksNeedsFewConnections(t *testing.T) {
	t.Parallel()
	const names = 100
	db, c := database(t)
	dying := open(t, db, nil)
	for i := range names {
		core.Keep(acquire(t, dying.NewLock(fmt.Sprint(i))))
	}
	const locksHere = ` from pg_locks where locktype = 'advisory' and database = (select oid from pg_database where datname = current_database())`
	dyingSessions := query[[]int32](t, c, "select array_agg(distinct pid)"+locksHere)
	standby := open(t, db, &postgres.Options{MaxWaiters: 1})
	acquired := make(chan error, names)
	for i := range names {
		go func() {
			h, err := standby.NewLock(fmt.Sprint(i)).Acquire(t.Context())
			if err == nil {
				core.Keep(h)
			}
			acquired <- err
		}()
	}
	require.Eventually(t, func() bool { return countAdvisoryLocks(t, c, true) >= 2*names }, hangs, tick, "the notify flags are set")
	exec(t, c, "select pg_terminate_backend(unnest($1::int[]))", dyingSessions)
	for range names {
		require.NoError(t, <-acquired)
	}
	require.LessOrEqual(t, query[int](t, c, "select count(distinct pid)"+locksHere), 3, "one for the wait, one for the polls, and one if a reply was late")
}

// Holds of busy locks keep further connections, which are closed long before IdleTimeout.
func TestConnectionsOfABurstOfWaitsAreClosed(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	user, userURL := role(t, db, c, "")
	rival := open(t, db, nil)
	second := open(t, db, &postgres.Options{WaitSlice: time.Hour})
	p := open(t, userURL, &postgres.Options{
		MaxWaiters: 1, IdleTimeout: time.Hour, WaitSlice: time.Hour,
		PingInterval: 100 * time.Millisecond, PingTimeout: 30 * time.Second, ServerTimeout: time.Minute,
	})
	var held []core.Handle
	waitedOn := make(map[int]bool)
	for i := range 6 {
		theirs := acquire(t, rival.NewLock(fmt.Sprint(i)))
		got := make(chan core.Handle, 1)
		go func() { got <- acquireWithoutDeadline(t, p.NewLock(fmt.Sprint(i))) }()
		require.Eventually(t, func() bool { return countAdvisoryLocks(t, c, false) == 1 }, hangs, tick, "the acquire waits at the server")
		waitedOn[query[int](t, c, "select pid from pg_locks join pg_stat_activity using (pid) where not granted and usename = $1", user)] = true
		if i >= 2 { // The provider tries to move these holds, and loses a turn.
			next := make(chan core.Handle, 1)
			go func() { next <- acquire(t, second.NewLock(fmt.Sprint(i))) }()
			require.Eventually(t, func() bool { return countAdvisoryLocks(t, c, false) == 2 }, hangs, tick, "a rival waits behind it")
			release(t, theirs)
			theirs = <-next
			require.Eventually(t, func() bool { return countAdvisoryLocks(t, c, false) == 1 }, hangs, tick, "the acquire waits again")
		}
		release(t, theirs)
		held = append(held, <-got)
	}
	connections := func() int { return query[int](t, c, "select count(*) from pg_stat_activity where usename = $1", user) }
	require.Greater(t, len(waitedOn), 3)
	for _, h := range held[1:] {
		release(t, h)
	}
	require.Eventually(t, func() bool { return connections() == 3 }, hangs, tick)
	release(t, held[0])
}
