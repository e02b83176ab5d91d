package bucket

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"
)

func TestFetchSendsTheTokenAndDoesNotRepeatARefusedOne(t *testing.T) {
	var requests atomic.Int32
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		if r.Header.Get("Authorization") != "Bearer valid" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer service.Close()
	client := NewClient()
	defer client.Close()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, service.URL, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	for token, want := range map[string]int{"valid": http.StatusOK, "revoked": http.StatusUnauthorized} {
		tokens := Tokens{Login: func(context.Context, bool) (string, time.Time, error) { return token, time.Time{}, nil }}
		reply, err := tokens.Fetch(client, req)
		tokens.Close()
		if n := requests.Swap(0); err != nil || reply.Status != want || n != 1 {
			t.Errorf("a %s token: status %d after %d requests, %v", token, reply.Status, n, err)
		}
	}
}
