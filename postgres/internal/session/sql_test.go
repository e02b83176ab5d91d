package session

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/distlock/distlock-go/core"
)

// realSession returns a session on the server for tests, and how to connect to that.
func realSession(t *testing.T, common int64) (*Session, *pgx.ConnConfig) {
	t.Helper()
	url := os.Getenv("DISTLOCK_TEST_POSTGRES")
	if url == "" {
		if os.Getenv("DISTLOCK_REQUIRE_SERVERS") == "1" {
			t.Fatal("DISTLOCK_TEST_POSTGRES is not set, and DISTLOCK_REQUIRE_SERVERS is")
		}
		t.Skip("DISTLOCK_TEST_POSTGRES is not set: it is the URL of a PostgreSQL server")
	}
	config, err := pgx.ParseConfig(url)
	if err != nil {
		t.Fatal(err)
	}
	d := &Dialer{Config: Config{
		ConnConfig:   func(context.Context) (*pgx.ConnConfig, error) { return config.Copy(), nil },
		PingInterval: time.Minute, PingTimeout: time.Minute, BriefTimeout: time.Minute, ServerTimeout: time.Hour, ConnectTimeout: time.Minute,
		TokenSequence: "public.distlock_never_created", NoCreate: true, CommonFlag: common, // Other tests may create the default one.
	}}
	c, err := d.Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	s := New(c, &testSession{})
	over := make(chan struct{})
	go func() {
		defer close(over)
		s.Run()
		s.Close(t.Context(), s.Done())
	}()
	t.Cleanup(func() {
		s.End(core.ErrClosed)
		<-over
	})
	return s, config
}

// A release that was undone with the other ops of its batch has unlocked the key, and notifies
// listeners like any release. Otherwise they would notice only at their next poll.
func TestARetriedReleaseNotifies(t *testing.T) {
	t.Parallel()
	common, flag := Hash(t.Name(), "common"), Hash(t.Name(), "flag")
	s, config := realSession(t, common)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	listener, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close(context.WithoutCancel(ctx))
	if _, err := listener.Exec(ctx, fmt.Sprintf(`listen "%s%x"; select pg_advisory_lock_shared(%d), pg_advisory_lock_shared(%d)`,
		channelPrefix, uint64(flag), common, flag)); err != nil {
		t.Fatal(err)
	}
	for _, key := range []Key{Int64Key(flag + 1), PairKey(1, int32(flag))} {
		for _, code := range []Opcode{OpUnlock, OpUnlockRead} {
			o := Simple(code, key)
			o.SecondKey = flag
			o.prepareRetry() // The session does so after the undo.
			s.Add(o)
			if <-o.Done; o.Err != nil || o.Reply != ReplyReleased {
				t.Fatalf("the release of %v got %d, %v", key, o.Reply, o.Err)
			}
			if _, err := listener.WaitForNotification(ctx); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// A session has an idle timeout while it holds a gate, and never once it may have a hold, which a
// pause would then lose.
func TestOnlyAGateHasAnIdleTimeout(t *testing.T) {
	t.Parallel()
	s, _ := realSession(t, 0)
	if s.Facts().Version < 140000 {
		t.Skip("PostgreSQL 13 has no idle_session_timeout")
	}
	run := func(o *Op) error {
		s.Add(o)
		<-o.Done
		return o.Err
	}
	hasTimeout := func() bool {
		o := newRequest(unprepared).isolated()
		o.prelude = "do $$begin assert current_setting('idle_session_timeout') = '0'; end$$"
		return run(o) != nil
	}
	gate, key := Int64Key(Hash(t.Name(), time.Now().String())), Int64Key(Hash(time.Now().String()))
	for name, leave := range map[string]*Op{
		"writer":  WaitBehindTurnstile(gate.Value, key, false, time.Minute),
		"permit":  TakePermitBehindGate(key, 1, 0, gate, nil, nil),
		"give up": UnlockAll(),
	} {
		if err := run(WaitGate(gate, false, time.Minute)); err != nil || !hasTimeout() {
			t.Fatalf("%s: the session that has the gate has no timeout: %v", name, err)
		}
		if err := run(leave); err != nil || hasTimeout() {
			t.Fatalf("%s: the session keeps its timeout: %v", name, err)
		}
	}
}

// A relock takes the lock again only if nobody waits for it, in the server's queue or by polling.
func TestRelockOvertakesNobody(t *testing.T) {
	t.Parallel()
	common, flag, key := Hash(t.Name(), "common"), Hash(t.Name(), "flag"), Int64Key(Hash(t.Name(), "key"))
	s, config := realSession(t, common)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	other, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close(context.WithoutCancel(ctx))
	run := func(when string, code Opcode, want int32) {
		t.Helper()
		o := Simple(code, key)
		o.SecondKey, o.Relock = flag, code == OpUnlock
		s.Add(o)
		if <-o.Done; o.Err != nil || o.Reply != want {
			t.Fatalf("%s: the reply is %d, %v; want %d", when, o.Reply, o.Err, want)
		}
	}
	run("not held", OpUnlock, replyNotHeld)
	run("free", OpLock, ReplyTaken)
	run("nobody waits", OpUnlock, ReplyTaken)

	if _, err := other.Exec(ctx, fmt.Sprintf(`listen "%s%x"; select pg_advisory_lock_shared(%d), pg_advisory_lock_shared(%d)`,
		channelPrefix, uint64(flag), common, flag)); err != nil {
		t.Fatal(err)
	}
	run("a process polls", OpUnlock, ReplyReleased)
	if _, err := other.WaitForNotification(ctx); err != nil {
		t.Fatal(err)
	}

	run("free again", OpLock, ReplyTaken)
	granted := make(chan error, 1)
	go func() {
		_, err := other.Exec(ctx, fmt.Sprintf("select pg_advisory_unlock_all(); select pg_advisory_lock(%d)", key.Value))
		granted <- err
	}()
	for waiters := int64(0); waiters == 0; time.Sleep(5 * time.Millisecond) {
		o := QueueLength(key)
		s.Add(o)
		if <-o.Done; o.Err != nil || ctx.Err() != nil {
			t.Fatal(o.Err, ctx.Err())
		}
		waiters = o.Numbers[1]
	}
	run("a session waits", OpUnlock, ReplyReleased)
	if err := <-granted; err != nil {
		t.Error(err)
	}
}
