//go:build unix

package tooltest

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/redis"
)

// redisDo runs commands on a server.
func redisDo(t *testing.T, server *testenv.Redis, commands ...string) {
	t.Helper()
	c := server.Client()
	defer c.Close()
	for _, command := range commands {
		var args []any
		for field := range strings.FieldsSeq(command) {
			args = append(args, field)
		}
		if err := c.Do(t.Context(), args...).Err(); err != nil {
			t.Fatalf("%s: %v", command, err)
		}
	}
}

// aclRules returns the rules of redis.ACL that the server knows: Redis 6.0 has none
// for channels.
func aclRules(t *testing.T, server *testenv.Redis) string {
	t.Helper()
	c := server.Client()
	defer c.Close()
	rules := redis.ACL("", false)
	if c.Do(t.Context(), "acl", "setuser", "nobody", "resetchannels").Err() != nil {
		rules = slices.DeleteFunc(rules, func(r string) bool { return r == "resetchannels" || r[0] == '&' })
	}
	return strings.Join(rules, " ")
}

func TestRedis(t *testing.T) {
	server := testenv.NewRedis(t, testenv.RedisConfig{})
	t.Run("eviction policy", func(t *testing.T) {
		redisDo(t, server, "config set maxmemory-policy allkeys-lru", "config set maxmemory 100mb")
		defer redisDo(t, server, "config set maxmemory-policy noeviction")
		doctor(t, server.URL(), 1).warns(t, "maxmemory-policy is allkeys-lru", "set volatile-lru or noeviction")
		redisDo(t, server, "set cached x", "config set maxmemory 1", "ping", "config set maxmemory 100mb")
		doctor(t, server.URL(), 69) // It has evicted a key, so no lock works for a lease.
		redisDo(t, server, "config set maxmemory-policy volatile-lru")
		doctor(t, server.URL(), 0)
	})
	t.Run("missing rights", func(t *testing.T) {
		redisDo(t, server, "acl setuser locker on >pw "+aclRules(t, server)+" -info")
		locker := strings.Replace(server.URL(), "redis://", "redis://locker:pw@", 1)
		doctor(t, locker, 1).warns(t, "INFO is not permitted", "grant +info")
		redisDo(t, server, "acl setuser locker +info -evalsha -eval")
		doctor(t, locker, 69).unusable(t, "grant the rights")
		doctor(t, strings.Replace(server.URL(), "redis://", "redis://locker:wrong@", 1), 69).unusable(t, "check the user name and the password")
	})
	t.Run("replica", func(t *testing.T) {
		replica := testenv.NewRedis(t, testenv.RedisConfig{})
		host, port, _ := strings.Cut(server.Addr(), ":")
		redisDo(t, replica, "replicaof "+host+" "+port)
		doctor(t, replica.URL(), 69).unusable(t, "this is a replica; connect to the master")
	})
}

// shiftClock changes the reply to TIME as if the clock of the server were a hundred seconds off.
func shiftClock(e faultproxy.Event) faultproxy.Action {
	const reply = "*2\r\n$10\r\n"
	if e.Direction == faultproxy.Down && bytes.HasPrefix(e.Data, []byte(reply)) {
		if digit := &e.Data[len(reply)+7]; *digit == '9' {
			*digit = '8'
		} else {
			*digit++
		}
	}
	return faultproxy.Forward
}

func TestRedLock(t *testing.T) {
	servers := testenv.NewRedisNodes(t, 3, testenv.RedisConfig{})
	addrs := servers.Addrs()
	const parameters = "/?mode=redlock&lease=1s&claim=500ms"
	url := "redis://" + strings.Join(addrs, ",") + parameters

	// New servers do not vote yet, and the doctor says how long.
	if d := doctor(t, url, 1); d.Backend != "redlock" || d.Facts["servers"] != "3 of 3 are up" {
		t.Errorf("doctor reports %+v", d)
	} else {
		d.warns(t, "quarantined", "votes after the length of a lease")
	}
	for end := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		if command(t, url, "doctor").Run() == nil {
			break
		}
		if time.Now().After(end) {
			t.Fatal("the servers do not come out of quarantine")
		}
	}
	doctor(t, url, 0).healthy(t, "redlock")
	holdInspectAndBreak(t, url, true)

	t.Run("clock", func(t *testing.T) {
		proxy := faultproxy.New(t, addrs[0])
		proxy.SetHook(shiftClock)
		d := doctor(t, "redis://"+proxy.Addr()+","+addrs[1]+","+addrs[2]+parameters, 1)
		d.warns(t, "the clocks of two servers differ by", "NTP")
	})
	t.Run("once", func(t *testing.T) {
		job := []string{"run", "--once-per", "week", "weekly", "--", "echo", "it runs"}
		if first, second := run(t, url, 0, job...), run(t, url, 0, job...); !strings.Contains(first, "it runs") || strings.Contains(second, "it runs") {
			t.Errorf("the first run says %q, the second %q", first, second)
		}
	})
	t.Run("missing rights", func(t *testing.T) {
		rules := aclRules(t, servers[0])
		for _, server := range servers {
			redisDo(t, server, "acl setuser locker on >pw "+rules)
		}
		locker := strings.Replace(url, "redis://", "redis://locker:pw@", 1)
		doctor(t, locker, 0).healthy(t, "redlock")
		redisDo(t, servers[1], "acl setuser locker -info")
		doctor(t, locker, 1).warns(t, addrs[1], "was started again and has forgotten votes", "grant +info")
		redisDo(t, servers[1], "acl setuser locker +config|get", "config set appendonly yes", "config set appendfsync everysec")
		doctor(t, locker, 1).warns(t, addrs[1], "appendfsync is everysec", "grant +info")
		redisDo(t, servers[1], "config set appendonly no")
	})
	t.Run("server replaced", func(t *testing.T) {
		if err := errors.Join(servers[2].Kill(), servers[2].Start(t.Context())); err != nil {
			t.Fatal(err)
		}
		doctor(t, url, 1).warns(t, addrs[2], "it gives no vote for", "stop no other server for")
	})
	t.Run("server down", func(t *testing.T) {
		if err := servers[0].Kill(); err != nil {
			t.Fatal(err)
		}
		d := doctor(t, url, 1)
		d.warns(t, addrs[0])
		d.warns(t, "2 of 3 servers are up, and 2 are needed")
		if err := servers[1].Kill(); err != nil {
			t.Fatal(err)
		}
		doctor(t, url, 69).unusable(t, "no majority")
	})
}

// Locks need no disk, so a server that would forget its jobs is still healthy.
func TestDoctorSaysWhetherRedisForgetsJobs(t *testing.T) {
	t.Parallel()
	for want, cfg := range map[string]testenv.RedisConfig{
		"forgets jobs":      {},
		"last snapshot":     {Settings: map[string]string{"save": "3600 1"}},
		"survive a restart": {Settings: map[string]string{"appendonly": "yes"}},
	} {
		d := doctor(t, testenv.NewRedis(t, cfg).URL(), 0)
		if !strings.Contains(d.Facts["jobs"], want) {
			t.Errorf("with %v, jobs %s", cfg.Settings, d.Facts["jobs"])
		}
	}
}
