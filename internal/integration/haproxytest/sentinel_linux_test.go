package haproxytest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv"
)

func TestNightlyBehindHAProxyAndSentinel(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	d := &sentinels{t: t, RedisSentinel: testenv.NewRedisSentinel(t, testenv.RedisSentinelConfig{Replicas: 2, DownAfter: 5 * time.Second})}
	env := map[string]string{"MASTER": d.Name}
	for i, server := range append([]*testenv.Redis{d.Primary}, d.Replicas...) {
		logOnFailure(t, &d.Sentinels[i].Server)
		d.do(d.Sentinels[i].Addr(), "sentinel", "set", d.Name, "failover-timeout", 15000) // Time for a promotion on a busy machine.
		env[fmt.Sprint("HOST", i+1)] = "127.0.0.1"
		env[fmt.Sprint("PORT", i+1)] = fmt.Sprint(server.Port())
		env[fmt.Sprint("SENTINEL", i+1)] = d.Sentinels[i].Addr()
	}
	s := newScene(t, "sentinel.cfg", env, []setting{{"default", "redis://%s/0"}, {"failover=20s", "redis://%s/1?failover=20s"}})
	master := d.awaitReplicas()

	// replace lets the former master return only when all clients work on the new one.
	replace := func(name string, fault, repair func() error) span {
		return s.play(name, func() {
			require.NoError(t, fault())
			await(t, "another server is the master", func() bool { return d.master() != master })
			s.awaitServices()
			require.NoError(t, repair())
			master = d.awaitReplicas()
		})
	}
	nothing := func() error { return nil }
	failOver := func() error { return d.send(d.Sentinels[0].Addr(), "sentinel", "failover", d.Name).Err() }
	runbook := func() error { // as in docs/failover.md
		d.do(master.Addr(), "client", "pause", 12000, "write")
		return failOver()
	}
	// The first master comes back as an empty master, and not as a replica.
	replace("killed master", master.Kill, func() error { return master.Start(t.Context()) })
	replace("switchover", runbook, nothing)
	replace("master hangs and returns", master.Pause, master.Continue)
	s.play("dead client", s.killLeaders)
	unpaused := replace("switchover without CLIENT PAUSE", failOver, nothing)

	// Without the pause and without the option, the new master lacks the last grants of the former one.
	s.finish(func(service *service, h *hold) bool { return service.name == "default" && unpaused.contains(h.granted) })
}

// sentinels is a master with two replicas and three sentinels.
type sentinels struct {
	*testenv.RedisSentinel
	t *testing.T
}

// send sends one command to a server or a sentinel.
func (d *sentinels) send(addr string, args ...any) *goredis.Cmd {
	client := goredis.NewClient(&goredis.Options{Addr: addr, ReadTimeout: time.Minute})
	defer client.Close()
	return client.Do(d.t.Context(), args...)
}

func (d *sentinels) do(addr string, args ...any) { require.NoError(d.t, d.send(addr, args...).Err()) }

func (d *sentinels) master() *testenv.Redis {
	master, err := d.PrimaryNow(d.t.Context())
	require.NoError(d.t, err)
	return master
}

// awaitReplicas returns the master, once each sentinel could promote either replica.
func (d *sentinels) awaitReplicas() *testenv.Redis {
	for _, sentinel := range d.Addrs() {
		await(d.t, "the sentinels know both replicas", func() bool {
			state := fmt.Sprint(d.send(sentinel, "sentinel", "replicas", d.Name).Val())
			wanted := []string{"flags:slave ", "master-link-status:ok", fmt.Sprint("master-port:", d.master().Port())}
			return !slices.ContainsFunc(wanted, func(text string) bool { return strings.Count(state, text) != 2 })
		})
	}
	return d.master()
}
