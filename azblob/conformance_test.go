package azblob

import (
	"crypto/rand"
	"net/http"
	"net/http/httputil"
	"net/url"
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

func TestNightlyConformanceAzure(t *testing.T) {
	locktest.Nightly(t)
	recordtest.RunURL(t, Scheme(), serverURL(t).String()+"&lease=15s&poll=50ms")
}

// serverURL returns the URL of a new prefix on the test server, with characters that need escaping.
func serverURL(t *testing.T) *url.URL {
	u, err := url.Parse(recordtest.ServerURL(t, "azblob"))
	must(t, err)
	u.Path = "/ä +%&/" + rand.Text()
	return u
}

// behind returns serverURL with a proxy as its endpoint.
func behind(t *testing.T, proxy func(w http.ResponseWriter, r *http.Request, server http.Handler)) string {
	u := serverURL(t)
	query := u.Query()
	endpoint, err := url.Parse(query.Get("endpoint"))
	must(t, err)
	client := bucket.NewClient()
	t.Cleanup(client.Close)
	server := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: endpoint.Scheme, Host: endpoint.Host})
	server.Transport = client.Transport
	query.Set("endpoint", serve(t, func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).EnableFullDuplex() // The reply may overtake the end of the request.
		proxy(w, r, server)
	})+endpoint.Path)
	u.RawQuery = query.Encode()
	return u.String()
}

func TestNightlyFirstLockTakesThreeRequests(t *testing.T) {
	locktest.Nightly(t)
	var requests atomic.Int32
	address := behind(t, func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		requests.Add(1)
		server.ServeHTTP(w, r)
	})
	for _, name := range []string{"stores the proof", "reads it"} {
		requests.Store(0)
		h, err := open(t, address+"&lease=1h").NewLock(name).Acquire(t.Context())
		must(t, err)
		t.Cleanup(func() { runtime.KeepAlive(h) }) // The release of a dropped handle would be counted.
	}
	if n := requests.Load(); n != 3 {
		t.Errorf("it took %d requests", n)
	}
}
