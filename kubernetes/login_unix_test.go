//go:build unix

package kubernetes

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"k8s.io/client-go/rest"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/distlock/distlock-go/core"
)

const pluginVersion = "client.authentication.k8s.io/v1"

// A script is a login plugin. It has a directory of its own as $DIR, and adds a line to the file runs there.
type script struct {
	dir    string
	config *rest.Config
}

// newScript returns a plugin for a server that accepts a request if accept returns true.
func newScript(t *testing.T, text string, accept func(*http.Request) bool) script {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if accept(r) {
			noLease.ServeHTTP(w, r)
		} else {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	server.EnableHTTP2, server.TLS = true, &tls.Config{ClientAuth: tls.RequestClientCert}
	server.StartTLS()
	t.Cleanup(server.Close)
	dir := t.TempDir()
	return script{dir, &rest.Config{Host: server.URL, Insecure: true, ExecProvider: &clientcmdapi.ExecConfig{
		Command: "sh", Args: []string{"-c", `cd "$DIR"; echo >>runs; ` + text}, Env: []clientcmdapi.ExecEnvVar{{Name: "DIR", Value: dir}},
		APIVersion: pluginVersion, InteractiveMode: clientcmdapi.NeverExecInteractiveMode,
	}}}
}

func acceptAll(*http.Request) bool { return true }

func (s script) open(t *testing.T) *Provider {
	p, err := New(s.config, "ns", &Options{Lease: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

func (s script) file(name string) string {
	text, _ := os.ReadFile(filepath.Join(s.dir, name)) // A missing file is empty.
	return string(text)
}

func (s script) runs() int { return len(s.file("runs")) }

// setStatus writes the file reply, which a script can print.
func (s script) setStatus(t *testing.T, status map[string]string) {
	text, _ := json.MarshalIndent(map[string]any{"apiVersion": pluginVersion, "kind": "ExecCredential", "status": status}, "", "\t")
	if err := os.WriteFile(filepath.Join(s.dir, "reply"), text, 0o600); err != nil {
		t.Fatal(err)
	}
}

// Calls end with their contexts, all share one plugin, and Close kills that.
func TestLoginPluginThatHangs(t *testing.T) {
	s := newScript(t, "sleep 600 >alive & exec sleep 600 >alive", acceptAll)
	if tty, err := os.Open("/dev/tty"); err == nil || runtime.GOOS != "linux" { // Only the plugin itself is killed then.
		tty.Close()
		s = newScript(t, "exec sleep 600 >alive", acceptAll)
	}
	alive := filepath.Join(s.dir, "alive") // a pipe that ends with the last process
	if err := syscall.Mkfifo(alive, 0o600); err != nil {
		t.Fatal(err)
	}
	p := s.open(t)
	waiting := inBackground(func() error { _, err := p.NewLock("a").Acquire(t.Context()); return err })
	pipe, err := os.Open(alive)
	if err != nil {
		t.Fatal(err)
	}
	defer pipe.Close()
	for range 3 {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		if err := receive(t, inBackground(func() error { return read(ctx, p.store) })); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "login plugin sh has not finished") {
			t.Errorf("Read returned %v", err)
		}
		cancel()
	}
	receive(t, inBackground(p.Close))
	if err := receive(t, waiting); !errors.Is(err, core.ErrClosed) || s.runs() != 1 {
		t.Errorf("Acquire returned %v, after %d runs of the plugin", err, s.runs())
	}
	receive(t, inBackground(func() error { _, err := io.ReadAll(pipe); return err }))
}

// A plugin that reaches its limit is no permanent error, and the next run may succeed.
func TestLoginPluginIsRunAgainAfterItsLimit(t *testing.T) {
	s := newScript(t, "cat reply 2>/dev/null || exec sleep 600", acceptAll)
	store := s.open(t).store
	store.client.login.plugin.(*plugin).limit = 10 * time.Millisecond
	if err := read(t.Context(), store); err == nil || errors.Is(err, fs.ErrPermission) {
		t.Errorf("Read returned %v", err)
	}
	store.client.login.plugin.(*plugin).limit = time.Hour
	s.setStatus(t, map[string]string{"token": "a"})
	if err := read(t.Context(), store); err != nil {
		t.Error(err)
	}
}

// The plugin runs again only when its token has expired or is rejected.
func TestTokensOfALoginPlugin(t *testing.T) {
	var valid atomic.Value
	s := newScript(t, `echo "$KUBERNETES_EXEC_INFO" >info; cat reply`, func(r *http.Request) bool { return r.Header.Get("Authorization") == valid.Load() })
	s.config.ExecProvider.ProvideClusterInfo = true
	store := s.open(t).store
	for i, step := range []struct {
		token, expires string
		runs           int
	}{
		{"a", "2999-01-01T00:00:00Z", 1},
		{"a", "2999-01-01T00:00:00Z", 1},
		{"b", "2001-01-01T00:00:00Z", 2},
		{"b", "2999-01-01T00:00:00Z", 3},
	} {
		valid.Store("Bearer " + step.token)
		s.setStatus(t, map[string]string{"token": step.token, "expirationTimestamp": step.expires})
		if err := read(t.Context(), store); err != nil || s.runs() != step.runs {
			t.Errorf("step %d: Read returned %v, after %d runs", i, err, s.runs())
		}
	}
	for _, want := range []string{`"kind":"ExecCredential"`, `"apiVersion":"` + pluginVersion, `"server":"` + s.config.Host, `"interactive":false`} {
		if !strings.Contains(s.file("info"), want) {
			t.Errorf("the plugin got %s, want %s", s.file("info"), want)
		}
	}
}

// A certificate is presented although an earlier token has opened the connection without one.
func TestCertificateOfALoginPlugin(t *testing.T) {
	var presented atomic.Bool
	s := newScript(t, "cat reply", func(r *http.Request) bool { presented.Store(len(r.TLS.PeerCertificates) > 0); return true })
	source := httptest.NewTLSServer(nil) // Any certificate will do.
	source.Close()
	pair := source.TLS.Certificates[0]
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	store := s.open(t).store
	for i, status := range []map[string]string{{"token": "a", "expirationTimestamp": "2001-01-01T00:00:00Z"}, {
		"clientCertificateData": string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]})),
		"clientKeyData":         string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})),
	}} {
		s.setStatus(t, status)
		if err := read(t.Context(), store); err != nil || presented.Load() != (i == 1) {
			t.Errorf("step %d: Read returned %v; a certificate was presented: %v", i, err, presented.Load())
		}
	}
}

func TestLoginPluginThatFails(t *testing.T) {
	for text, want := range map[string]string{
		"exit 3":       "exit status 3",
		"echo hunter2": "not an ExecCredential",
		`echo '{"apiVersion": "other", "status": {"token": "hunter2"}}'`:                         "not an ExecCredential",
		`echo '{"apiVersion": "` + pluginVersion + `", "status": {}}'`:                           "neither a token",
		`echo '{"apiVersion": "` + pluginVersion + `", "status": {"clientKeyData": "hunter2"}}'`: "not a pair",
	} {
		err := read(t.Context(), newScript(t, text, acceptAll).open(t).store)
		if !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: Read returned %v, want %q", text, err, want)
		}
	}
}

// As in client-go, other credentials and the policy keep a plugin from running.
func TestWhenALoginPluginRuns(t *testing.T) {
	for i, c := range []struct {
		token  string
		policy string
		allows string
		runs   int
		want   error
	}{
		{token: "a"},
		{runs: 1},
		{policy: "AllowAll", runs: 1},
		{policy: "Allowlist", allows: "sh", runs: 1},
		{policy: "Allowlist", allows: "cat", want: fs.ErrPermission},
		{policy: "DenyAll", want: fs.ErrPermission},
	} {
		s := newScript(t, `echo "{apiVersion: `+pluginVersion+`, status: {token: yaml}}"`, acceptAll)
		s.config.BearerToken = c.token
		if policy := reflect.ValueOf(s.config.ExecProvider).Elem().FieldByName("PluginPolicy"); policy.IsValid() {
			policy.FieldByName("PolicyType").SetString(c.policy)
			if c.allows != "" {
				list := policy.FieldByName("Allowlist")
				list.Set(reflect.MakeSlice(list.Type(), 1, 1))
				allowedCommand(list.Index(0)).SetString(c.allows)
			}
		} else if c.policy != "" {
			t.Logf("case %d: this client-go has no policies", i)
			continue
		}
		if err := read(t.Context(), s.open(t).store); !errors.Is(err, c.want) || s.runs() != c.runs {
			t.Errorf("case %d: Read returned %v, after %d runs", i, err, s.runs())
		}
	}
}
