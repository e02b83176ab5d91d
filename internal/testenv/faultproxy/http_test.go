package faultproxy

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHTTPFaults(t *testing.T) {
	for name, c := range map[string]struct {
		fault    HTTPFault
		executed bool
		status   int // 0: no reply
	}{
		"none":     {HTTPFault{}, true, 201},
		"late":     {HTTPFault{Delay: time.Millisecond}, true, 201},
		"refused":  {HTTPFault{Refuse: &Reply{Status: 429}}, false, 429},
		"replaced": {HTTPFault{Replace: &Reply{Status: 500}}, true, 500},
		"dropped":  {HTTPFault{Drop: true}, true, 0},
	} {
		t.Run(name, func(t *testing.T) {
			seen := make(chan string, 2)
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				body, _ := io.ReadAll(r.Body)
				seen <- fmt.Sprintf("http://%s%s %s", r.Host, r.RequestURI, body)
				w.WriteHeader(http.StatusCreated)
			}))
			defer server.Close()
			proxy := StartHTTP(server.Listener.Addr().String(), func(*http.Request) HTTPFault { return c.fault })
			defer proxy.Close()

			url := "http://" + proxy.Addr() + "/a%2Fb//c?d=%20"
			request, err := http.NewRequestWithContext(t.Context(), http.MethodPut, url, strings.NewReader("text"))
			require.NoError(t, err)
			status := 0
			if reply, err := server.Client().Do(request); err == nil {
				status = reply.StatusCode
				require.NoError(t, reply.Body.Close())
			}
			require.Equal(t, c.status, status)
			if c.executed {
				require.Equal(t, url+" text", <-seen)
			}
			require.Empty(t, seen)
		})
	}
}
