//go:build unix

package testenv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// RedisSentinelConfig configures a deployment.
type RedisSentinelConfig struct {
	RedisConfig
	Replicas  int           // 0 means 1
	Sentinels int           // 0 means 3
	DownAfter time.Duration // how long the primary may be silent until a replica replaces it; 0 means a second
}

// RedisSentinel is a private primary with replicas and the sentinels that watch
// it.
type RedisSentinel struct {
	Name      string // of the primary, for sentinels
	Primary   *Redis // as it was at the start
	Replicas  []*Redis
	Sentinels []*Sentinel
}

// Sentinel is one of the processes that watch a primary.
type Sentinel struct{ Server }

// Stop asks the sentinel to end and returns when it has.
func (s *Sentinel) Stop(ctx context.Context) error { return s.stop(ctx, syscall.SIGTERM) }

// NewRedisSentinel starts a deployment for one test, like [NewRedis].
func NewRedisSentinel(tb testing.TB, cfg RedisSentinelConfig) *RedisSentinel {
	tb.Helper()
	return startForTest(tb, func(ctx context.Context) (*RedisSentinel, error) { return StartRedisSentinel(ctx, cfg) })
}

// StartRedisSentinel starts a deployment and returns when the sentinels know
// each other and the replicas. The caller must Close it.
func StartRedisSentinel(ctx context.Context, cfg RedisSentinelConfig) (*RedisSentinel, error) {
	cfg.Replicas, cfg.Sentinels, cfg.DownAfter = cmp.Or(cfg.Replicas, 1), cmp.Or(cfg.Sentinels, 3), cmp.Or(cfg.DownAfter, time.Second)
	s := &RedisSentinel{Name: "distlock"}
	if err := s.start(ctx, cfg); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *RedisSentinel) start(ctx context.Context, cfg RedisSentinelConfig) error {
	var err error
	if s.Primary, err = StartRedis(ctx, cfg.RedisConfig); err != nil {
		return err
	}
	s.Replicas, err = startAll(cfg.Replicas, func() (*Redis, error) {
		return startRedis(ctx, cfg.RedisConfig, []string{"--replicaof", "127.0.0.1", strconv.Itoa(s.Primary.Port())})
	})
	if err != nil {
		return err
	}
	// A sentinel asks the primary for its replicas at once, and then only every ten seconds.
	if err := retry(ctx, startTimeout, s.checkReplicas); err != nil {
		return err
	}
	for range cfg.Sentinels {
		sentinel, err := s.startSentinel(ctx, cfg)
		if err != nil {
			return err
		}
		s.Sentinels = append(s.Sentinels, sentinel)
	}
	if err := retry(ctx, startTimeout, s.checkSentinels); err != nil {
		return err
	}
	for _, sentinel := range s.Sentinels {
		if err := sentinel.setDownAfter(ctx, s.Name, cfg.DownAfter); err != nil {
			return err
		}
	}
	return nil
}

// checkReplicas returns an error unless the primary knows all replicas.
func (s *RedisSentinel) checkReplicas(ctx context.Context) error {
	return s.Primary.withClient(func(client *redis.Client) error {
		info, err := client.Info(ctx, "replication").Result()
		if err == nil && strings.Count(info, ",state=") != len(s.Replicas) {
			return fmt.Errorf("testenv: the primary does not have %d replicas:\n%s", len(s.Replicas), info)
		}
		return err
	})
}

// setDownAfter is called after the start, because a sentinel also waits that long before it
// replaces a broken connection.
func (s *Sentinel) setDownAfter(ctx context.Context, name string, d time.Duration) error {
	client := redis.NewSentinelClient(&redis.Options{Addr: s.Addr(), MaxRetries: -1})
	defer client.Close()
	return client.Set(ctx, name, "down-after-milliseconds", strconv.FormatInt(d.Milliseconds(), 10)).Err()
}

func (s *RedisSentinel) startSentinel(ctx context.Context, cfg RedisSentinelConfig) (*Sentinel, error) {
	loc, err := locate(ctx, cfg.product())
	if err != nil {
		return nil, err
	}
	sentinel := new(Sentinel)
	ping := func(ctx context.Context) error {
		return (&Redis{portReservation: sentinel.portReservation}).ping(ctx)
	}
	return orNil(sentinel, sentinel.create(ctx, "sentinel", ping, func() (launcher, error) {
		return newLauncher(loc, program{
			args:  func(string) []string { return []string{"sentinel.conf", "--sentinel"} },
			files: map[string]string{"sentinel.conf": s.conf(sentinel.port, cfg)},
		})
	}))
}

// conf returns the configuration file. Arguments will not do: a sentinel rewrites its file.
func (s *RedisSentinel) conf(port int, cfg RedisSentinelConfig) string {
	lines := []string{
		fmt.Sprintf("port %d", port),
		"bind 127.0.0.1",
		fmt.Sprintf("sentinel monitor %s 127.0.0.1 %d %d", s.Name, s.Primary.Port(), cfg.Sentinels/2+1),
		fmt.Sprintf("sentinel down-after-milliseconds %s 1000", s.Name), // See setDownAfter.
		fmt.Sprintf("sentinel failover-timeout %s 3000", s.Name),
	}
	if cfg.Password != "" {
		lines = append(lines, fmt.Sprintf("sentinel auth-pass %s %s", s.Name, cfg.Password))
	}
	return strings.Join(lines, "\n") + "\n"
}

// checkSentinels returns an error if a sentinel does not yet know all other sentinels
// and all replicas.
func (s *RedisSentinel) checkSentinels(ctx context.Context) error {
	for _, sentinel := range s.Sentinels {
		client := redis.NewSentinelClient(&redis.Options{Addr: sentinel.Addr(), MaxRetries: -1})
		defer client.Close() //nolint:gocritic // deferInLoop: three sentinels, and the function returns.
		state, err := client.Master(ctx, s.Name).Result()
		if err != nil {
			return err
		}
		others, replicas := strconv.Itoa(len(s.Sentinels)-1), strconv.Itoa(len(s.Replicas))
		if state["num-other-sentinels"] != others || state["num-slaves"] != replicas || state["flags"] != "master" {
			return fmt.Errorf("testenv: sentinel %s knows %s sentinels and %s replicas of a primary that is %s",
				sentinel.Addr(), state["num-other-sentinels"], state["num-slaves"], state["flags"])
		}
	}
	return nil
}

// PrimaryNow returns the server that the first reachable sentinel reports as
// the primary, which changes with a failover.
func (s *RedisSentinel) PrimaryNow(ctx context.Context) (*Redis, error) {
	var errs []error
	for _, sentinel := range s.Sentinels {
		client := redis.NewSentinelClient(&redis.Options{Addr: sentinel.Addr(), MaxRetries: -1})
		defer client.Close() //nolint:gocritic // deferInLoop: three sentinels, and the function returns.
		addr, err := client.GetMasterAddrByName(ctx, s.Name).Result()
		if err != nil {
			errs = append(errs, err)
			continue
		}
		for _, server := range append([]*Redis{s.Primary}, s.Replicas...) {
			if len(addr) == 2 && addr[1] == strconv.Itoa(server.Port()) {
				return server, nil
			}
		}
		errs = append(errs, fmt.Errorf("testenv: sentinel %s names a primary %v that is none of ours", sentinel.Addr(), addr))
	}
	return nil, errors.Join(errs...)
}

// Addrs returns the host:port of every sentinel.
func (s *RedisSentinel) Addrs() []string { return addrs(s.Sentinels) }

// Close kills all servers and sentinels and removes their data.
func (s *RedisSentinel) Close() error {
	return errors.Join(closeAll(s.Sentinels), closeAll(append([]*Redis{s.Primary}, s.Replicas...)))
}
