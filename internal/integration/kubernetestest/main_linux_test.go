package kubernetestest

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record/recordtest"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/kubernetes"
)

// TestMain also serves as the second process of the conformance suite, and as the program in a pod.
func TestMain(m *testing.M) {
	if os.Getenv(podVar) != "" {
		runAsPod()
		return
	}
	recordtest.Main(withServer{m}, kubernetes.Scheme())
}

// withServer runs the tests with one API server, which child processes share.
type withServer struct{ *testing.M }

func (w withServer) Run() int {
	if os.Getenv(testenv.KubernetesVar) == "" {
		server, err := testenv.StartKubernetes(context.Background())
		if err != nil {
			fmt.Println(err)
			if testenv.Unavailable(err) {
				return 0
			}
			return 1
		}
		defer server.Close()
		os.Setenv(testenv.KubernetesVar, server.Kubeconfig())
	}
	// No test may find the cluster of the machine that it runs on.
	os.Setenv("KUBECONFIG", os.Getenv(testenv.KubernetesVar))
	os.Unsetenv("KUBERNETES_SERVICE_HOST")
	return w.M.Run()
}

// hangLimit ends only a test that hangs.
const hangLimit = time.Minute

func adminConfig(t testing.TB) *rest.Config {
	file, err := clientcmd.LoadFromFile(os.Getenv(testenv.KubernetesVar))
	require.NoError(t, err)
	config, err := clientcmd.NewDefaultClientConfig(*file, nil).ClientConfig()
	require.NoError(t, err)
	return config
}

// create posts an object as the administrator, and returns the reply.
func create(t testing.TB, path, object string) []byte {
	config := adminConfig(t)
	client, err := rest.HTTPClientFor(config)
	require.NoError(t, err)
	defer client.CloseIdleConnections()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, config.Host+path, strings.NewReader(object))
	require.NoError(t, err)
	req.Header.Set("Content-Type", "application/json")
	reply, err := client.Do(req)
	require.NoError(t, err)
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusCreated, reply.StatusCode, "%s", body)
	return body
}

func newNamespace(t testing.TB) string {
	name := "test-" + strings.ToLower(rand.Text())
	create(t, "/api/v1/namespaces", fmt.Sprintf(`{"metadata": {"name": %q}}`, name))
	return name
}

// accountToken returns a token of an existing service account.
func accountToken(t testing.TB, namespace, account string) string {
	var reply struct{ Status struct{ Token string } }
	require.NoError(t, json.Unmarshal(create(t, "/api/v1/namespaces/"+namespace+"/serviceaccounts/"+account+"/token", `{}`), &reply))
	return reply.Status.Token
}

func tool(t testing.TB, name string) string {
	path, err := testenv.KubernetesTool(t.Context(), name)
	if testenv.Unavailable(err) {
		t.Skip(err)
	}
	require.NoError(t, err)
	return path
}

// kubectl runs kubectl as the administrator, and returns its output.
func kubectl(t testing.TB, input string, args ...string) string {
	cmd := exec.CommandContext(t.Context(), tool(t, "kubectl"), args...)
	cmd.Stdin, cmd.Env = strings.NewReader(input), []string{"HOME=" + t.TempDir(), "KUBECONFIG=" + os.Getenv(testenv.KubernetesVar)}
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return string(out)
}

// A network counts the requests of providers, and can fail them.
type network struct {
	requests atomic.Int64 // but for watches and sweeps
	watches  atomic.Int64 // that the server has accepted
	cut      atomic.Bool
	losing   atomic.Bool // the next reply gets lost
}

// LoseNextReply implements recordtest.ReplyLoser.
func (n *network) LoseNextReply() { n.losing.Store(true) }

type roundTripperFunc func(*http.Request) (*http.Response, error)

func (f roundTripperFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// config returns the administrator's configuration, with this network.
func (n *network) config(t testing.TB) *rest.Config {
	config := adminConfig(t)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripperFunc(func(r *http.Request) (*http.Response, error) {
			if n.cut.Load() {
				return nil, errors.New("the network is down")
			}
			if r.URL.Query().Has("watch") {
				defer n.watches.Add(1)
			} else if !isSweep(r) {
				n.requests.Add(1)
			}
			reply, err := next.RoundTrip(r)
			if err == nil && n.losing.Swap(false) {
				reply.Body.Close()
				return nil, io.ErrUnexpectedEOF
			}
			return reply, err
		})
	})
	return config
}

// isSweep reports whether a request belongs to the sweep that a provider's first release may start: it lists
// the Leases, or concerns the one with the time of the last sweep.
func isSweep(r *http.Request) bool {
	var body []byte
	if r.GetBody != nil {
		if copied, err := r.GetBody(); err == nil {
			body, _ = io.ReadAll(copied)
		}
	}
	return r.URL.Query().Has("labelSelector") || strings.Contains(r.URL.Path+string(body), "sweep-")
}

// open returns a provider. By default its lease, and so the timeout of its pings, outlasts a stall of the machine.
func open(t testing.TB, config *rest.Config, namespace string, o kubernetes.Options) *kubernetes.Provider {
	o.Lease = cmp.Or(o.Lease, time.Hour)
	p, err := kubernetes.New(config, namespace, &o)
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

// acquire returns a hold.
func acquire(t testing.TB, l core.Lock) core.Handle {
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	h, err := l.Acquire(ctx)
	require.NoError(t, err)
	t.Cleanup(func() { runtime.KeepAlive(h) }) // The garbage collector would release the hold of a dropped handle.
	return h
}

// startAcquire returns a channel that receives the handle, or is closed after an error.
func startAcquire(t testing.TB, l core.Lock) <-chan core.Handle {
	got := make(chan core.Handle, 1)
	go func() {
		defer close(got)
		if h, err := l.Acquire(t.Context()); err == nil {
			got <- h
		}
	}()
	return got
}

func receive[T any](t testing.TB, c <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(hangLimit):
		t.Fatal("timed out waiting for a value on the channel")
	}
	return v
}
