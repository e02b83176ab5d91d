package kubernetestest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"k8s.io/client-go/rest"

	"github.com/distlock/distlock-go/kubernetes"
)

// The tool also looks for a group and a job of that name, whose Leases the Role denies.
func TestInspectUnderARoleForOneLease(t *testing.T) {
	program := filepath.Join(t.TempDir(), "distlock")
	const onlyKubernetes = "-tags=noazblob,nodynamodb,noetcd,nogcs,nomongodb,nos3,nosqlite"
	build := exec.CommandContext(t.Context(), "go", "build", onlyKubernetes, "-ldflags=-w", "-o", program, "../../../distlock/cmd/distlock")
	build.Env = append(build.Environ(), "GOWORK=") // The workspace of make oldest lacks the tool, which always has the newest drivers.
	out, err := build.CombinedOutput()
	require.NoError(t, err, "%s", out)
	namespace := newNamespace(t)
	config := setRole(t, namespace, rule("create"), rule("get, patch, watch", "leader"))
	inspect := func(flag string) string {
		cmd := exec.CommandContext(t.Context(), program, "inspect", flag, "--backend", "kubernetes:?namespace="+namespace, "leader")
		cmd.Env = []string{"HOME=" + t.TempDir(), "KUBECONFIG=" + forbidRetriedDenials(t, config)}
		began := time.Now()
		out, err := cmd.CombinedOutput()
		t.Logf("inspect %s took %v", flag, time.Since(began))
		require.NoError(t, err, "%s", out)
		require.NotContains(t, string(out), "forbidden")
		return string(out)
	}
	require.Contains(t, inspect("--json=false"), "leader is free")
	h := acquire(t, open(t, config, namespace, kubernetes.Options{}).NewLock("leader"))
	require.Contains(t, inspect("--json=false"), fmt.Sprint(h.Token()))
	require.Contains(t, inspect("--json"), fmt.Sprint(h.Token()))
}

// forbidRetriedDenials returns the kubeconfig of a proxy, which fails the test if a denied read is retried.
func forbidRetriedDenials(t *testing.T, config *rest.Config) string {
	target, err := url.Parse(config.Host)
	require.NoError(t, err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport, err = rest.TransportFor(config)
	require.NoError(t, err)
	const requestsOfOneRead = 3 // Package record makes so many before it returns an error.
	var mu sync.Mutex
	denials := make(map[string]int)
	proxy.ModifyResponse = func(reply *http.Response) error {
		if reply.StatusCode == http.StatusForbidden {
			mu.Lock()
			defer mu.Unlock()
			path := reply.Request.URL.Path
			denials[path]++
			assert.LessOrEqual(t, denials[path], requestsOfOneRead, "the denied read of %s was retried", path)
		}
		return nil
	}
	server := httptest.NewServer(proxy)
	t.Cleanup(server.Close)
	path := filepath.Join(t.TempDir(), "kubeconfig")
	const kubeconfig = `apiVersion: v1
kind: Config
current-context: proxy
contexts: [{name: proxy, context: {cluster: proxy}}]
clusters: [{name: proxy, cluster: {server: %q}}]
`
	require.NoError(t, os.WriteFile(path, fmt.Appendf(nil, kubeconfig, server.URL), 0o600))
	return path
}
