//go:build unix

package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/s3"
)

// SeaweedFS 4.18 locks an object for each write, and a write that finds it locked sleeps for a second or more. The
// busy cases of the suite can do that to one release several times in a row, until the release times out. So the
// suite runs with its writes in order, and writes that collide have a test of their own, with one collision at a time.

const seaweedBucket = "locks"

func seaweedURL(addr string) string {
	return fmt.Sprintf("s3://%s:%s@%s/?region=%s&endpoint=http://%s", testenv.CloudUser, testenv.CloudSecret, seaweedBucket, testenv.CloudRegion, addr)
}

// orderWrites returns the address of a proxy that passes one write of each object at a time to the server at addr.
// The server still decides every condition.
func orderWrites(t *testing.T, addr string) string {
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: addr})
	var writing sync.Map // the path of an object to its *sync.Mutex
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut || r.Method == http.MethodDelete {
			stored, _ := writing.LoadOrStore(r.URL.Path, new(sync.Mutex))
			mu := stored.(*sync.Mutex)
			mu.Lock()
			defer mu.Unlock()
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	return proxy.Listener.Addr().String()
}

// requireOneWinnerOfEachRace lets two providers try a free lock at the same moment, again and again. The first race
// for a name creates its object, and the second one replaces it.
func requireOneWinnerOfEachRace(t *testing.T, address string) {
	var providers [2]core.Provider
	for i := range providers {
		p, err := s3.Open(t.Context(), address, nil)
		require.NoError(t, err)
		t.Cleanup(func() { assert.NoError(t, p.Close()) })
		providers[i] = p
	}
	const races = 40
	for race := range races {
		name := fmt.Sprint("race-", race/2)
		holds := make([]core.Handle, len(providers))
		var tries sync.WaitGroup
		for i, p := range providers {
			tries.Go(func() {
				h, err := p.NewLock(name).TryAcquire(t.Context())
				if err != nil {
					assert.ErrorIs(t, err, core.ErrNotAcquired)
					return
				}
				holds[i] = h
			})
		}
		tries.Wait()
		winners := slices.DeleteFunc(holds, func(h core.Handle) bool { return h == nil })
		require.Len(t, winners, 1, "the holders after race %d", race)
		require.NoError(t, winners[0].Release(t.Context()))
	}
}
