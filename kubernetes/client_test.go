package kubernetes

import (
	"errors"
	"io"
	"io/fs"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/rest"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
)

// A scriptedServer is a transport that returns its replies in order, and then the last one again.
type scriptedServer struct {
	replies  []reply
	requests []*http.Request
}

type reply struct {
	code int
	body string
}

var (
	noLease   = reply{404, `{"kind": "Status", "code": 404, "details": {"kind": "leases"}}`}
	forbidden = reply{403, `{"kind": "Status", "message": "User \"jo\" cannot get\u001b[2J"}`}
)

func (s *scriptedServer) RoundTrip(r *http.Request) (*http.Response, error) {
	next := s.replies[min(len(s.requests), len(s.replies)-1)]
	s.requests = append(s.requests, r)
	header := http.Header{"Date": {time.Now().UTC().Format(http.TimeFormat)}, "Retry-After": {"3"}}
	return &http.Response{StatusCode: next.code, Header: header, Body: io.NopCloser(strings.NewReader(next.body))}, nil
}

func scriptedStore(t *testing.T, replies ...reply) (*Store, *scriptedServer) {
	server := &scriptedServer{replies: replies}
	s, err := NewStore(&rest.Config{Host: "https://cluster.invalid/prefix", Transport: server}, "ns", nil)
	if err != nil {
		t.Fatal(err)
	}
	return s, server
}

// A proxy's 404 or 409 says nothing about the Lease, so it is an error and not a refused swap.
func TestRepliesOfAProxy(t *testing.T) {
	for _, r := range []reply{{404, "not found"}, {409, "conflict"}, {200, "<html>"}, {302, ""}, {502, ""}} {
		s, server := scriptedStore(t, r)
		if _, done, err := s.Swap(t.Context(), "la", record.Record{Version: 2, Tag: "5"}, record.Record{Version: 3}); done || err == nil || len(server.requests) != 1 {
			t.Errorf("%v: Swap returned %v, %v after %d requests", r, done, err, len(server.requests))
		}
		if path := server.requests[0].URL.Path; path != "/prefix/apis/coordination.k8s.io/v1/namespaces/ns/leases/a" {
			t.Errorf("the path is %s", path)
		}
	}
}

func TestRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := scriptedStore(t, reply{429, ""}, noLease)
		began := time.Now()
		if _, err := s.Read(t.Context(), "la"); err != nil || time.Since(began) != 3*time.Second {
			t.Errorf("Read returned %v after %v", err, time.Since(began))
		}
	})
}

// A denial is permanent at once if the verb was never allowed. Otherwise the server may be starting.
func TestDenials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := scriptedStore(t, forbidden, noLease, forbidden)
		for i, permanent := range []bool{true, false, false, false, true} {
			_, err := s.Read(t.Context(), "la")
			if errors.Is(err, fs.ErrPermission) != permanent || err != nil && (strings.Contains(err.Error(), "\x1b") || !strings.Contains(err.Error(), `{kind: User, name: "jo"}`)) {
				t.Errorf("read %d returned %q", i, err)
			}
			time.Sleep(20 * time.Second)
		}
	})
}

// A Role may name its Leases. Requests for those do not keep the denial of another Lease from becoming permanent.
func TestDenialOfOneName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := scriptedStore(t, noLease, forbidden, noLease, forbidden, noLease, forbidden, noLease, forbidden)
		for i, step := range []struct {
			after     time.Duration
			permanent bool
		}{{0, false}, {time.Hour, false}, {20 * time.Second, false}, {20 * time.Second, true}} {
			time.Sleep(step.after)
			_, allowed := s.Read(t.Context(), "la")
			if _, err := s.Read(t.Context(), "lb"); allowed != nil || errors.Is(err, fs.ErrPermission) != step.permanent {
				t.Errorf("step %d: the reads returned %v and %v", i, allowed, err)
			}
		}
	})
}

// A server that becomes ready during Inspect hides no holder, and a Role may allow any one of the kinds.
func TestInspectWithDenials(t *testing.T) {
	held := reply{200, `{"metadata": {"resourceVersion": "9"}, "spec": {"holderIdentity": "other", "renewTime": "2999-01-01T00:00:00.000000Z"}}`}
	for i, c := range []struct {
		replies []reply
		want    core.Kind // "": an error
	}{
		{[]reply{held, forbidden}, core.KindLock},
		{[]reply{forbidden, forbidden, held, forbidden}, core.KindSemaphore},
		{[]reply{forbidden, noLease, noLease, held}, core.KindLock},
		{[]reply{forbidden}, ""},
		{[]reply{held, {500, ""}}, ""},
	} {
		p, err := New(&rest.Config{Host: "https://cluster.invalid", Transport: &scriptedServer{replies: c.replies}}, "ns", nil)
		if err != nil {
			t.Fatal(err)
		}
		if all, err := p.Inspect(t.Context(), "a"); (err != nil) != (c.want == "") || err == nil && (len(all) != 1 || all[0].Kind != c.want) {
			t.Errorf("case %d: Inspect returned %v, %v", i, all, err)
		}
		p.Close()
	}
}

func TestTerminatingNamespaceIsPermanent(t *testing.T) {
	s, _ := scriptedStore(t, noLease, reply{201, "{}"}, reply{403, `{"kind": "Status", "details": {"kind": "leases", "causes": [{"reason": "NamespaceTerminating"}]}}`})
	for _, want := range []error{nil, errors.ErrUnsupported} {
		if _, _, err := s.Swap(t.Context(), "la", record.Record{}, record.Record{Version: 2}); !errors.Is(err, want) {
			t.Errorf("Swap returned %v, want %v", err, want)
		}
	}
}

func TestWrongConfigurationEndsAWait(t *testing.T) {
	server, plain := httptest.NewUnstartedServer(nil), httptest.NewServer(nil)
	defer plain.Close()
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	plugin := func(command string) *clientcmdapi.ExecConfig {
		return &clientcmdapi.ExecConfig{Command: command, APIVersion: "client.authentication.k8s.io/v1", InteractiveMode: clientcmdapi.NeverExecInteractiveMode}
	}
	for _, c := range []struct {
		config rest.Config
		kind   error
		fix    string
	}{
		{rest.Config{Host: server.URL}, fs.ErrPermission, "certificate authority"},
		{rest.Config{Host: "https://" + plain.Listener.Addr().String()}, errors.ErrUnsupported, "no TLS"},
		{rest.Config{Host: server.URL, ExecProvider: plugin("distlock-missing-plugin")}, fs.ErrPermission, "install the login plugin"},
		{rest.Config{Host: server.URL, ExecProvider: plugin(filepath.Join(t.TempDir(), "missing"))}, fs.ErrPermission, "login plugin"},
	} {
		p, err := New(&c.config, "ns", nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err = core.Within(p.NewLock("a"), 2*time.Minute).Acquire(t.Context()); !errors.Is(err, c.kind) || !strings.Contains(err.Error(), c.fix) {
			t.Errorf("Acquire returned %v, want %v with %q", err, c.kind, c.fix)
		}
		p.Close()
	}
}

// A watch whose version the server has forgotten begins again with the current state.
func TestWatchFromAnOldVersion(t *testing.T) {
	s, server := scriptedStore(t,
		reply{200, `{"type": "ERROR", "object": {"kind": "Status", "code": 410}}`},
		reply{200, `{"type": "ADDED", "object": {"metadata": {"resourceVersion": "9"}}}`})
	var tags []string
	err := s.Watch(t.Context(), "la", record.Record{Version: 2, Tag: "5"}, func(r record.Record) { tags = append(tags, r.Tag) })
	if err != nil || strings.Join(tags, ",") != ",9" || server.requests[1].URL.Query().Get("resourceVersion") != "" {
		t.Errorf("Watch returned %v after the tags %q", err, tags)
	}
}

// writeKubeconfig makes a kubeconfig the only configuration that this process can find.
func writeKubeconfig(t *testing.T, text string) (path string) {
	path = filepath.Join(t.TempDir(), "config")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("KUBECONFIG", path)
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	return path
}

const twoContexts = `
current-context: a
clusters: [{name: a, cluster: {server: "https://a.invalid"}}, {name: b, cluster: {server: "https://b.invalid"}}]
contexts: [{name: a, context: {cluster: a, namespace: billing}}, {name: b, context: {cluster: b}}]
`

// Open sends no request, so these clusters need not exist.
func TestOpen(t *testing.T) {
	other := writeKubeconfig(t, strings.Replace(twoContexts, "billing", "other", 1))
	writeKubeconfig(t, twoContexts)
	for rawURL, want := range map[string]string{
		"kubernetes:":                           "a.invalid billing 30s",
		"k8s://?namespace=x&clock_skew=1h":      "a.invalid x 1h0m0s",
		"kubernetes:///?context=b&fifo=true":    "b.invalid default 30s",
		"kubernetes:?kubeconfig=" + other:       "a.invalid other 30s",
		"kubernetes://billing":                  "no user, host or path",
		"kubernetes:?namespace=../x":            "the namespace is",
		"kubernetes:?context=c":                 "context: c",
		"kubernetes:?kubeconfig=" + other + "x": "configx",
		"kubernetes:?clock_skew=25h":            "ClockSkew",
		"kubernetes:?lease=1ms":                 "lease",
		"kubernetes:?colour=red":                "colour",
	} {
		p, err := Open(t.Context(), rawURL, nil)
		if err != nil {
			if !errors.Is(err, core.ErrInvalid) || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: the error is %v, want %q", rawURL, err, want)
			}
			continue
		}
		if got := p.store.client.server.Host + " " + p.store.client.namespace + " " + p.store.skew.String(); got != want {
			t.Errorf("%s: got %q, want %q", rawURL, got, want)
		}
		p.Close()
	}
	for text, want := range map[string]string{"": "this is not a pod", strings.Replace(twoContexts, "current-context: a", "", 1): "current-context"} {
		writeKubeconfig(t, text)
		if _, err := Open(t.Context(), "kubernetes:", nil); !errors.Is(err, core.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want %q", err, want)
		}
	}
}
