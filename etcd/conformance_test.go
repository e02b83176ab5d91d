package etcd_test

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/etcd"
)

// TestMain also serves as the second process of the conformance suite.
func TestMain(m *testing.M) {
	locktest.Main(locktest.Tidy(m), func(url string, o core.Observer) (core.Provider, error) {
		return etcd.Open(context.Background(), url, &etcd.Options{Observer: o})
	})
}

// endpoints returns the members of the shared test cluster, separated by commas.
func endpoints(t *testing.T) string {
	t.Helper()
	members := os.Getenv("DISTLOCK_TEST_ETCD")
	if strings.Contains(os.Getenv("DISTLOCK_TEST_SKIP"), "etcd") {
		t.Skip("DISTLOCK_TEST_SKIP lists etcd")
	}
	if members == "" && os.Getenv("DISTLOCK_REQUIRE_SERVERS") == "1" {
		t.Fatal("DISTLOCK_TEST_ETCD is not set")
	}
	if members == "" {
		t.Skip("DISTLOCK_TEST_ETCD is not set")
	}
	return members
}

func TestConformanceEtcd(t *testing.T) { runConformance(t, true) }
func TestNightlyConformance(t *testing.T) {
	locktest.Nightly(t)
	runConformance(t, false)
}

// runConformance runs the suite on a URL with the default of every option.
func runConformance(t *testing.T, brief bool) {
	url := "etcd://" + endpoints(t) + "/"
	locktest.Run(t, locktest.Harness{
		Open: func(t testing.TB, o core.Observer) core.Provider {
			p, err := etcd.Open(context.Background(), url, &etcd.Options{Observer: o})
			if err != nil {
				t.Fatal(err)
			}
			return p
		},
		Lose: func(t testing.TB, p core.Provider, kind core.Kind, name string) {
			if _, err := p.(core.Breaker).Break(t.Context(), kind, name); err != nil {
				t.Fatal(err)
			}
		},
		Process: url,
		Tokens:  true, Words: true, Fair: true, Lease: 15 * time.Second, Renewed: true,
		Parallel: 4, Waiting: 40, Brief: brief,
	})
}
