package gcs

import (
	"crypto/rand"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// fake-gcs-server ignores the condition of a delete, so a proxy tests it.
func TestNightlyConformanceGCS(t *testing.T) {
	locktest.Nightly(t)
	var mu sync.RWMutex
	recordtest.RunURL(t, Scheme(), behind(t, func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		if r.Method != http.MethodDelete {
			mu.RLock()
			defer mu.RUnlock()
			server.ServeHTTP(w, r)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		current := httptest.NewRecorder()
		server.ServeHTTP(current, httptest.NewRequest(http.MethodGet, r.URL.EscapedPath()+"?alt=media", nil))
		if current.Header().Get("X-Goog-Generation") == r.FormValue("ifGenerationMatch") {
			server.ServeHTTP(w, r)
		} else {
			w.WriteHeader(http.StatusPreconditionFailed)
		}
	})+"&lease=15s&poll=50ms")
}

func TestNightlyEmulatorIsNotSwept(t *testing.T) {
	locktest.Nightly(t)
	store, _, _ := record.StoreOf(open(t, serverURL(t).String()))
	_, _, err := store.Swap(t.Context(), "a", record.Record{}, record.Record{Version: 1})
	must(t, err)
	if n, err := store.(record.Sweeper).Sweep(t.Context(), 2); n != 0 || outcome(t, err) != "unsupported" {
		t.Errorf("got %d, %v", n, err)
	}
}

// serverURL returns the URL of a new prefix on the test server, with characters that need escaping.
func serverURL(t *testing.T) *url.URL {
	u, err := url.Parse(recordtest.ServerURL(t, "gcs"))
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
	client.Transport.DisableKeepAlives = true // The suite would take the idle connections for leaks.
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
