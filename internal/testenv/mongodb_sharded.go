//go:build unix

package testenv

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"testing"
)

// ShardedMongoDB is a private sharded cluster: a mongos, a config server and the shards shard0, shard1 and so on.
// Each of those is a replica set of one.
type ShardedMongoDB struct {
	Router Server
	sets   []*MongoDB // the config server first
}

// NewShardedMongoDB starts a cluster for one test, like [NewPostgres].
func NewShardedMongoDB(tb testing.TB, shards int) *ShardedMongoDB {
	tb.Helper()
	return startForTest(tb, func(ctx context.Context) (*ShardedMongoDB, error) {
		c := new(ShardedMongoDB)
		if err := c.start(ctx, shards); err != nil {
			return nil, errors.Join(err, c.Close())
		}
		return c, nil
	})
}

func (c *ShardedMongoDB) start(ctx context.Context, shards int) error {
	loc, err := locate(ctx, mongodbProduct)
	if err != nil {
		return err
	}
	if loc.server = "mongos"; loc.dir == "" || !executable(filepath.Join(loc.dir, loc.server)) {
		return fmt.Errorf("%w: there is no mongos beside mongod", ErrNeedsLocalServer)
	}
	configs := []MongoDBConfig{{setName: "config", args: []string{"--configsvr"}}}
	for i := range shards { // Without the delay, a range can move back at once.
		configs = append(configs, MongoDBConfig{setName: fmt.Sprint("shard", i), args: []string{"--shardsvr", "--setParameter", "orphanCleanupDelaySecs=0"}})
	}
	var seeds []string
	for _, cfg := range configs {
		set, err := StartMongoDB(ctx, cfg)
		if err != nil {
			return err
		}
		c.sets, seeds = append(c.sets, set), append(seeds, cfg.setName+"/"+set.Members[0].Host())
	}
	ready := func(ctx context.Context) error {
		_, err := mongoCommand(ctx, c.Router.Addr(), bsonDoc{"hello", 1})
		return err
	}
	err = c.Router.create(ctx, "mongos", ready, func() (launcher, error) {
		return newLauncher(loc, program{args: func(string) []string {
			return []string{
				"--configdb", seeds[0], "--bind_ip", "127.0.0.1", "--port", strconv.Itoa(c.Router.port), "--nounixsocket", "--quiet",
				"--setParameter", "diagnosticDataCollectionEnabled=false",
			}
		}})
	})
	for _, shard := range seeds[1:] {
		if err == nil {
			_, err = mongoCommand(ctx, c.Router.Addr(), bsonDoc{"addShard", shard})
		}
	}
	return err
}

// URL returns the connection string of the database test. Further parameters can be appended with "&".
func (c *ShardedMongoDB) URL() string {
	return "mongodb://" + c.Router.Addr() + "/test?directConnection=false"
}

// Close kills all servers and removes their data.
func (c *ShardedMongoDB) Close() (err error) {
	if c.Router.launcher != nil {
		err = c.Router.Close()
	}
	return errors.Join(err, closeAll(c.sets))
}
