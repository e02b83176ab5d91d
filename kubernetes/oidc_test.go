package kubernetes

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
)

// An oidcCluster is an API server that accepts one token, and an issuer that returns it for the refresh token "good".
type oidcCluster struct {
	t          *testing.T
	server     string
	issuer     string
	clientID   string // unique, because client-go remembers providers
	kubeconfig string
	valid      string        // the token
	hanging    chan struct{} // gets a value when the issuer receives the refresh token "hangs"
}

func idToken(life time.Duration) string {
	return "e30." + base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"exp":%d}`, time.Now().Add(life).Unix())) + ".c2ln"
}

func newOIDCCluster(t *testing.T) *oidcCluster {
	c := &oidcCluster{t: t, clientID: rand.Text(), kubeconfig: filepath.Join(t.TempDir(), "config"), valid: idToken(time.Hour), hanging: make(chan struct{}, 10)}
	server := httptest.NewTLSServer(acceptToken(c.valid))
	t.Cleanup(server.Close)
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch refresh := r.FormValue("refresh_token"); refresh {
		case "":
			fmt.Fprintf(w, `{"token_endpoint": "http://%s/token"}`, r.Host)
		case "good":
			fmt.Fprintf(w, `{"access_token": "unused", "refresh_token": "rotated", "id_token": %q}`, c.valid)
		case "overloaded":
			http.Error(w, "try later", http.StatusServiceUnavailable)
		case "temporarily_unavailable", "no healthy upstream":
			w.WriteHeader(http.StatusServiceUnavailable)
			fmt.Fprintf(w, `{"error": %q}`, refresh)
		case "used-up":
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprint(w, `{"error": "invalid_grant", "error_description": "Session not active"}`)
		case "no-reply":
			panic(http.ErrAbortHandler)
		case "half-a-reply":
			w.Header().Set("Content-Length", "100")
		case "hangs":
			c.hanging <- struct{}{}
			<-t.Context().Done()
		default:
			http.Error(w, "unknown token "+refresh, http.StatusBadRequest)
		}
	}))
	t.Cleanup(issuer.Close)
	c.server = server.URL
	c.issuer = issuer.URL
	return c
}

// logIn writes the kubeconfig.
func (c *oidcCluster) logIn(id, refresh string) {
	writeClusterAndUser(c.t, c.kubeconfig, fmt.Sprintf("server: %q, insecure-skip-tls-verify: true", c.server),
		fmt.Sprintf("auth-provider: {name: oidc, config: {client-id: %q, idp-issuer-url: %q, id-token: %q, refresh-token: %q}}", c.clientID, c.issuer, id, refresh))
}

func (c *oidcCluster) open() *Provider {
	p, err := Open(c.t.Context(), kubeconfigURL(c.kubeconfig), nil)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { p.Close() })
	return p
}

func TestOIDCTokenIsSent(t *testing.T) {
	c := newOIDCCluster(t)
	c.logIn(c.valid, "")
	if err := read(t.Context(), c.open().store); err != nil {
		t.Fatal(err)
	}
}

// kubectl needs the new refresh token too.
func TestOIDCTokenIsRefreshedAndStored(t *testing.T) {
	c := newOIDCCluster(t)
	c.logIn(idToken(-time.Hour), "good")
	if err := read(t.Context(), c.open().store); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(c.kubeconfig); !strings.Contains(string(text), "rotated") {
		t.Errorf("the kubeconfig is %s: %v", text, err)
	}
}

func TestOIDCRefusalEndsAWaitAndANewLoginHelps(t *testing.T) {
	for _, refresh := range []string{"", "hunter2", "used-up"} {
		c := newOIDCCluster(t)
		c.logIn(idToken(-time.Hour), refresh)
		p := c.open()
		_, err := core.Within(p.NewLock("a"), time.Minute).Acquire(t.Context())
		if core.Explain(err).Class != core.Denied || !strings.Contains(err.Error(), "log in again") || strings.Contains(err.Error(), "hunter2") {
			t.Fatalf("Acquire returned %v", err)
		}
		c.logIn(c.valid, "")
		if err := errors.Join(read(t.Context(), p.store), read(t.Context(), c.open().store)); err != nil {
			t.Error(err)
		}
	}
}

func TestOIDCIssuerThatIsDownIsAnOutage(t *testing.T) {
	c := newOIDCCluster(t)
	c.issuer = "http://" + locktest.Refusing(t)
	c.logIn(idToken(-time.Hour), "good")
	if err := read(t.Context(), c.open().store); core.Explain(err).Class != core.Unreachable {
		t.Errorf("Read returned %v", err)
	}
}

func TestOIDCIssuerThatHangsBlocksNoCall(t *testing.T) {
	c := newOIDCCluster(t)
	c.logIn(idToken(-time.Hour), "hangs")
	p := c.open()
	ctx, cancel := context.WithCancel(t.Context())
	reading := inBackground(func() error { return read(ctx, p.store) })
	<-c.hanging
	cancel()
	if err := receive(t, reading); !errors.Is(err, context.Canceled) {
		t.Errorf("Read returned %v", err)
	}
	receive(t, inBackground(p.Close))
}
