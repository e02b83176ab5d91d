package bucket

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

// serveWatched starts a server, and returns a function that waits until one of its connections is closed.
func serveWatched(t *testing.T, handler http.HandlerFunc) (url string, awaitClose func()) {
	closed := make(chan struct{}, 10)
	server := httptest.NewUnstartedServer(handler)
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateClosed {
			closed <- struct{}{}
		}
	}
	server.Start()
	t.Cleanup(server.Close)
	return server.URL, func() {
		select {
		case <-closed:
		case <-time.After(time.Minute):
			t.Error("the connection is still open")
		}
	}
}

func fetchURL(t *testing.T, c *Client, url string) error {
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	_, err = c.Fetch(req)
	return err
}

func TestFailedRequestClosesIdleConnections(t *testing.T) {
	working, awaitClose := serveWatched(t, func(http.ResponseWriter, *http.Request) {})
	broken, _ := serveWatched(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	c := NewClient()
	c.Transport.IdleConnTimeout = 0
	if first, second := fetchURL(t, c, working), fetchURL(t, c, broken); first != nil || second == nil {
		t.Fatalf("the errors are %v and %v", first, second)
	}
	awaitClose()
}

func TestEndlessReplyIsRefusedAndClosed(t *testing.T) {
	url, awaitClose := serveWatched(t, func(w http.ResponseWriter, _ *http.Request) {
		block := make([]byte, 1<<20)
		for err := error(nil); err == nil; {
			_, err = w.Write(block)
		}
	})
	if fetchURL(t, NewClient(), url) == nil {
		t.Error("the reply was accepted")
	}
	awaitClose()
}
