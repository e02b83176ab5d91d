//go:build linux && alldrivers

package compare

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/distlock/distlock-go/internal/backends"
)

func etcdPeers() []Library { return []Library{{"concurrency.Mutex", openMutex}} }

// openMutex reuses its sessions. Goroutines that shared a session would not exclude each other.
func openMutex(_ context.Context, at backends.Endpoint, _ time.Duration) (client, error) {
	c, err := clientv3.New(clientv3.Config{Endpoints: at.Addrs, Logger: zap.NewNop()})
	if err != nil {
		return client{}, err
	}
	idle := make(chan *concurrency.Session, 64)
	return client{func(ctx context.Context, name string) (_ func() error, err error) {
		var session *concurrency.Session
		select {
		case session = <-idle:
		default:
			if session, err = concurrency.NewSession(c); err != nil {
				return nil, err
			}
		}
		m := concurrency.NewMutex(session, name)
		return func() error {
			defer func() { idle <- session }()
			return m.Unlock(ctx)
		}, m.Lock(ctx)
	}, c.Close}, nil
}
