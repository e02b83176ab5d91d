package redis_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/redis"
)

// A pipelineLog has the names of the commands in each pipeline that a node of a cluster has got.
type pipelineLog struct {
	mu     sync.Mutex
	byNode map[string][][]string
}

// take returns the pipelines since its last call, by the address of their node.
func (l *pipelineLog) take() map[string][][]string {
	l.mu.Lock()
	defer l.mu.Unlock()
	taken := l.byNode
	l.byNode = make(map[string][][]string)
	return taken
}

// A nodeHook writes the pipelines of one node to a log.
type nodeHook struct {
	log     *pipelineLog
	address string
}

func (nodeHook) DialHook(next goredis.DialHook) goredis.DialHook          { return next }
func (nodeHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook { return next }

func (h nodeHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		var names []string
		for _, cmd := range cmds {
			names = append(names, cmd.Name())
		}
		h.log.mu.Lock()
		h.log.byNode[h.address] = append(h.log.byNode[h.address], names)
		h.log.mu.Unlock()
		return next(ctx, cmds)
	}
}

// INFO and WAIT have no key, so a cluster client may send them to any master. Both must reach the master of the
// lock, and WAIT must follow a script in its pipeline.
func TestCommandsWithoutAKeyReachTheMasterOfTheLock(t *testing.T) {
	t.Parallel()
	log := &pipelineLog{byNode: make(map[string][][]string)}
	cluster := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: strings.Split(requireEnv(t, clusterVar), ",")})
	defer cluster.Close()
	cluster.OnNewNode(func(node *goredis.Client) { node.AddHook(nodeHook{log, node.Options().Addr}) })
	cluster.AddHook(prefixHook{})

	const moreReplicasThanExist = 9
	const locks = 12 // A client that chooses among three masters is hardly ever right so often.
	for i := range locks {
		name := fmt.Sprint("routed ", os.Getpid(), " ", i)
		master, err := cluster.MasterForKey(t.Context(), "{"+name+"}")
		if err != nil {
			t.Fatal(err)
		}
		// Each new provider asks for the settings of the master.
		p, err := redis.New(cluster, &redis.Options{ReplicaAcks: moreReplicasThanExist, ReplicaTimeout: time.Millisecond, Timeout: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		_, err = p.NewLock(name).TryAcquire(t.Context())
		if trouble, ok := errors.AsType[*redis.TroubleError](err); !ok || trouble.Trouble != redis.NoReplicas {
			t.Errorf("the acquire returned %v, want an error about replicas", err)
		}
		_ = p.Close()

		pipelines := log.take()[master.Options().Addr]
		hasInfo := func(names []string) bool { return slices.Contains(names, "info") }
		waitsAfterScript := func(names []string) bool {
			return strings.HasPrefix(names[0], "eval") && slices.Contains(names, "wait")
		}
		if !slices.ContainsFunc(pipelines, hasInfo) || !slices.ContainsFunc(pipelines, waitsAfterScript) {
			t.Errorf("the master of %q got the pipelines %v; want INFO, and WAIT behind a script", name, pipelines)
		}
	}
}
