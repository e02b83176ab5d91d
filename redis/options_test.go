package redis

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/redis/internal/testserver"
)

func TestBadOptions(t *testing.T) {
	c := goredis.NewClient(&goredis.Options{Addr: locktest.Refusing(t)})
	defer c.Close()
	for name, o := range map[string]Options{
		"short lease":               {Lease: time.Millisecond},
		"negative lease":            {Lease: -1},
		"lease too long":            {Lease: 30 * 365 * 24 * time.Hour, TokenRetention: 31 * 365 * 24 * time.Hour},
		"long claim":                {Lease: time.Second, Claim: 2 * time.Second},
		"short claim":               {Claim: time.Millisecond},
		"short wait":                {WaitLease: time.Millisecond},
		"retention below the lease": {Lease: time.Minute, TokenRetention: time.Second},
		"negative hold":             {MaxHold: -1},
		"negative acks":             {ReplicaAcks: -1},
		"timeout too short":         {Timeout: time.Microsecond},
		"braces":                    {Namespace: "a{b}"},
		"wildcard":                  {Namespace: "a*"},
		"space":                     {Namespace: "a b"},
		"quote":                     {Namespace: `a"`},
		"newline":                   {Namespace: "a\nb"},
		"no plain letter":           {Namespace: "é"},
	} {
		if _, err := New(c, &o); !errors.Is(err, core.ErrInvalid) {
			t.Errorf("%s: New returned %v", name, err)
		}
	}
}

func TestBadClients(t *testing.T) {
	ring := goredis.NewRing(&goredis.RingOptions{Addrs: map[string]string{"a": locktest.Refusing(t)}})
	defer ring.Close()
	var none *goredis.Client
	var nobody *goredis.ClusterClient
	for name, c := range map[string]goredis.UniversalClient{"ring": ring, "nil": nil, "nil client": none, "nil cluster": nobody, "other": struct{ goredis.UniversalClient }{}} {
		if _, err := New(c, nil); !errors.Is(err, core.ErrInvalid) {
			t.Errorf("%s: New returned %v", name, err)
		}
	}
}

func TestBadURLs(t *testing.T) {
	for _, u := range []string{
		"", "localhost", "http://localhost", "redis://", "redis://a:port", "redis://a,,b/?mode=cluster", "redis://a,b", "redis://a/x", "redis://a/-1",
		"redis://a/?lease=long", "redis://a/?lease=1ms", "redis://a/?colour=red", "redis://a/?lease=2s&lease=3s", "redis://a/?mode=ring",
		"redis://a/?mode=sentinel", "redis://a/?master=m", "redis://a/3?mode=cluster", "redis://a/?protocol=4", "redis://a/?pool=0",
		"redis://a/?ca=/no/such/file", "rediss://a/?ca=/no/such/file", "rediss://a/?insecure=perhaps", "unix://host/path", "unix://",
		"redis://me:hunter2@a/?lease=1ms", "redis://me:hunter%zz2@a", "redis://me:hunter2@a b/%zz", "redis://a/?namespace=a%20b",
		"redis://me:x/hunter2@a/", "redis://me:x?hunter2@a", "redis://:hunter2#1@a", "redis://me:x/?hunter2=@a",
		"redis://a/?quarantine=perhaps", "redis://a/?mode=sentinel&master=m&sentinel_tls=false", "rediss://a/?sentinel_tls=false",
		"rediss://a/?mode=sentinel&master=m&sentinel_tls=perhaps",
		"redis://a/2?db=3", "redis://a/?sentinel_user=u", "redis://a,b/?mode=cluster&sentinel_password=hunter2",
	} {
		p, err := Open(context.Background(), u, nil)
		if err == nil {
			_ = p.Close()
		}
		if !errors.Is(err, core.ErrInvalid) {
			t.Errorf("Open(%q) returned %v", u, err)
		} else if strings.Contains(err.Error(), "hunter") {
			t.Errorf("the error shows the password: %v", err)
		}
	}
}

func TestURLs(t *testing.T) {
	for u, want := range map[string]target{
		"redis://localhost":                                      {network: "tcp", addrs: []string{"localhost:6379"}, protocol: 3, pool: 8},
		"redis://u:p%40w@h:1/2?protocol=2&pool=3":                {network: "tcp", addrs: []string{"h:1"}, user: "u", password: "p@w", db: 2, protocol: 2, pool: 3},
		"redis://[::1]:7/":                                       {network: "tcp", addrs: []string{"[::1]:7"}, protocol: 3, pool: 8},
		"redis://a,b:2/?mode=cluster":                            {network: "tcp", mode: "cluster", addrs: []string{"a:6379", "b:2"}, protocol: 3, pool: 8},
		"redis://a,b:2/4?mode=sentinel&master=m":                 {network: "tcp", mode: "sentinel", master: "m", addrs: []string{"a:26379", "b:2"}, db: 4, protocol: 3, pool: 8},
		"redis://a/?quarantine=true":                             {network: "tcp", addrs: []string{"a:6379"}, protocol: 3, pool: 8, opts: Options{Quarantine: true}},
		"unix:///run/redis.sock?db=1":                            {network: "unix", addrs: []string{"/run/redis.sock"}, db: 1, protocol: 3, pool: 8},
		"redis://:pw@a/?lease=20s&replica_acks=2&namespace=mine": {network: "tcp", addrs: []string{"a:6379"}, password: "pw", protocol: 3, pool: 8, opts: Options{Lease: 20 * time.Second, ReplicaAcks: 2, Namespace: "mine"}},
	} {
		got, err := parseURL(u, nil)
		if err != nil {
			t.Errorf("%s: %v", u, err)
			continue
		}
		if g, w := got.summary(), want.summary(); g != w {
			t.Errorf("%s:\n got %s\nwant %s", u, g, w)
		}
	}
}

// summary returns the comparable fields of a target.
func (t *target) summary() string {
	return fmt.Sprintf("%q %q %q %q %q %q %d %d %d %v %+v", t.mode, t.network, t.addrs, t.user, t.password, t.master, t.db, t.protocol, t.pool, t.tls != nil, t.opts)
}

// A redirected renewal goes through the cluster client, and has no time for a request of the driver's own.
func TestOurClusterClientFetchesNoTableOfCommands(t *testing.T) {
	master := testserver.New(t)
	host, port, _ := strings.Cut(master.Addr().String(), ":")
	master.Slots.Store(fmt.Sprintf("*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n$%d\r\n%s\r\n:%s\r\n", len(host), host, port))
	master.Reply.Store(":1\r\n")
	target, err := parseURL("redis://"+master.Addr().String()+"?mode=cluster", nil)
	if err != nil {
		t.Fatal(err)
	}
	client := target.client(target.clientOptions())
	defer client.Close()
	if err := client.Do(t.Context(), "incr", "key").Err(); err != nil {
		t.Fatal(err)
	}
	if master.Tables.Load() > 0 {
		t.Error("the client has sent COMMAND")
	}
}

// The driver's second pool would double the connections to each server.
func TestAServerOfARedLockHasOnePool(t *testing.T) {
	target, err := parseServer("a:6379")
	if err != nil {
		t.Fatal(err)
	}
	client := target.redLockClient()
	defer client.Close()
	if client.PoolStats().PipelineStats != nil {
		t.Error("the client has a pool for pipelines")
	}
}
