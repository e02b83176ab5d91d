//go:build unix

package tooltest

import (
	"context"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

func execute(t *testing.T, serverURL string, statements ...string) {
	t.Helper()
	c, err := pgx.Connect(t.Context(), serverURL)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(context.WithoutCancel(t.Context()))
	for _, sql := range statements {
		if _, err := c.Exec(t.Context(), sql); err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
	}
}

func TestPostgres(t *testing.T) {
	settings := map[string]string{"max_locks_per_transaction": "256"}
	server := testenv.NewPostgres(t, testenv.PostgresConfig{Durable: true, Settings: settings})
	d := doctor(t, server.URL(), 0)
	d.healthy(t, "postgres")
	if d.Facts["tokens"] != "yes" || !strings.HasPrefix(d.Facts["lock_table"], "0 of about 51200 ") {
		t.Errorf("the facts are %v", d.Facts)
	}

	t.Run("no such database", func(t *testing.T) {
		u, err := url.Parse(server.URL())
		if err != nil {
			t.Fatal(err)
		}
		u.Path = "/nowhere"
		doctor(t, u.String(), 69).unusable(t, `"nowhere" does not exist`)
	})
	t.Run("no permission for the sequence", func(t *testing.T) {
		execute(t, server.URL(), "drop sequence public.distlock_token", "create role locks login", "revoke create on schema public from public")
		u, err := url.Parse(server.URL())
		if err != nil {
			t.Fatal(err)
		}
		u.User = url.User("locks")
		d := doctor(t, u.String(), 1)
		d.warns(t, "come from the server's clock", `create sequence "public"."distlock_token"`)
		if d.Facts["tokens"] != "clock" {
			t.Errorf("the facts are %v", d.Facts)
		}
		// The SQL in the warning fixes the problem.
		_, fix, _ := strings.Cut(d.Warnings[0], ":\n")
		execute(t, server.URL(), fix)
		d = doctor(t, u.String(), 1)
		d.warns(t, "table of values", "jobs do not start")
		_, fix, _ = strings.Cut(d.Warnings[0], ":\n")
		execute(t, server.URL(), fix)
		doctor(t, u.String(), 0).healthy(t, "postgres")
	})
	t.Run("pooler", func(t *testing.T) {
		for mode, allowed := range map[string]bool{"transaction": false, "session": true} {
			pooler := testenv.NewPgBouncer(t, testenv.PgBouncerConfig{Upstream: server, Mode: mode})
			address := strings.Replace(server.URL(), server.Addr(), pooler.Addr(), 1)
			doctor(t, address, 69).unusable(t, "(allow_pooler in a URL) to true")
			doctor(t, with(address, "mode=table"), 0).healthy(t, "sqldb")
			if allowed {
				doctor(t, with(address, "allow_pooler=true"), 0).healthy(t, "postgres")
			}
		}
	})
	t.Run("proxy", func(t *testing.T) {
		proxied := strings.Replace(server.URL(), server.Addr(), faultproxy.New(t, server.Addr()).Addr(), 1)
		require.Regexp(t, `warning: a proxy .*end_silent_sessions.*\nhealthy`, run(t, proxied, 0, "doctor"))
		require.Contains(t, run(t, proxied, 0, "doctor", "--json"), `"advice"`)
		sound := []string{server.URL(), with(server.URL(), "failover=20s"), with(proxied, "mode=table")}
		if server.SocketURL() != "" {
			sound = append(sound, server.SocketURL())
		}
		if !strings.HasPrefix(doctor(t, proxied, 0).Facts["version"], "13.") {
			sound = append(sound, with(proxied, "end_silent_sessions=true"), with(proxied, "failover=20s"))
		}
		for _, address := range sound {
			require.NotContains(t, run(t, address, 0, "doctor"), "warning")
		}
	})
	t.Run("standby", func(t *testing.T) {
		standby := testenv.NewPostgres(t, testenv.PostgresConfig{StandbyOf: server, Settings: settings})
		doctor(t, standby.URL(), 69).unusable(t, "target_session_attrs=primary")
	})
}

func with(address, parameter string) string { return backends.With(address, parameter) }

func TestPostgresWithASmallLockTable(t *testing.T) {
	server := testenv.NewPostgres(t, testenv.PostgresConfig{Settings: map[string]string{"max_connections": "20", "max_locks_per_transaction": "10"}})
	d := doctor(t, server.URL(), 1)
	d.warns(t, "of a lock table for about 200", "raise max_locks_per_transaction")
	d.warns(t, "fsync is off")
}
