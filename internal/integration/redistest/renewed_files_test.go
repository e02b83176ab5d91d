//go:build unix

package redistest

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/tlsfront"
	"github.com/distlock/distlock-go/redis"
)

// checkRenewedFiles renews the certificates of a provider whose URL names the first servers. It discovers the others.
func checkRenewedFiles(t *testing.T, servers []string, named int, params string) {
	f := tlsfront.New(t, tlsfront.Redis, servers...)
	url := "rediss://" + strings.Join(f.Addrs[:named], ",") + "/?ca=" + f.CA + "&cert=" + f.Cert + "&key=" + f.Key
	p, err := lockurl.Open(t.Context(), backends.With(url, params), lockurl.Options{}, redis.Scheme())
	require.NoError(t, err)
	defer p.Close()
	f.CheckRenewal(p)
}

func TestCertificatesAreRenewed(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"redis", "cluster"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			u, err := redis.Scheme().ParseURL(backends.Named(name).Shared(t))
			require.NoError(t, err)
			checkRenewedFiles(t, u.Hosts, len(u.Hosts), u.Query.Encode())
		})
	}
}

func TestNightlyCertificatesAreRenewed(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	t.Run("redlock", func(t *testing.T) {
		t.Parallel()
		servers := backends.Named("redlock").New(t, backends.Config{}).Addrs
		checkRenewedFiles(t, servers, len(servers), "mode=redlock")
	})
	t.Run("sentinel", func(t *testing.T) {
		t.Parallel()
		s := testenv.NewRedisSentinel(t, testenv.RedisSentinelConfig{Sentinels: 1})
		checkRenewedFiles(t, []string{s.Sentinels[0].Addr(), s.Primary.Addr()}, 1, "mode=sentinel&master="+s.Name)
	})
}
