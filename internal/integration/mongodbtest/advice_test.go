//go:build unix

package mongodbtest

import (
	"crypto/tls"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv/tlsfront"
	"github.com/distlock/distlock-go/mongodb"
)

// A program's own client may have a URI or not, so the advice names both ways.
func TestAdviceForAnOwnClient(t *testing.T) {
	t.Parallel()
	u, err := mongodb.Scheme().ParseURL(sharedURL(t))
	require.NoError(t, err)
	f := tlsfront.New(t, tlsfront.Plain, u.Hosts[0])
	try := func(client *options.ClientOptions) error {
		p := newProcess(t, client.SetServerSelectionTimeout(time.Second), mongodb.Options{Collection: newCollection()})
		_, err := core.Within(p.NewLock("a"), hangLimit).Acquire(t.Context())
		return err
	}
	withoutURI := func(config *tls.Config) *options.ClientOptions {
		return options.Client().SetHosts(f.Addrs).SetDirect(true).SetTLSConfig(config)
	}
	withURI := byURL("mongodb://" + f.Addrs[0] + "/?directConnection=true&tlsCAFile=" + f.CA + "&tlsCertificateKeyFile=" + f.Pair)
	files := withURI.TLSConfig
	require.ErrorContains(t, try(withoutURI(&tls.Config{Certificates: files.Certificates})), "tlsCAFile=FILE in the client's URI, or RootCAs for SetTLSConfig")
	require.NoError(t, try(withoutURI(&tls.Config{Certificates: files.Certificates, RootCAs: files.RootCAs})))
	require.NoError(t, try(withURI))

	require.ErrorContains(t, try(byURL("mongodb://"+u.Hosts[0]+"/?replicaSet=other")), "correct the parameter replicaSet")
	require.NoError(t, try(byURL(sharedURL(t))))
}
