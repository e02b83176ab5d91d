package recordtest

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/record"
)

// Main is the TestMain of a package that calls [RunURL]. It runs the tests and exits, or serves as the second
// process of a case; see [locktest.Main].
func Main(m interface{ Run() int }, scheme lockurl.Scheme) {
	locktest.Main(m, func(url string, o core.Observer) (core.Provider, error) {
		return lockurl.Open(context.Background(), url, lockurl.Options{Observer: o}, scheme)
	})
}

// RunURL runs [Run] on the store of a URL, and then the brief suite of [locktest] on its locks. That takes
// about three leases. The package's TestMain must call [Main]. The test must not be parallel, and no other
// provider may use the same records meanwhile, because its sweep would delete those of the first suite.
//
// The harness follows from the URL's options. adjust may change it, for example to turn Brief off or to add an Outage.
func RunURL(t *testing.T, scheme lockurl.Scheme, url string, adjust ...func(*locktest.Harness)) {
	t.Helper()
	open := func(t testing.TB, o core.Observer) core.Provider {
		t.Helper()
		p, err := lockurl.Open(context.Background(), url, lockurl.Options{Observer: o}, scheme)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	probe := open(t, nil)
	_, opts, ok := record.StoreOf(probe)
	closeProvider(t, probe)
	if !ok {
		t.Fatalf("%T is not built on package record", probe)
	}

	t.Run("store", func(t *testing.T) {
		Run(t, func(t testing.TB) record.Store {
			p := open(t, nil)
			t.Cleanup(func() { closeProvider(t, p) })
			store, _, _ := record.StoreOf(p)
			return store
		})
	})

	h := locktest.Harness{
		Open:     open,
		Lose:     breakHolds,
		Process:  url,
		Tokens:   true,
		Words:    true,
		Raised:   true,
		Renewed:  true,
		Lease:    opts.Lease,
		Fair:     opts.FIFO || strings.Contains(url, "fifo=true"), // An ignored parameter must fail.
		Brief:    true,
		Parallel: 2, // With more, the requests of a case can queue at a small server for seconds.
		Waiting:  40,
	}
	for _, f := range adjust {
		f(&h)
	}
	t.Run("locks", func(t *testing.T) { locktest.Run(t, h) })
}

func breakHolds(t testing.TB, p core.Provider, kind core.Kind, name string) {
	t.Helper()
	if _, err := core.Break(t.Context(), p, kind, name); err != nil {
		t.Fatal(err)
	}
}

func closeProvider(t testing.TB, p core.Provider) {
	t.Helper()
	if err := p.Close(); err != nil {
		t.Error(err)
	}
}

// ServerURL returns the URL of a backend's test server: for "mongodb", the value of DISTLOCK_TEST_MONGODB. It skips the
// test if DISTLOCK_TEST_SKIP lists the backend. If the variable is not set, it skips the test too, or
// fails it if DISTLOCK_REQUIRE_SERVERS is 1.
func ServerURL(t testing.TB, backend string) string {
	t.Helper()
	variable := "DISTLOCK_TEST_" + strings.ToUpper(backend)
	skipped := strings.Fields(strings.ReplaceAll(os.Getenv("DISTLOCK_TEST_SKIP"), ",", " "))
	url := os.Getenv(variable)
	switch {
	case slices.Contains(skipped, backend):
		t.Skipf("DISTLOCK_TEST_SKIP lists %s", backend)
	case url == "" && os.Getenv("DISTLOCK_REQUIRE_SERVERS") == "1":
		t.Fatalf("%s is not set", variable)
	case url == "":
		t.Skipf("%s is not set", variable)
	}
	return url
}
