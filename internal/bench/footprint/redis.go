//go:build linux

package footprint

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/internal/testenv"
)

// redisServer has the slow log in the place of a log file, with one line for each entry.
type redisServer struct {
	process *testenv.Redis
	client  *goredis.Client // has one connection
	sent    int64           // the commands of client, which the server counts with all others
	version string
}

func startRedis(ctx context.Context) (server, error) {
	process, err := testenv.StartRedis(ctx, testenv.RedisConfig{Settings: map[string]string{
		"appendonly":                  "yes",
		"appendfsync":                 "no",
		"auto-aof-rewrite-percentage": "0", // A rewrite would shrink the file.
		"slowlog-log-slower-than":     "1000000",
		"slowlog-max-len":             "100000",
	}})
	if err != nil {
		return nil, err
	}
	client := goredis.NewClient(&goredis.Options{Addr: process.Addr(), PoolSize: 1, MaxRetries: -1, ReadTimeout: time.Minute})
	s := &redisServer{process: process, client: client}
	info, err := s.info(ctx)
	if err != nil {
		return nil, errors.Join(err, s.close())
	}
	s.version = info["redis_version"]
	return s, nil
}

func (s *redisServer) addr() string { return s.process.Addr() }

func (s *redisServer) describe() Description {
	return Description{Product: "Redis", Version: s.version}
}

func (s *redisServer) info(ctx context.Context) (redisInfo, error) {
	s.sent++
	text, err := s.client.Info(ctx).Result()
	return parseInfo(text), err
}

func (s *redisServer) counts(ctx context.Context) (c Counts, err error) {
	s.sent++
	if c.LogLines, err = s.client.Do(ctx, "SLOWLOG", "LEN").Int64(); err != nil {
		return Counts{}, err
	}
	info, err := s.info(ctx)
	if err != nil {
		return Counts{}, err
	}
	for name, counter := range map[string]*int64{"total_connections_received": &c.Logins, "total_commands_processed": &c.Commits, "aof_current_size": &c.Bytes} {
		if *counter, err = info.number(name); err != nil {
			return Counts{}, err
		}
	}
	c.Commits -= s.sent
	return c, nil
}

func (s *redisServer) connections(ctx context.Context) (int, error) {
	info, err := s.info(ctx)
	if err != nil {
		return 0, err
	}
	n, err := info.number("connected_clients")
	return int(n) - 1, err
}

func (s *redisServer) close() error { return errors.Join(s.client.Close(), s.process.Close()) }

// redisInfo has the fields of a reply to INFO.
type redisInfo map[string]string

func parseInfo(text string) redisInfo {
	info := make(redisInfo)
	for line := range strings.Lines(text) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), ":"); ok {
			info[name] = value
		}
	}
	return info
}

// number fails for a missing field, which would otherwise look like a cost of zero.
func (i redisInfo) number(name string) (int64, error) {
	n, err := strconv.ParseInt(i[name], 10, 64)
	if err != nil {
		return 0, fmt.Errorf("read the field %s of INFO: %w", name, err)
	}
	return n, nil
}
