package s3

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// Unlike S3, versitygw 1.8.0 lets a write pass between the condition of a delete and the deletion. So a proxy sends
// each delete alone. The server still tests the condition.
func TestConformanceS3(t *testing.T) {
	const settings = "&lease=15s&poll=50ms"
	var mu sync.RWMutex
	recordtest.RunURL(t, Scheme(), behind(t, func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		body, err := io.ReadAll(r.Body) // A slow client must not keep the mutex.
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		turn := mu.RLocker()
		if r.Method == http.MethodDelete {
			turn = &mu
		}
		turn.Lock()
		defer turn.Unlock()
		server.ServeHTTP(w, r)
	})+settings, func(h *locktest.Harness) { // Only the tests of the store need the proxy.
		direct := serverURL(t).String() + settings
		h.Process = direct
		h.Open = func(t testing.TB, o core.Observer) core.Provider {
			p, err := lockurl.Open(context.Background(), direct, lockurl.Options{Observer: o}, Scheme())
			if err != nil {
				t.Fatal(err)
			}
			return p
		}
	})
}

// serverURL returns the URL of a new prefix on the test server, with characters that need escaping.
func serverURL(t *testing.T) *url.URL {
	u, err := url.Parse(recordtest.ServerURL(t, "s3"))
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

func TestFirstLockTakesThreeRequests(t *testing.T) {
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
