//go:build unix

package backends

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// gcsBackend describes the test server.
func gcsBackend() Backend {
	const noTLS = "the test server has no TLS"
	return Backend{
		Exports: true, Lease: 30 * time.Second, Collected: "0 records were removed",
		Hosts: 1, Default: Access{Place: "locks"},
		URL: func(a Access) (string, error) {
			return "gs://test-" + a.Place + "/?" + a.endpoint(), nil
		},
		start: startGCS,
		Mistakes: Mistakes{
			Hints:     map[Mistake]string{WrongPlace: "bucket"},
			Disguised: map[Mistake]Mistake{TLSOnlyInClient: WrongPassword}, // With https: the client logs in first, and it has no credentials.
			Impossible: map[Mistake]string{
				WrongPassword: "the emulator has no logins", MissingRight: "the emulator has no logins", NotReady: "there are no elections",
				TLSOnlyInServer: noTLS, Untrusted: noTLS, NoCertificate: noTLS,
			},
			NeverLater: map[Mistake]string{TLSOnlyInClient: noTLS},
		},
		Torture: &Torture{
			Lease: 3 * time.Second, FaultEvery: 10 * time.Second,
			Settings: [][]string{{"fifo", "false", "true"}, {"poll", "20ms", "50ms"}, {"clock_skew", "1s"}}, Observe: "clock_skew=1s",
			Throttles: []faultproxy.Reply{{Status: 503}, {Status: 429}},
		},
	}
}

func startGCS(ctx context.Context, d *Deployment, c Config) error {
	if err := d.Run(ctx, testenv.FakeGCS(), 4*time.Second, false); err != nil {
		return err
	}
	return d.createBuckets(c, func(name string) error {
		return d.request(ctx, http.MethodPost, "/storage/v1/b", http.Header{}, fmt.Sprintf(`{"name": %q}`, name))
	})
}
