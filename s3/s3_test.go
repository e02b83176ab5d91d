package s3

import (
	"context"
	"crypto/rand"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"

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
		if vendor, _, _ := strings.Cut(name, "_"); vendor == "AWS" {
			os.Unsetenv(name)
		}
	}
	os.Setenv("AWS_CONFIG_FILE", os.DevNull)
	os.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
	os.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	os.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:0")
	for _, service := range []string{"", "_STS", "_SSO", "_SSO_OIDC", "_SIGNIN"} { // Logins ignore the general variable.
		os.Setenv("AWS_ENDPOINT_URL"+service, "http://127.0.0.1:0")
	}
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
		"s3:", "s3://a,b", "s3://host:9000/b", "s3://:hunter2@b", "s3://b/a/../c", "s3://b/a//c", "s3://b?regoin=x", "s3://b?region=a/b", "s3://b?profile=none", "s3://b?endpoint=host", "s3://b?endpoint=http://a:hunter2@host",
		"s3://b?endpoint=http://a:hunter2%40localhost:0", "s3://b?endpoint=http://localhost:0%3Fsig%3Dhunter2",
	} {
		if _, err := Open(t.Context(), address, nil); !errors.Is(err, core.ErrInvalid) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", address, err)
		}
	}
}

// clientOf returns a client as a program would have it, with retries.
func clientOf(t testing.TB, endpoint string) *awss3.Client {
	c := bucket.NewClient()
	t.Cleanup(c.Close)
	return awss3.New(awss3.Options{
		Region: "us-east-1", BaseEndpoint: &endpoint, UsePathStyle: true, RetryMaxAttempts: 5, HTTPClient: c,
		Credentials: credentials.NewStaticCredentialsProvider("dummy", "hunter2", ""),
	})
}

func mock(t *testing.T, h http.HandlerFunc) *objects {
	c := clientOf(t, serve(t, h))
	return &objects{client: c, name: "locks", login: login{source: c.Options().Credentials}}
}

func fail(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>hunter2</Message></Error>", code)
}

// Only a reply that says so counts as a missing object or a lost swap, and no request is repeated.
func TestReplies(t *testing.T) {
	for _, c := range []struct {
		status            int // 0: the connection is closed
		code, read, write string
	}{
		{404, "NoSuchKey", "ok", "condition"},
		{404, "NoSuchBucket", "misconfigured", "misconfigured"},
		{404, "", "misconfigured", "misconfigured"},
		{403, "AccessDenied", "denied", "denied"},
		{400, "ExpiredToken", "denied", "denied"},
		{403, "RequestTimeTooSkewed", "not ready", "not ready"},
		{409, "ConcurrentModification", "not ready", "not ready"},
		{400, "ExpiredRequest", "not ready", "not ready"},
		{400, "ClientDisconnect", "not ready", "not ready"},
		{400, "KMS.ThrottlingException", "not ready", "not ready"},
		{200, "", "misconfigured", "not ready"},
		{301, "PermanentRedirect", "misconfigured", "misconfigured"},
		{409, "ConditionalRequestConflict", "condition", "condition"},
		{412, "PreconditionFailed", "condition", "condition"},
		{501, "NotImplemented", "unsupported", "unsupported"},
		{503, "SlowDown", "not ready", "not ready"},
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
			fail(w, c.status, c.code)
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
		fmt.Fprintf(w, `<ListBucketResult><Contents><Key>%s</Key><Size>13</Size><LastModified>2030-01-01T00:00:00Z</LastModified></Contents>`+
			`<IsTruncated>true</IsTruncated><NextContinuationToken>%s2</NextContinuationToken></ListBucketResult>`, r.FormValue("prefix"), r.FormValue("continuation-token"))
	})
	page, next, err := b.List(t.Context(), "a +b", "c=")
	if err != nil || next != "c=2" || len(page) != 1 || page[0].Path != "a +b" || page[0].Size != 13 || page[0].Modified.Year() != 2030 {
		t.Errorf("got %+v, %q, %v", page, next, err)
	}
}

func TestServerWithoutConditionsIsRefused(t *testing.T) {
	client := clientOf(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			fail(w, 404, "NoSuchKey")
		} else if strings.HasSuffix(r.URL.Path, ".lock") {
			t.Errorf("%s was written", r.URL.Path)
		}
		w.Header().Set("ETag", rand.Text())
	}))
	p, err := New(client, "locks", "", nil)
	must(t, err)
	defer p.Close()
	if _, err := p.NewLock("a").Acquire(t.Context()); outcome(t, err) != "unsupported" {
		t.Errorf("got %v", err)
	}
	if n := client.Options().Retryer.MaxAttempts(); n != 5 {
		t.Errorf("the program's client now makes %d attempts", n)
	}
}

func TestCredentialChain(t *testing.T) {
	var logins atomic.Int32
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", serve(t, func(w http.ResponseWriter, _ *http.Request) {
		n := logins.Add(1)
		if n > 3 {
			http.Error(w, "hunter2", http.StatusForbidden)
			return
		}
		lifetime := time.Hour
		if n == 1 {
			lifetime = 4 * time.Minute // It is due for a refresh, early enough for a second attempt.
		}
		fmt.Fprintf(w, `{"AccessKeyId": "key%d", "SecretAccessKey": "hunter2", "Token": "hunter2", "Expiration": %q}`, n, time.Now().Add(lifetime).UTC().Format(time.RFC3339))
	}))
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if got := r.Header.Get("Authorization"); !strings.Contains(got, fmt.Sprint("key", logins.Load())) || !strings.Contains(got, "/eu-west-1/") {
			t.Errorf("after login %d: %s", logins.Load(), got)
		}
		if logins.Load() == 2 {
			fail(w, 400, "ExpiredToken")
			return
		}
		fail(w, 404, "NoSuchKey")
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	authority := filepath.Join(t.TempDir(), "ca.pem")
	must(t, os.WriteFile(authority, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	t.Setenv("AWS_CA_BUNDLE", authority)
	store, _, _ := record.StoreOf(open(t, "s3://locks?region=eu-west-1&endpoint="+server.URL))
	for i, want := range []string{"ok", "not ready", "ok", "ok"} {
		if _, err := store.Read(t.Context(), "a"); outcome(t, err) != want {
			t.Errorf("read %d: %v", i, err)
		}
	}
	if _, err := open(t, "s3://locks").Inspect(t.Context(), "a"); outcome(t, err) != "denied" {
		t.Errorf("a refused login: %v", err)
	}
}

func TestNoCredentialsEndAWait(t *testing.T) {
	if _, err := open(t, "s3://locks").NewLock("a").Acquire(t.Context()); outcome(t, err) != "denied" {
		t.Errorf("got %v", err)
	}
}

func TestWarningsOfAVersionedBucket(t *testing.T) {
	const current = "<Expiration><Days>1</Days></Expiration>"
	const old = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>"
	for rule, want := range map[string]string{old: "[]", old + current: "[the lifecycle rule", "<Filter><Prefix>logs/</Prefix></Filter>" + old + current: "[versioning"} {
		r := &core.Report{Facts: map[string]string{"versioning": "on"}}
		mock(t, func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, "<LifecycleConfiguration><Rule><Status>Enabled</Status>%s</Rule></LifecycleConfiguration>", rule)
		}).Examine(t.Context(), "p/", r)
		if len(r.Warnings) > 1 || !strings.HasPrefix(fmt.Sprint(r.Warnings), want) {
			t.Errorf("%s: %q", rule, r.Warnings)
		}
	}
}

func TestLeastPolicy(t *testing.T) {
	if got := leastPolicy("cn-north-1", bucket.Place{Bucket: "b", Prefix: `a"*/`}); !strings.Contains(got, `"arn:aws-cn:s3:::b/a\"${*}/*"`) {
		t.Errorf("got %s", got)
	}
}

func TestCutOffReplyIsTransient(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "100")
		w.WriteHeader(http.StatusBadRequest)
	}))
	defer server.Close()
	if err := readerOn(t, server.URL)(); core.Explain(err).Class != core.Unreachable {
		t.Errorf("got %v", err)
	}
}

// readerOn returns a function that sends one read through a client with the SDK's defaults.
func readerOn(t *testing.T, endpoint string) func() error {
	p, err := New(awss3.New(awss3.Options{Region: "us-east-1", BaseEndpoint: &endpoint, UsePathStyle: true}), "locks", "", nil)
	must(t, err)
	t.Cleanup(func() { _ = p.Close() })
	s, _, _ := record.StoreOf(p)
	return func() error {
		_, err := s.Read(t.Context(), "k")
		return err
	}
}

func TestFailureDropsIdleConnections(t *testing.T) {
	const idle = 4
	var peers sync.Map
	var requests atomic.Int32
	allOpen := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, reused := peers.LoadOrStore(r.RemoteAddr, true); reused { // Package net/http repeats no request after a part of a reply.
			conn, _, _ := http.NewResponseController(w).Hijack()
			fmt.Fprint(conn, "broken\r\n")
			_ = conn.Close()
			return
		}
		if requests.Add(1) == idle {
			close(allOpen)
		}
		<-allOpen
		fail(w, 404, "NoSuchKey")
	}))
	defer server.Close()
	read := readerOn(t, server.URL)
	var all sync.WaitGroup
	for range idle {
		all.Go(func() { _ = read() })
	}
	all.Wait()
	_ = read()
	must(t, read())
}

func TestThrottledFirstLoginIsTransient(t *testing.T) {
	for code, class := range map[string]core.ErrorClass{"Throttling": core.NotReady, "IDPCommunicationError": core.NotReady, "AccessDenied": core.Denied} {
		l := login{source: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{}, &smithy.GenericAPIError{Code: code}
		})}
		if _, err := l.Retrieve(t.Context()); core.Explain(err).Class != class {
			t.Errorf("%s: got %v, want %v", code, err, class)
		}
	}
}
