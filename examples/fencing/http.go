package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"

	"github.com/distlock/distlock-go/distlock"
)

// An httpStore is a document behind HTTP. Its server remembers the greatest token that it
// has seen and rejects a smaller one. It uses a mutex, because the comparison and the
// write must be atomic.
type httpStore struct{ server *httptest.Server }

func newHTTPStore() *httpStore {
	var mu sync.Mutex
	var greatest uint64
	var value string
	return &httpStore{httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if r.Method != http.MethodPut {
			fmt.Fprint(w, value)
			return
		}
		token, err := strconv.ParseUint(r.Header.Get("Fencing-Token"), 10, 64)
		switch {
		case err != nil:
			http.Error(w, "the header Fencing-Token is missing", http.StatusPreconditionRequired)
		case token < greatest:
			http.Error(w, "the token is stale", http.StatusPreconditionFailed)
		default:
			greatest, value = token, r.URL.Query().Get("value")
		}
	}))}
}

func (s *httpStore) write(ctx context.Context, h distlock.Handle, value string) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodPut, s.server.URL, nil)
	if err != nil {
		return err
	}
	r.Header.Set("Fencing-Token", strconv.FormatUint(h.Token(), 10))
	q := r.URL.Query()
	q.Set("value", value)
	r.URL.RawQuery = q.Encode()
	_, err = s.do(r)
	return err
}

func (s *httpStore) read(ctx context.Context) (string, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, s.server.URL, nil)
	if err != nil {
		return "", err
	}
	return s.do(r)
}

func (s *httpStore) do(r *http.Request) (string, error) {
	resp, err := s.server.Client().Do(r)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	switch {
	case err != nil:
		return "", err
	case resp.StatusCode == http.StatusPreconditionFailed:
		return "", distlock.ErrLost
	case resp.StatusCode != http.StatusOK:
		return "", errors.New(resp.Status)
	}
	return string(body), nil
}
