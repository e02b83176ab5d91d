//go:build unix

package mongodbtest

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/tlsfront"
	"github.com/distlock/distlock-go/mongodb"
)

func TestCertificatesAreRenewed(t *testing.T) {
	t.Parallel()
	u, err := mongodb.Scheme().ParseURL(sharedURL(t))
	require.NoError(t, err)
	f := tlsfront.New(t, tlsfront.Plain, u.Hosts[0])
	p, err := mongodb.Open(t.Context(), "mongodb://"+f.Addrs[0]+"/test?directConnection=true&tlsCAFile="+f.CA+"&tlsCertificateKeyFile="+f.Pair,
		&mongodb.Options{Collection: newCollection()})
	require.NoError(t, err)
	defer p.Close()
	f.CheckRenewal(p)
}

func TestNightlyRefusedCertificateEndsTheFirstContact(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	ours, err := testenv.NewCertificates()
	require.NoError(t, err)
	others, err := testenv.NewCertificates()
	require.NoError(t, err)
	set := testenv.NewMongoDB(t, testenv.MongoDBConfig{TLS: ours})
	require.NoError(t, set.RequireTLS(t.Context()))
	file := func(param, text string) string {
		path := filepath.Join(t.TempDir(), "pem")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return "&" + param + "=" + path
	}
	wait := func(params string) error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		p, err := mongodb.Open(ctx, "mongodb://"+set.Members[0].Addr()+"/test?directConnection=true"+file("tlsCAFile", ours.CA)+params, nil)
		require.NoError(t, err)
		defer p.Close()
		_, err = p.NewLock("a").Acquire(ctx)
		require.NoError(t, ctx.Err(), err)
		return err
	}
	good := file("tlsCertificateKeyFile", ours.ClientCert+ours.ClientKey)
	require.NoError(t, wait(good))
	require.ErrorIs(t, wait(file("tlsCertificateKeyFile", others.ClientCert+others.ClientKey)), fs.ErrPermission, "another authority")
	require.ErrorIs(t, wait(good+"&authMechanism=MONGODB-X509"), fs.ErrPermission, "a subject that is no user")
}
