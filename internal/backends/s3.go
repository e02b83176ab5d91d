//go:build unix

package backends

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// s3Backend describes the test server.
func s3Backend() Backend {
	const noTLS = "the test server has no TLS"
	return Backend{
		Exports: true, Lease: 30 * time.Second, Collected: "0 records were removed",
		Hosts: 1, Default: Access{Password: Password, Place: "locks"},
		URL: func(a Access) (string, error) {
			return "s3://" + testenv.CloudUser + ":" + a.Password + "@test-" + a.Place + "/?region=" + testenv.CloudRegion + "&" + a.endpoint(), nil
		},
		start: startS3,
		shared: func(value func(string) string) string {
			return strings.Replace(value("DISTLOCK_TEST_S3"), "?", "/"+rand.Text()+"?", 1)
		},
		Mistakes: Mistakes{
			Hints: map[Mistake]string{WrongPlace: "bucket", TLSOnlyInClient: "endpoint=http:"},
			Impossible: map[Mistake]string{
				MissingRight: "the test server has one user", NotReady: "there are no elections",
				TLSOnlyInServer: noTLS, Untrusted: noTLS, NoCertificate: noTLS,
			},
			NeverLater: map[Mistake]string{TLSOnlyInClient: noTLS},
		},
		Torture: &Torture{
			Lease: 3 * time.Second, FaultEvery: 10 * time.Second,
			Settings: [][]string{{"fifo", "false", "true"}, {"poll", "20ms", "50ms"}, {"clock_skew", "1s"}}, Observe: "clock_skew=1s",
			Throttles: []faultproxy.Reply{{Status: 503, Body: "<Error><Code>SlowDown</Code></Error>"}, {Status: 429}},
		},
	}
}

// startS3 never kills the server, because it stands in for a service that does not crash.
func startS3(ctx context.Context, d *Deployment, c Config) error {
	p := testenv.VersityGW()
	root := ""
	p.Args = func(dir string, port int) []string {
		root = dir
		args := testenv.VersityGW().Args(dir, port)
		args[slices.Index(args, testenv.CloudSecret)] = c.password()
		return args
	}
	if err := d.Run(ctx, p, 4*time.Second, false); err != nil {
		return err
	}
	return d.createBuckets(c, func(name string) error {
		dir := filepath.Join(root, name)
		return errors.Join(os.Mkdir(dir, 0o777), os.Chmod(dir, 0o777)) // The server may run as another user.
	})
}
