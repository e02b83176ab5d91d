//go:build unix

package etcdtest

import (
	"crypto/tls"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/etcd"
	"github.com/distlock/distlock-go/internal/testenv"
)

// onOwnClient returns a provider of etcd.New.
func onOwnClient(t *testing.T, config *tls.Config, timeout time.Duration, endpoints ...string) *etcd.Provider {
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, TLS: config, Logger: zap.NewNop()})
	require.NoError(t, err)
	t.Cleanup(func() { client.Close() })
	p, err := etcd.New(client, &etcd.Options{Lease: longLease, Timeout: timeout})
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

// A program with its own client has no URL, so the advice names the client's settings.
func TestAdviceForAnOwnClient(t *testing.T) {
	t.Parallel()
	e := testenv.NewEtcd(t, testenv.EtcdConfig{ClientCerts: true})
	endpoint := "https://" + e.Addrs()[0]
	config := e.Certificates.ClientConfig()
	_, err := onOwnClient(t, &tls.Config{Certificates: config.Certificates}, time.Second, endpoint).NewLock("a").Acquire(testContext(t))
	require.Contains(t, core.Explain(err).Fix, "TLS.RootCAs in the clientv3.Config", err)
	acquire(t, onOwnClient(t, config, hangLimit, endpoint).NewLock("a"))
}

func TestCheckShowsNoPasswordOfAnEndpoint(t *testing.T) {
	down := locktest.Refusing(t)
	text := warnings(t, onOwnClient(t, nil, 0, newServer(t).Addrs()[0], "http://app:s3cr3t@"+down))
	require.Contains(t, text, down+" does not reply")
	require.NotContains(t, text, "s3cr3t")
}
