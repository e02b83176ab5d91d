package clockshift_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/clockshift"
)

// The server's clock follows each shift at once, forwards and back; the machine's does
// not.
func TestServerClock(t *testing.T) {
	clocks, err := clockshift.New(1)
	if err != nil {
		t.Fatal(err)
	}
	defer clocks.Close()
	server := testenv.NewRedis(t, testenv.RedisConfig{Env: clocks.All[0].Environ()})
	client := server.Client()
	defer client.Close()
	for _, shift := range []time.Duration{0, 2 * time.Minute, -time.Hour, 0} {
		clocks.All[0].Shift(shift)
		before := time.Now().Add(shift)
		at, err := client.Time(t.Context()).Result()
		if err != nil {
			t.Fatal(err)
		}
		if after := time.Now().Add(shift); at.Before(before.Add(-time.Second)) || at.After(after.Add(time.Second)) {
			t.Errorf("the clock was set off by %v and is so by %v", shift, time.Until(at))
		}
	}
}

// A backend stays in the session of the test only on request. It always leads a process group, to
// which the server sends its signals.
func TestSessionOfABackend(t *testing.T) {
	clocks, err := clockshift.New(1)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, clocks.Close()) })
	ours, err := unix.Getsid(0)
	require.NoError(t, err)
	clock := clocks.All[0]
	for stays, env := range map[bool]map[string]string{false: clock.Environ(), true: clock.EnvironInSession()} {
		conn, err := pgx.Connect(t.Context(), testenv.NewPostgres(t, testenv.PostgresConfig{Env: env}).URL())
		require.NoError(t, err)
		pid := int(conn.PgConn().PID())
		session, err := unix.Getsid(pid)
		require.NoError(t, err)
		require.Equal(t, stays, session == ours)
		group, err := unix.Getpgid(pid)
		require.NoError(t, err)
		require.Equal(t, pid, group)
		require.NoError(t, conn.Close(t.Context()))
	}
}
