package gcs

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"cloud.google.com/go/compute/metadata"
	"golang.org/x/oauth2"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// TestMain keeps the login package away from the user's files, metadata services and public endpoints.
func TestMain(m *testing.M) {
	for _, v := range os.Environ() {
		name, _, _ := strings.Cut(v, "=")
		if vendor, _, _ := strings.Cut(name, "_"); vendor == "GOOGLE" || vendor == "GCE" {
			os.Unsetenv(name)
		}
	}
	os.Setenv("GOOGLE_APPLICATION_CREDENTIALS", os.DevNull)
	os.Setenv("GCE_METADATA_HOST", "127.0.0.1:0")
	os.Setenv("STORAGE_EMULATOR_HOST", "http://127.0.0.1:0")
	recordtest.Main(locktest.Tidy(m), Scheme())
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, address string) *record.Provider {
	t.Helper()
	p, err := Open(t.Context(), address, nil)
	must(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

func serve(t testing.TB, h http.HandlerFunc) string {
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s.URL
}

// outcome names the class of an error, which must not show a secret.
func outcome(t *testing.T, err error) string {
	t.Helper()
	switch {
	case err == nil:
		return "ok"
	case strings.Contains(err.Error(), "hunter2"):
		t.Errorf("the error shows a secret: %v", err)
	case errors.Is(err, bucket.ErrCondition):
		return "condition"
	case errors.Is(err, record.ErrThrottled):
		return "throttled"
	}
	return string(core.Explain(err).Class)
}

func TestInvalidURLs(t *testing.T) {
	for _, address := range []string{
		"gs:", "gs://a:hunter2@b", "gs://b/..", "gs://b?region=x", "gs://b?endpoint=host",
	} {
		if _, err := Open(t.Context(), address, nil); !errors.Is(err, core.ErrInvalid) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", address, err)
		}
	}
}

func mock(t *testing.T, h http.HandlerFunc) *objects {
	t.Setenv("STORAGE_EMULATOR_HOST", strings.TrimPrefix(serve(t, h), "http://"))
	b, err := newObjects(bucket.Place{Bucket: "locks"}, nil)
	must(t, err)
	t.Cleanup(b.Close)
	return b
}

// Only a reply that says so counts as a missing object or a lost swap, and no request is repeated.
func TestReplies(t *testing.T) {
	for _, c := range []struct {
		status            int // 0: the connection is closed
		code, read, write string
	}{
		{404, "No such object: locks/a", "ok", "condition"},
		{404, "The specified bucket does not exist.", "misconfigured", "misconfigured"},
		{403, "forbidden", "denied", "denied"},
		{408, "", "not ready", "not ready"},
		{412, "conditionNotMet", "condition", "condition"},
		{412, "orgPolicyConstraintFailed", "refused", "refused"},
		{412, "Request violates constraint 'constraints/gcp.restrictNonCmekServices'", "refused", "refused"},
		{409, "conflict", "not ready", "not ready"},
		{410, "backendError", "not ready", "not ready"},
		{429, "", "throttled", "throttled"},
		{500, "", "not ready", "not ready"},
		{0, "", "unreachable", "unreachable"},
	} {
		var requests atomic.Int32
		b := mock(t, func(w http.ResponseWriter, r *http.Request) {
			requests.Add(1)
			io.Copy(io.Discard, r.Body)
			if c.status == 0 {
				panic(http.ErrAbortHandler)
			}
			w.WriteHeader(c.status)
			fmt.Fprintf(w, `{"error": {"message": "access_token=hunter2", "errors": [{"reason": %q}]}}`, c.code)
		})
		o, readErr := b.Get(t.Context(), "a")
		_, writeErr := b.Put(t.Context(), "a", "1", []byte("v"))
		if outcome(t, readErr) != c.read || outcome(t, writeErr) != c.write || o.Tag != "" || requests.Load() != 2 {
			t.Errorf("%+v: %d requests; read: %v; write: %v", c, requests.Load(), readErr, writeErr)
		}
	}
}

func TestListPassesTheCursor(t *testing.T) {
	b := mock(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"items": [{"name": %q, "size": "13", "updated": "2030-01-01T00:00:00Z"}], "nextPageToken": "%s2"}`, r.FormValue("prefix"), r.FormValue("pageToken"))
	})
	page, next, err := b.List(t.Context(), "a +b", "c=")
	if err != nil || next != "c=2" || len(page) != 1 || page[0].Path != "a +b" || page[0].Size != 13 || page[0].Modified.Year() != 2030 {
		t.Errorf("got %+v, %q, %v", page, next, err)
	}
}

// secure returns a bucket with TLS, which logs in. Its server has no objects, and accepts the tokens that accepts does.
func secure(t *testing.T, own oauth2.TokenSource, accepts func(token string) bool) *objects {
	s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !accepts(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")) {
			http.Error(w, "hunter2", http.StatusUnauthorized)
			return
		}
		http.Error(w, "No such object: locks/a", http.StatusNotFound)
	}))
	t.Cleanup(s.Close)
	b, err := newObjects(bucket.Place{Bucket: "locks", Endpoint: s.URL}, own)
	must(t, err)
	t.Cleanup(b.Close)
	b.client.Transport.TLSClientConfig = s.Client().Transport.(*http.Transport).TLSClientConfig
	return b
}

func TestCredentialChain(t *testing.T) {
	for _, source := range []string{"file", "metadata"} {
		var logins, valid atomic.Int32
		service := serve(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Connection", "close")
			w.Header().Set("Content-Type", "application/json")
			if strings.HasSuffix(r.URL.Path, "/token") && logins.Add(1) > 2 {
				w.WriteHeader(http.StatusBadRequest)
			}
			fmt.Fprintf(w, `{"access_token": "hunter2-%d", "expires_in": 3600}`, logins.Load())
		})
		file := ""
		if source == "file" {
			file = filepath.Join(t.TempDir(), "login.json")
			must(t, os.WriteFile(file, fmt.Appendf(nil, `{"type": "authorized_user", "refresh_token": "hunter2", "token_uri": "%s/token"}`, service), 0o600))
		}
		for _, name := range []string{"HOME", "APPDATA", "CLOUDSDK_CONFIG"} {
			t.Setenv(name, t.TempDir())
		}
		t.Setenv("GCE_METADATA_HOST", strings.TrimPrefix(service, "http://"))
		t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", file)
		b := secure(t, nil, func(token string) bool { return token == fmt.Sprint("hunter2-", valid.Load()) })
		for _, n := range []int32{1, 1, 2, 3} {
			valid.Store(n)
			if _, err := b.Put(t.Context(), "a", "1", nil); (outcome(t, err) == "condition") != (n < 3) {
				t.Errorf("%s, token %d: %v", source, n, err)
			}
		}
	}
}

func TestOwnTokens(t *testing.T) {
	for token, want := range map[string]string{"right": "ok", "hunter2": "denied"} {
		b := secure(t, oauth2.StaticTokenSource(&oauth2.Token{AccessToken: token}), func(got string) bool { return got == "right" })
		if _, err := b.Get(t.Context(), "a"); outcome(t, err) != want {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestWarningsOfAVersionedBucket(t *testing.T) {
	for condition, want := range map[string]string{`"isLive": false`: "[]", `"age": 1`: "[lifecycle rule 1", `"matchesPrefix": ["logs/"]`: "[versioning"} {
		r := &core.Report{Facts: map[string]string{}}
		mock(t, func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"versioning": {"enabled": true}, "lifecycle": {"rule": [{"action": {"type": "Delete"}, "condition": {%s}}]}}`, condition)
		}).Examine(t.Context(), "p/", r)
		if !strings.HasPrefix(fmt.Sprint(r.Warnings), want) {
			t.Errorf("%s: %q", condition, r.Warnings)
		}
	}
}

func TestOnlyCloudStorageReportsAMissingObject(t *testing.T) {
	fromGoogle := http.Header{"X-Guploader-Uploadid": {"1"}}
	for _, c := range []struct {
		status     int
		header     http.Header
		body, want string
	}{
		{404, nil, "No such object: locks/a", "ok"},
		{404, fromGoogle, "another text", "ok"},
		{404, nil, `{"error": {"code": 404}}`, "ok"},
		{404, nil, "Not Found\n", "ok"},
		{404, fromGoogle, "The specified bucket does not exist.", "misconfigured"},
		{404, nil, "<html><h1>404 Not Found</h1></html>", "misconfigured"},
		{404, nil, "", "misconfigured"},
		{200, nil, "", "misconfigured"},
		{404, http.Header{"Content-Length": {"100"}}, "No such", "unreachable"},
	} {
		_, err := mock(t, func(w http.ResponseWriter, _ *http.Request) {
			maps.Copy(w.Header(), c.header)
			w.WriteHeader(c.status)
			io.WriteString(w, c.body)
		}).Get(t.Context(), "a")
		if outcome(t, err) != c.want {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

// failWith replies with a status. With 0 it closes the connection, and with 200 it cuts off the body.
func failWith(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		if status == 0 {
			panic(http.ErrAbortHandler)
		}
		if status == http.StatusOK {
			w.Header().Set("Content-Length", "100")
		}
		w.WriteHeader(status)
		io.WriteString(w, "hunter2")
	}
}

type failingSource struct{ err error }

func (f failingSource) Token() (*oauth2.Token, error) { return nil, f.err }

func TestErrorsOfATokenSource(t *testing.T) {
	for want, cause := range map[string]error{
		"not ready":   &metadata.Error{Code: 503, Message: "hunter2"},
		"unreachable": fmt.Errorf("hunter2: %w", &net.OpError{Op: "read", Err: io.EOF}),
		"denied":      errors.New("hunter2"),
	} {
		if _, err := secure(t, failingSource{cause}, nil).Get(t.Context(), "a"); outcome(t, err) != want {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestRuleForACustomTimeSparesRecords(t *testing.T) {
	r := &core.Report{Facts: map[string]string{}}
	mock(t, func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"lifecycle": {"rule": [{"action": {"type": "Delete"}, "condition": {"daysSinceCustomTime": 0}}]}}`)
	}).Examine(t.Context(), "p/", r)
	if r.Facts["lifecycle"] != "checked" || len(r.Warnings) > 0 {
		t.Errorf("got %+v", r)
	}
}
