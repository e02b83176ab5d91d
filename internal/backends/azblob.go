//go:build unix

package backends

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// azblobBackend describes the test server.
func azblobBackend() Backend {
	const noTLS = "the test server has no TLS"
	return Backend{
		Exports: true, Lease: 30 * time.Second, Collected: "0 records were removed",
		Hosts: 1, Default: Access{Password: Password, Place: "locks"},
		URL: func(a Access) (string, error) {
			return "azblob://" + testenv.CloudUser + ":" + azureKey(a.Password) + "@test-" + a.Place + "/?" + a.endpoint() + "/" + testenv.CloudUser, nil
		},
		start: startAzurite,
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
			Throttles: []faultproxy.Reply{{Status: 503}},
		},
	}
}

func azureKey(password string) string { return base64.StdEncoding.EncodeToString([]byte(password)) }

func startAzurite(ctx context.Context, d *Deployment, c Config) error {
	const account, version = testenv.CloudUser, "2023-11-03"
	p := testenv.Azurite()
	p.Env["AZURITE_ACCOUNTS"] = account + ":" + azureKey(c.password())
	if err := d.Run(ctx, p, 4*time.Second, false); err != nil {
		return err
	}
	return d.createBuckets(c, func(name string) error {
		path := "/" + account + "/" + name
		date := time.Now().UTC().Format(http.TimeFormat)
		mac := hmac.New(sha256.New, []byte(c.password()))
		fmt.Fprintf(mac, "PUT%sx-ms-date:%s\nx-ms-version:%s\n/%s%s\nrestype:container", strings.Repeat("\n", 12), date, version, account, path)
		return d.request(ctx, http.MethodPut, path+"?restype=container", http.Header{
			"X-Ms-Date": {date}, "X-Ms-Version": {version},
			"Authorization": {"SharedKey " + account + ":" + base64.StdEncoding.EncodeToString(mac.Sum(nil))},
		}, "")
	})
}
