//go:build unix

package mongodbtest

import (
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/mongodb"
)

func TestPasswordsAndRoles(t *testing.T) {
	t.Parallel()
	const password = "hunter2"
	set := testenv.NewMongoDB(t, testenv.MongoDBConfig{Password: password})
	as := func(login string) string { return strings.Replace(set.URL(), "//", "//"+login, 1) }
	db := connect(t, byURL(as("root:"+password+"@")+"&authSource=admin")).Database("test")
	for user, actions := range map[string][]string{
		"locker":   {"find", "insert", "update", "remove", "changeStream"},
		"noStream": {"find", "insert", "update", "remove"},
		"reader":   {"find"},
	} {
		var privileges bson.A
		for _, collection := range []string{mongodb.DefaultCollection, "capped", "collated", "series"} {
			privileges = append(privileges, bson.M{"resource": bson.M{"db": "test", "collection": collection}, "actions": actions})
		}
		require.NoError(t, db.RunCommand(t.Context(), bson.D{{Key: "createRole", Value: user}, {Key: "privileges", Value: privileges}, {Key: "roles", Value: bson.A{}}}).Err())
		require.NoError(t, db.RunCommand(t.Context(), bson.D{{Key: "createUser", Value: user}, {Key: "pwd", Value: password}, {Key: "roles", Value: bson.A{user}}}).Err())
	}
	open := func(login string) *mongodb.Provider {
		p, err := mongodb.Open(t.Context(), as(login)+"&serverSelectionTimeoutMS=30000", &mongodb.Options{Lease: longLease})
		require.NoError(t, err)
		t.Cleanup(func() { p.Close() })
		return p
	}

	for login, fix := range map[string]string{
		"locker:wrong" + password + "@": "authSource",
		"root:" + password + "@":        "authSource",
		"locker:authenticate@":          "not shown", // The driver's message has that word.
		"":                              "role readWrite",
		"reader:" + password + "@":      "role readWrite",
	} {
		_, err := core.Within(open(login).NewLock("x"), hangLimit).Acquire(t.Context())
		require.ErrorIs(t, err, fs.ErrPermission, login)
		require.ErrorContains(t, err, fix)
		require.NotContains(t, err.Error(), password)
	}

	// This user may not list collections.
	requireUnsafeCollectionsRefused(t, db, "capped", "collated", "series", as("locker:"+password+"@"))

	locker, noStream := open("locker:"+password+"@"), open("noStream:"+password+"@")
	report, err := locker.Check(t.Context())
	require.NoError(t, err)
	require.Equal(t, "are woken by a change stream", report.Facts["waiters"])
	require.Equal(t, "replica set distlock of 1", report.Facts["deployment"])
	require.NotEmpty(t, report.Facts["version"])
	_, err = locker.Sweep(t.Context())
	require.NoError(t, err)

	report, err = noStream.Check(t.Context())
	require.NoError(t, err)
	require.Contains(t, strings.Join(report.Warnings, "\n"), "waiters poll")
	h, granted := acquire(t, locker, "x"), queue(t, noStream, "x")
	require.NoError(t, h.Release(t.Context()))
	granted()
}

// The user is the subject of a client certificate, and the URL is as a client program prints it.
func TestNightlyCertificateLogin(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	certificates, err := testenv.NewCertificates()
	require.NoError(t, err)
	other, err := testenv.NewCertificates()
	require.NoError(t, err)
	set := testenv.NewMongoDB(t, testenv.MongoDBConfig{Password: "hunter2", TLS: certificates})
	admin := connect(t, byURL(strings.Replace(set.URL(), "//", "//root:hunter2@", 1)+"&authSource=admin"))
	require.NoError(t, admin.Database("$external").RunCommand(t.Context(), bson.D{
		{Key: "createUser", Value: "CN=root"}, {Key: "roles", Value: bson.A{bson.M{"role": "readWrite", "db": "test"}}},
	}).Err())
	file := func(text string) string {
		path := filepath.Join(t.TempDir(), "file.pem")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return url.QueryEscape(path)
	}
	open := func(authority *testenv.Certificates) *mongodb.Provider {
		p, err := mongodb.Open(t.Context(), set.URL()+"&authMechanism=MONGODB-X509&authSource=%24external&tls=true&3t.uriVersion=3&serverSelectionTimeoutMS=4000"+
			"&tlsCAFile="+file(authority.CA)+"&tlsCertificateKeyFile="+file(certificates.ClientCert+certificates.ClientKey), &mongodb.Options{Lease: longLease})
		require.NoError(t, err)
		t.Cleanup(func() { p.Close() })
		return p
	}

	a, b := open(certificates), open(certificates)
	h, granted := acquire(t, a, "x"), queue(t, b, "x")
	require.NoError(t, h.Release(t.Context()))
	require.Greater(t, granted().Token(), h.Token())
	report, err := a.Check(t.Context())
	require.NoError(t, err)
	require.Equal(t, "are woken by a change stream", report.Facts["waiters"])
	require.Contains(t, strings.Join(report.Warnings, "\n"), `ignores these parameters of the URL: ["3t.uriVersion"]`)

	_, err = core.Within(open(other).NewLock("y"), hangLimit).Acquire(t.Context())
	require.ErrorIs(t, err, fs.ErrPermission)
	require.ErrorContains(t, err, "tlsCAFile")
}
