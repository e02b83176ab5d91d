package simredis

import (
	"context"
	"fmt"
	"strings"
	"sync"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// A Cluster is a group of servers, all of them masters.
type Cluster struct {
	mu      *sync.Mutex // shared with the servers
	servers []*Server
	owners  [hashSlots]int
	down    bool
}

const hashSlots = 16384

// NewCluster joins empty servers into one cluster.
func NewCluster(servers ...*Server) *Cluster {
	c := &Cluster{mu: new(sync.Mutex), servers: servers}
	for i := range c.owners {
		c.owners[i] = i * len(servers) / hashSlots
	}
	for _, s := range servers {
		s.cluster, s.mu = c, c.mu
	}
	return c
}

// Move moves the hash slot of a key, with all its keys, to the next master.
func (c *Cluster) Move(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	hashSlot := hashSlotOf(key)
	from := c.servers[c.owners[hashSlot]]
	c.owners[hashSlot] = (c.owners[hashSlot] + 1) % len(c.servers)
	to := c.servers[c.owners[hashSlot]]
	for key, it := range from.keys {
		if hashSlotOf(key) == hashSlot {
			delete(from.keys, key)
			to.keys[key] = it
		}
	}
}

// SetDown makes all masters refuse commands with a key, as they do while one of them is
// down.
func (c *Cluster) SetDown(down bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.down = down
}

// redirect returns the error with which a master refuses a command that it does not serve.
// The caller holds c.mu.
func (c *Cluster) redirect(s *Server, words []string) error {
	if c == nil {
		return nil
	}
	var key string
	switch strings.ToUpper(words[0]) {
	case "EVAL", "EVALSHA":
		key = words[3]
	case "SCRIPT", "INFO", "PING", "SCAN":
		return nil
	default:
		key = words[1]
	}
	if c.down {
		return replyError("CLUSTERDOWN The cluster is down")
	}
	if hashSlot := hashSlotOf(key); c.servers[c.owners[hashSlot]] != s {
		return replyError(fmt.Sprintf("MOVED %d %s", hashSlot, address(c.owners[hashSlot])))
	}
	return nil
}

// others returns the other masters.
func (c *Cluster) others(than *Server) (others []*Server) {
	if c != nil {
		for _, s := range c.servers {
			if s != than {
				others = append(others, s)
			}
		}
	}
	return others
}

func address(server int) string { return fmt.Sprintf("s%d:6379", server+1) }

// Client returns a client of the cluster, with one Network for each server. The client reads
// the hash slot map directly, without a request.
func (c *Cluster) Client(ways []Network) *goredis.ClusterClient {
	return goredis.NewClusterClient(&goredis.ClusterOptions{
		Protocol: 2, DisableIdentity: true, ContextTimeoutEnabled: true, MaxRetries: -1, DisableRoutingPolicies: true,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		ClusterSlots:             func(context.Context) ([]goredis.ClusterSlot, error) { return c.topology(), nil },
		NewClient: func(o *goredis.Options) *goredis.Client {
			for i, s := range c.servers {
				if o.Addr == address(i) {
					return s.Client(o.Addr, ways[i])
				}
			}
			panic("simredis: there is no server " + o.Addr)
		},
	})
}

func (c *Cluster) topology() (all []goredis.ClusterSlot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for hashSlot, owner := range c.owners {
		if hashSlot == 0 || owner != c.owners[hashSlot-1] {
			all = append(all, goredis.ClusterSlot{Start: hashSlot, Nodes: []goredis.ClusterNode{{Addr: address(owner)}}})
		}
		all[len(all)-1].End = hashSlot
	}
	return all
}

// hashSlotOf returns the hash slot of a key as the cluster specification defines it: a CRC of the
// part of the key in braces.
func hashSlotOf(key string) int {
	if _, tagged, ok := strings.Cut(key, "{"); ok {
		if tag, _, ok := strings.Cut(tagged, "}"); ok && tag != "" {
			key = tag
		}
	}
	crc := uint16(0)
	for i := range len(key) {
		crc ^= uint16(key[i]) << 8
		for range 8 {
			if crc&0x8000 != 0 {
				crc = crc<<1 ^ 0x1021
			} else {
				crc <<= 1
			}
		}
	}
	return int(crc) % hashSlots
}
