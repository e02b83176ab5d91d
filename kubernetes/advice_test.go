package kubernetes

import (
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/client-go/rest"

	"github.com/distlock/distlock-go/core"
)

// acceptToken returns an API server without Leases.
func acceptToken(token string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer "+token {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		noLease.ServeHTTP(w, r)
	}
}

// writeClusterAndUser writes a kubeconfig with these fields of its only cluster and user.
func writeClusterAndUser(t *testing.T, path, cluster, user string) {
	text := fmt.Appendf(nil, `current-context: c
contexts: [{name: c, context: {cluster: c, user: u}}]
clusters: [{name: c, cluster: {%s}}]
users: [{name: u, user: {%s}}]
`, cluster, user)
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
}

func kubeconfigURL(path string) string { return "kubernetes:?kubeconfig=" + url.QueryEscape(path) }

// Each step does what the error of the step before advises.
func TestAdviceLeadsToALogin(t *testing.T) {
	server := httptest.NewUnstartedServer(acceptToken("right"))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	kubeconfig := filepath.Join(t.TempDir(), "config")
	ca := kubeconfig + ".ca"
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	check := func(p *Provider, err error, advice string) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		if err := read(t.Context(), p.store); (err == nil) != (advice == "") || !strings.Contains(core.Explain(err).Fix, advice) {
			t.Errorf("got %v, want the advice %q", err, advice)
		}
	}
	for _, step := range []struct{ ca, token, forNew, forOpen string }{
		{"", "wrong", "CAFile in the rest.Config", "certificate-authority in the kubeconfig"},
		{ca, "wrong", "BearerToken", "the token or the client certificate in the kubeconfig"},
		{ca, "right", "", ""},
	} {
		p, err := New(&rest.Config{Host: server.URL, BearerToken: step.token, CAFile: step.ca}, "ns", nil)
		check(p, err, step.forNew)
		writeClusterAndUser(t, kubeconfig, fmt.Sprintf("server: %q, certificate-authority: %q", server.URL, step.ca), "token: "+step.token)
		p, err = Open(t.Context(), kubeconfigURL(kubeconfig), nil)
		check(p, err, step.forOpen)
	}
}
