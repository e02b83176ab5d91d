package haproxytest

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv"
)

func TestNightlyBehindHAProxyAndPatroni(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	ctx := t.Context()
	cluster := testenv.NewPatroni(t)
	env := make(map[string]string)
	for i, node := range cluster.Nodes {
		logOnFailure(t, &node.Server)
		env[fmt.Sprint("HOST", i+1)] = "127.0.0.1"
		env[fmt.Sprint("PORT", i+1)] = fmt.Sprint(node.Port())
		env[fmt.Sprint("API", i+1)] = fmt.Sprint(node.APIPort())
	}
	awaitPrimary := func(standbys int) *testenv.PatroniNode {
		node, err := cluster.AwaitPrimary(ctx, standbys)
		require.NoError(t, err)
		return node
	}
	primary := awaitPrimary(2)
	s := newScene(t, "patroni.cfg", env, postgresSettings(t, primary))

	// replace lets the former primary return only when all clients work on the new one.
	replace := func(name string, fault, repair func() error) {
		s.play(name, func() {
			require.NoError(t, fault())
			await(t, "another node is the primary", func() bool { return awaitPrimary(1) != primary })
			s.awaitServices()
			require.NoError(t, repair())
			primary = awaitPrimary(2)
		})
	}
	restart := func() error { return errors.Join(primary.Kill(), primary.Start(ctx)) }
	replace("switchover", func() error { return primary.SwitchOver(ctx) }, func() error { return nil })
	// After the pause, all processes end at the same moment for their clients.
	replace("killed primary", func() error { return errors.Join(primary.Pause(), primary.Kill()) }, restart)
	replace("primary hangs and returns", primary.Pause, primary.Continue)
	replace("Patroni dies, its PostgreSQL lives", primary.KillPatroni, restart)
	s.play("dead client", s.killLeaders)

	s.finish(func(service *service, h *hold) bool {
		return !strings.Contains(service.urlFormat, "mode=table") && grantedInShutdown(service, h, s.events)
	})
}

// grantedInShutdown reports whether a primary has granted an advisory lock in the event that replaced it, and
// the hold was lost before the next primary granted anything. Sessions end one by one, so a lock may pass to a waiter before
// its holder is told.
func grantedInShutdown(s *service, h *hold, events []event) bool {
	const timelineShift = 48 // of a token
	i := slices.IndexFunc(s.holds, func(later *hold) bool { return later.token>>timelineShift > h.token>>timelineShift })
	if !h.lost || i < 0 || s.holds[i].granted <= h.valid {
		return false
	}
	return slices.ContainsFunc(events, func(e event) bool { return e.contains(h.granted) && e.contains(s.holds[i].granted) })
}

// postgresSettings creates a database for each setting.
func postgresSettings(t *testing.T, primary *testenv.PatroniNode) (all []setting) {
	admin, err := pgx.Connect(t.Context(), "postgres://postgres@"+primary.Addr()+"/postgres?sslmode=disable")
	require.NoError(t, err)
	defer admin.Close(t.Context())
	queries := []string{"", "failover=20s", "mode=table", "mode=table&failover=20s"}
	if !strings.HasPrefix(admin.PgConn().ParameterStatus("server_version"), "13.") {
		queries = append(queries, "end_silent_sessions=true")
	}
	for i, query := range queries {
		database := fmt.Sprint("service", i)
		_, err := admin.Exec(t.Context(), "create database "+database)
		require.NoError(t, err)
		all = append(all, setting{cmp.Or(query, "default"), "postgres://postgres@%s/" + database + "?sslmode=disable&" + query})
	}
	return all
}
