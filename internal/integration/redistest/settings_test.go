//go:build unix

package redistest

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

// A replica that accepts writes does not know of the locks that its master grants meanwhile.
func TestWritableReplicaIsRefused(t *testing.T) {
	t.Parallel()
	master := start(t, testenv.RedisConfig{})
	replica := start(t, testenv.RedisConfig{Settings: map[string]string{"replica-read-only": "no"}})
	host, port, err := net.SplitHostPort(master.Addr())
	require.NoError(t, err)
	require.NoError(t, admin(t, replica).Do(testContext(t), "replicaof", host, port).Err())
	p := open(t, replica.URL(), longLease())
	require.Eventually(t, func() bool { // It refuses everything while it loads the master's data.
		_, err = p.NewLock("a").TryAcquire(testContext(t))
		serverErr, ok := errors.AsType[*redis.TroubleError](err)
		return !ok || serverErr.Trouble != redis.Loading
	}, time.Minute, 10*time.Millisecond)
	requireReason(t, err, redis.ReadOnly)
}
