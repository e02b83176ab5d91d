package kubernetes

import (
	"errors"
	"io/fs"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/rest"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
)

// The policy is read by the names of its fields, so a renamed one would allow every plugin. A new setting
// would be ignored, because this package runs the plugin itself.
func TestAssumesClientGoHasOnlyKnownSettingsForPlugins(t *testing.T) {
	known := strings.Fields(`Command Args Env APIVersion InstallHint ProvideClusterInfo Config InteractiveMode
		StdinUnavailable StdinUnavailableMessage PluginPolicy PluginPolicy.PolicyType PluginPolicy.Allowlist`)
	var names []string
	for field := range reflect.TypeFor[clientcmdapi.ExecConfig]().Fields() {
		names = append(names, field.Name)
		if field.Name == "PluginPolicy" {
			for part := range field.Type.Fields() {
				names = append(names, field.Name+"."+part.Name)
			}
		}
	}
	for _, name := range names {
		if !slices.Contains(known, name) {
			t.Errorf("ExecConfig has the new field %s", name)
		}
	}
}

// A plugin that client-go ran itself could not be cancelled. This one does not exist.
func TestAssumesClientGoRunsNoPluginForTransportSettings(t *testing.T) {
	server := httptest.NewTLSServer(noLease)
	defer server.Close()
	config := &rest.Config{Host: server.URL, ExecProvider: &clientcmdapi.ExecConfig{
		APIVersion: "client.authentication.k8s.io/v1", Command: filepath.Join(t.TempDir(), "missing"), InteractiveMode: clientcmdapi.NeverExecInteractiveMode,
	}}
	s, err := NewStore(config, "default", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if err := read(t.Context(), s); !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), "install the login plugin") {
		t.Errorf("Read returned %v", err)
	}
}

// After a new login, another address is the only way to get a provider with the new tokens.
func TestAssumesClientGoKeepsAnOIDCProviderForEachAddress(t *testing.T) {
	c := newOIDCCluster(t)
	ask := func(address, token string) string {
		settings := map[string]string{"client-id": c.clientID, "idp-issuer-url": c.issuer, "id-token": token}
		provider, err := rest.GetAuthProvider(address, &clientcmdapi.AuthProviderConfig{Name: "oidc", Config: settings}, nil)
		if err != nil {
			t.Fatal(err)
		}
		sent, err := askProvider(t.Context(), provider)
		if err != nil {
			t.Fatal(err)
		}
		return sent
	}
	first := idToken(time.Hour)
	second := idToken(2 * time.Hour)
	got := []string{ask(c.server, first), ask(c.server, second), ask(c.server+" renewed", second)}
	if want := []string{first, first, second}; !slices.Equal(got, want) {
		t.Errorf("the providers sent %q, want %q", got, want)
	}
}

// Only the text tells an outage of the issuer from a refusal.
func TestAssumesClientGoTextsOfAFailedOIDCRefresh(t *testing.T) {
	for refresh, want := range map[string]core.ErrorClass{
		"overloaded": core.NotReady, "temporarily_unavailable": core.NotReady, "no healthy upstream": core.NotReady,
		"no-reply": core.Unreachable, "half-a-reply": core.Unreachable,
	} {
		c := newOIDCCluster(t)
		c.logIn(idToken(-time.Hour), refresh)
		if err := read(t.Context(), c.open().store); core.Explain(err).Class != want {
			t.Errorf("%s: Read returned %v", refresh, err)
		}
	}
}

// Those are the errors for an invalid server and for an invalid proxy-url, which this package replaces.
func TestAssumesClientGoQuotesAPasswordOnlyInKnownErrors(t *testing.T) {
	kubeconfig := filepath.Join(t.TempDir(), "config")
	down := locktest.Refusing(t)
	for _, cluster := range []string{
		`server: "https://:hunter2@DOWN"`,
		`server: "https://jo:hunter2%@DOWN"`,
		`server: "https://DOWN", proxy-url: "http://:hunter2@DOWN"`,
		`server: "https://DOWN", proxy-url: "http://jo:hunter2%@DOWN"`,
		`server: "https://DOWN", proxy-url: "jo:hunter2@DOWN"`,
	} {
		writeClusterAndUser(t, kubeconfig, strings.ReplaceAll(cluster, "DOWN", down), "password: hunter2")
		p, err := Open(t.Context(), kubeconfigURL(kubeconfig), nil)
		if err == nil {
			err = errors.Join(read(t.Context(), p.store), p.Close())
		}
		if err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", cluster, err)
		}
	}
}
