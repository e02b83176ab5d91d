package dynamodb

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	sdk "github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/smithy-go"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
)

func TestRepliesToAWrite(t *testing.T) {
	for _, c := range []struct {
		status        int
		code, message string
		class         core.ErrorClass
		unchanged     bool // The error says that nothing was written.
	}{
		{400, "AccessDeniedException", "", core.Denied, false},
		{400, "UnrecognizedClientException", "", core.Denied, false},
		{400, "InvalidSignatureException", "", core.Denied, false},
		{400, "InvalidSignatureException", "Signature expired: ", core.NotReady, false},
		{400, "ExpiredTokenException", "", core.Denied, false},
		{400, "ResourceNotFoundException", "", core.Misconfigured, false},
		{400, "ValidationException", "", core.Misconfigured, false},
		{400, "ProvisionedThroughputExceededException", "", core.NotReady, true},
		{400, "ThrottlingException", "", core.NotReady, true},
		{400, "ReplicatedWriteConflictException", "", core.NotReady, true},
		{403, "", "", core.Denied, false},
		{404, "", "", core.Misconfigured, false},
		{429, "", "", core.NotReady, true},
		{500, "InternalServerError", "", core.NotReady, false},
		{503, "ThrottlingException", "", core.NotReady, false},
	} {
		var requests atomic.Int32
		endpoint := mock(t, func(r *http.Request) (int, string) {
			requests.Add(1)
			if c.code == "" {
				return c.status, fmt.Sprint("<html>", r.Header)
			}
			return c.status, fmt.Sprintf(`{"__type": "aws#%s", "message": %q}`, c.code, fmt.Sprint(c.message, r.Header))
		})
		p, err := New(sdk.New(sdk.Options{
			Region: "us-east-1", BaseEndpoint: &endpoint, RetryMaxAttempts: 5,
			Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
				return aws.Credentials{AccessKeyID: "hunter2id", SecretAccessKey: "hunter2key", SessionToken: "hunter2token"}, nil
			}),
		}), "arn:aws:dynamodb:us-east-1:000000000000:table/locks", "", nil)
		must(t, err)
		s, _, _ := record.StoreOf(p)
		_, done, err := s.(*store).table.put(t.Context(), "k", 1, record.Record{Version: 2})
		wantError(t, err, c.class, c.code)
		if done || requests.Load() != 1 || errors.Is(err, record.ErrThrottled) != c.unchanged {
			t.Errorf("%v: %v, %v after %d requests", c, done, err, requests.Load())
		}
		must(t, p.Close())
	}
}

func TestCredentialsComeFromTheChainAndAreRefreshed(t *testing.T) {
	url := "dynamodb://locks?endpoint=" + mock(t, func(r *http.Request) (int, string) {
		if !strings.Contains(r.Header.Get("Authorization"), "=key3/") {
			return 400, `{"__type": "ExpiredTokenException"}`
		}
		return 200, "{}"
	})
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	wantError(t, acquire(t, url), core.Denied, "no credentials")
	_, err := openStore(t, strings.Replace(url, "//", "//key3:hunter2@", 1)).table.get(t.Context(), "k")
	must(t, err)

	file := filepath.Join(t.TempDir(), "credentials")
	must(t, os.WriteFile(file, []byte("[app]\naws_access_key_id=key3\naws_secret_access_key=hunter2\n"), 0o600))
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	_, err = openStore(t, url+"&profile=app").table.get(t.Context(), "k")
	must(t, err)

	var logins atomic.Int32
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", mock(t, func(*http.Request) (int, string) {
		if n := logins.Add(1); n != 2 {
			return 200, fmt.Sprintf(`{"AccessKeyId": "key%d", "SecretAccessKey": "hunter2", "Expiration": "2200-01-01T00:00:00Z"}`, n)
		}
		return 400, "hunter2"
	}))
	table := openStore(t, url).table
	for _, text := range []string{"ExpiredToken", "no credentials"} {
		_, err = table.get(t.Context(), "k")
		wantError(t, err, core.NotReady, text)
	}
	_, err = table.get(t.Context(), "k")
	must(t, err)
}

func TestTLSAndMissingDate(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header()["Date"] = nil }))
	defer server.Close()
	url := "dynamodb://locks?endpoint=" + server.URL
	wantError(t, acquire(t, url), core.Misconfigured, "AWS_CA_BUNDLE")

	bundle := filepath.Join(t.TempDir(), "ca.pem")
	must(t, os.WriteFile(bundle, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	t.Setenv("AWS_CA_BUNDLE", bundle)
	_, err := openStore(t, url).table.get(t.Context(), "k")
	wantError(t, err, core.Unsupported, "Date")
}

func TestBadInput(t *testing.T) {
	t.Setenv("AWS_REGION", "")
	for rest, want := range map[string]string{
		"": "TABLE", "locks/path": "namespace", "localhost:8000": "endpoint", "ab": "3 to 255", "hunter2@locks": "KEY:SECRET",
		"locks": "AWS_REGION", "locks?region=a/b": "region must", "locks?regoin=a": "region", "locks?namespace=a%23b": "namespace must",
		"locks?endpoint=localhost:0": "endpoint must", "locks?endpoint=http://a:hunter2%40localhost:0": "endpoint must",
	} {
		_, err := Open(t.Context(), "dynamodb://"+rest, nil)
		if !errors.Is(err, core.ErrInvalid) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want %q", rest, err, want)
		}
	}
	if _, err := New(nil, "locks", "", nil); !errors.Is(err, core.ErrInvalid) {
		t.Errorf("without a client: %v", err)
	}
}

func FuzzURL(f *testing.F) {
	f.Add("key:secret@locks?region=eu-west-1&namespace=a&endpoint=http://127.0.0.1:0")
	f.Fuzz(func(t *testing.T, rest string) {
		var got target
		u, err := Scheme().ParseURL("dynamodb://" + rest)
		if err == nil {
			err = got.parse(u, nil)
		}
		if err != nil && !errors.Is(err, core.ErrInvalid) {
			t.Errorf("the error is %v", err)
		}
		if err == nil && strings.ContainsAny(tableName(got.table)+got.namespace+got.region, "#*/\"$ \n") {
			t.Errorf("%+v is accepted", got)
		}
	})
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
	p, err := New(sdk.New(sdk.Options{Region: "us-east-1", BaseEndpoint: &endpoint}), "locks", "", nil)
	must(t, err)
	t.Cleanup(func() { _ = p.Close() })
	s, _, _ := record.StoreOf(p)
	return func() error {
		_, err := s.(*store).table.get(t.Context(), "k")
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
		fmt.Fprint(w, "{}")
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
			return aws.Credentials{}, &smithy.GenericAPIError{Code: code, Message: "hunter2"}
		})}
		_, err := l.Retrieve(t.Context())
		wantError(t, err, class, code)
	}
}

func TestNightlyUnansweredLoginIsRepeated(t *testing.T) {
	locktest.Nightly(t)
	var logins atomic.Int32
	token := filepath.Join(t.TempDir(), "token")
	must(t, os.WriteFile(token, []byte("hunter2"), 0o600))
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", token)
	t.Setenv("AWS_ROLE_ARN", "arn:aws:iam::000000000000:role/locks")
	t.Setenv("AWS_ENDPOINT_URL_STS", mock(t, func(r *http.Request) (int, string) {
		if logins.Add(1) == 1 {
			<-r.Context().Done()
		}
		return 403, "<ErrorResponse><Error><Code>SecondLogin</Code></Error></ErrorResponse>"
	}))
	wantError(t, acquire(t, "dynamodb://locks"), core.Denied, "SecondLogin")
}

func TestNewKeysMustReachTheSameTable(t *testing.T) {
	file := filepath.Join(t.TempDir(), "credentials")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	must(t, os.WriteFile(file, []byte("[app]\naws_access_key_id=first\naws_secret_access_key=hunter2\n"), 0o600))
	f := newFront(t, nil)
	s := openStore(t, f.url+"&profile=app")
	_, err := s.Read(t.Context(), "k")
	must(t, err)
	must(t, os.WriteFile(file, []byte("[app]\naws_access_key_id=second\naws_secret_access_key=hunter2\n"), 0o600))
	f.set(describeAs(object{"TableArn": "arn:aws:dynamodb:us-east-1:111122223333:table/locks"}))
	if s.table.login.refresh() {
		t.Error("the keys of another account are used")
	}
	f.set(nil)
	if !s.table.login.refresh() {
		t.Error("the keys of the same account are not used")
	}
}
