package dynamodb

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// TestMain keeps the SDK from the user's credentials, from the metadata service and from AWS.
func TestMain(m *testing.M) {
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "AWS_") {
			_ = os.Unsetenv(name)
		}
	}
	for name, value := range map[string]string{
		"AWS_ACCESS_KEY_ID": "hunter2id", "AWS_SECRET_ACCESS_KEY": "hunter2key", "AWS_SESSION_TOKEN": "hunter2token",
		"AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull, "AWS_REGION": "us-east-1",
		"AWS_EC2_METADATA_DISABLED": "true", "AWS_EC2_METADATA_SERVICE_ENDPOINT": "http://127.0.0.1:0",
	} {
		_ = os.Setenv(name, value)
	}
	for _, service := range []string{"", "_STS", "_SSO", "_SSO_OIDC", "_SIGNIN"} { // Logins ignore the general variable.
		_ = os.Setenv("AWS_ENDPOINT_URL"+service, "http://127.0.0.1:0")
	}
	recordtest.Main(locktest.Tidy(m), Scheme())
}

func serverURL(t *testing.T) string {
	return recordtest.ServerURL(t, "dynamodb") + "&namespace=" + rand.Text()
}

func TestConformanceDynamoDB(t *testing.T) { recordtest.RunURL(t, Scheme(), serverURL(t)+"&lease=15s") }

func TestNightlyConformanceWithFIFO(t *testing.T) {
	locktest.Nightly(t)
	recordtest.RunURL(t, Scheme(), serverURL(t)+"&fifo=true")
}

type object = map[string]any

// An exchange is a request that a front has got, and its reply.
type exchange struct {
	operation      string
	request, reply object
	status         int    // 0 until there is a reply
	forward        func() // gets the reply from the server
}

func (x *exchange) answer(status int, reply object) {
	x.status = status
	x.reply = reply
}

// A front stands before the test server, and has a namespace of its own.
type front struct {
	url string // for Open

	mu         sync.Mutex
	edit       func(*exchange) // may be nil; a request that it leaves unanswered is forwarded
	operations []string        // since the last call of set
}

func newFront(t *testing.T, edit func(*exchange)) *front {
	u, err := url.Parse(serverURL(t))
	must(t, err)
	endpoint := u.Query().Get("endpoint")
	f := &front{edit: edit}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		f.mu.Lock()
		defer f.mu.Unlock()
		x := new(exchange)
		_, x.operation, _ = strings.Cut(r.Header.Get("X-Amz-Target"), ".")
		_ = json.NewDecoder(r.Body).Decode(&x.request) // The server rejects what is not JSON.
		x.forward = func() {
			body, _ := json.Marshal(x.request)
			out, _ := http.NewRequestWithContext(r.Context(), r.Method, endpoint, bytes.NewReader(body))
			out.Header = r.Header
			out.Close = true
			x.status = http.StatusBadGateway
			if reply, err := http.DefaultClient.Do(out); err == nil {
				defer reply.Body.Close()
				x.status = reply.StatusCode
				_ = json.NewDecoder(reply.Body).Decode(&x.reply)
			}
		}
		f.operations = append(f.operations, x.operation)
		if f.edit != nil {
			f.edit(x)
		}
		if x.status == 0 {
			x.forward()
		}
		w.WriteHeader(x.status)
		_ = json.NewEncoder(w).Encode(x.reply)
	}))
	t.Cleanup(server.Close)
	query := u.Query()
	query.Set("endpoint", server.URL)
	u.RawQuery = query.Encode()
	f.url = u.String()
	return f
}

// set replaces the edit, and returns the operations so far.
func (f *front) set(edit func(*exchange)) []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	operations := f.operations
	f.operations = nil
	f.edit = edit
	return operations
}

// mock starts a server, and returns its URL.
func mock(t *testing.T, reply func(*http.Request) (int, string)) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		status, body := reply(r)
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func open(t *testing.T, url string) *record.Provider {
	t.Helper()
	p, err := Open(t.Context(), url, nil)
	must(t, err)
	t.Cleanup(func() { _ = p.Close() })
	return p
}

func openStore(t *testing.T, url string) *store {
	t.Helper()
	s, _, _ := record.StoreOf(open(t, url))
	return s.(*store)
}

// acquire lets a new provider take a new lock, until the test ends.
func acquire(t *testing.T, url string) error {
	_, err := open(t, url).NewLock(rand.Text()).Acquire(t.Context())
	return err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantError checks the class and the text of an error, and that it has no credentials.
func wantError(t *testing.T, err error, class core.ErrorClass, text string) {
	t.Helper()
	e := core.Explain(err)
	if err == nil || e.Class != class || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("got %v (%v); want %q (%v)", err, e.Class, text, class)
	}
}
