package azblob

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"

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
		if vendor, _, _ := strings.Cut(name, "_"); vendor == "AZURE" || vendor == "IDENTITY" || vendor == "MSI" || vendor == "IMDS" {
			os.Unsetenv(name)
		}
	}
	os.Setenv("AZURE_TOKEN_CREDENTIALS", "EnvironmentCredential")
	os.Setenv("AZURE_AUTHORITY_HOST", "https://127.0.0.1:0")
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
		"azblob:", "azblob://c", "azblob://a@c", "azblob://a:hunter2@c?endpoint=http://127.0.0.1:0", "azblob://c?storage_account=a/b", "azblob://c?endpoint=http://127.0.0.1:0",
	} {
		if _, err := Open(t.Context(), address, nil); !errors.Is(err, core.ErrInvalid) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", address, err)
		}
	}
}

func mock(t *testing.T, h http.HandlerFunc) *blobs {
	t.Setenv("AZURE_STORAGE_SAS_TOKEN", "?sp=rwdl&sig=hunter2%2B")
	endpoint := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("sig") != "hunter2+" {
			t.Errorf("%s is not signed", r.URL)
		}
		h(w, r)
	})
	b, err := newBlobs(bucket.Place{Bucket: "locks", Endpoint: endpoint}, "", "", nil)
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
		{404, "BlobNotFound", "ok", "condition"},
		{404, "ContainerNotFound", "misconfigured", "misconfigured"},
		{403, "AuthorizationPermissionMismatch", "denied", "denied"},
		{409, "BlobAlreadyExists", "condition", "condition"},
		{412, "ConditionNotMet", "condition", "condition"},
		{412, "TargetConditionNotMet", "condition", "condition"},
		{409, "BlobModifiedWhileReading", "not ready", "not ready"},
		{412, "LeaseIdMissing", "refused", "refused"},
		{503, "ServerBusy", "not ready", "not ready"},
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
			w.Header().Set("X-Ms-Error-Code", c.code)
			http.Error(w, "hunter2", c.status)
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
		io.WriteString(w, "\ufeff"+`<?xml version="1.0" encoding="utf-8"?>`) // Azure sends a byte order mark.
		fmt.Fprintf(w, `<EnumerationResults><Blobs><Blob><Name>%s</Name><Properties><Content-Length>13</Content-Length>`+
			`<Last-Modified>Tue, 01 Jan 2030 00:00:00 GMT</Last-Modified></Properties></Blob></Blobs><NextMarker>%s2</NextMarker></EnumerationResults>`, r.FormValue("prefix"), r.FormValue("marker"))
	})
	page, next, err := b.List(t.Context(), "a +b", "c=")
	if err != nil || next != "c=2" || len(page) != 1 || page[0].Path != "a +b" || page[0].Size != 13 || page[0].Modified.Year() != 2030 {
		t.Errorf("got %+v, %q, %v", page, next, err)
	}
}

// secure returns a bucket with TLS, which logs in. Its server has no objects, and accepts the tokens that accepts does.
func secure(t *testing.T, own azcore.TokenCredential, accepts func(token string) bool) *blobs {
	s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !accepts(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")) {
			http.Error(w, "hunter2", http.StatusUnauthorized)
			return
		}
		w.Header().Set("X-Ms-Error-Code", "BlobNotFound")
		w.WriteHeader(http.StatusNotFound)
	}))
	t.Cleanup(s.Close)
	b, err := newBlobs(bucket.Place{Bucket: "locks", Endpoint: s.URL}, "", "", own)
	must(t, err)
	t.Cleanup(b.Close)
	b.client.Transport.TLSClientConfig = s.Client().Transport.(*http.Transport).TLSClientConfig
	return b
}

// The mock is the identity service of App Service, which replaces the metadata address.
func TestCredentialChain(t *testing.T) {
	if _, err := secure(t, nil, nil).Get(t.Context(), "a"); outcome(t, err) != "denied" {
		t.Errorf("without credentials: %v", err)
	}
	var logins, valid atomic.Int32
	t.Setenv("IDENTITY_HEADER", "hunter2")
	t.Setenv("IDENTITY_ENDPOINT", serve(t, func(w http.ResponseWriter, r *http.Request) {
		if logins.Add(1) > 2 || r.FormValue("resource") != "https://storage.azure.com" {
			w.WriteHeader(http.StatusBadRequest)
		}
		fmt.Fprintf(w, `{"access_token": "hunter2-%d", "expires_in": 240}`, logins.Load())
	}))
	t.Setenv("AZURE_TOKEN_CREDENTIALS", "ManagedIdentityCredential")
	b := secure(t, nil, func(token string) bool { return token == fmt.Sprint("hunter2-", valid.Load()) })
	for i, want := range []string{"ok", "ok", "denied"} {
		valid.Add(1)
		if _, err := b.Get(t.Context(), "a"); outcome(t, err) != want {
			t.Errorf("read %d: %v", i, err)
		}
	}
}

type fixedToken string

func (f fixedToken) GetToken(context.Context, policy.TokenRequestOptions) (azcore.AccessToken, error) {
	return azcore.AccessToken{Token: string(f)}, nil
}

func TestOwnCredentialComesFirst(t *testing.T) {
	t.Setenv("AZURE_STORAGE_KEY", "a2V5")
	_, err := secure(t, fixedToken("own"), func(token string) bool { return token == "own" }).Get(t.Context(), "a")
	must(t, err)
}

func TestIncompleteReplyIsNoMissingBlob(t *testing.T) {
	for want, reply := range map[string]http.HandlerFunc{
		"misconfigured": func(http.ResponseWriter, *http.Request) {},
		"unreachable": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "100")
			w.WriteHeader(http.StatusNotFound)
		},
	} {
		if _, err := mock(t, reply).Get(t.Context(), "a"); outcome(t, err) != want {
			t.Errorf("got %v, want %s", err, want)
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

func TestRefusedLoginReadsItsSettingsAgain(t *testing.T) {
	t.Setenv("IDENTITY_HEADER", "hunter2")
	t.Setenv("IDENTITY_ENDPOINT", serve(t, failWith(400))) // It replaces the metadata address.
	t.Setenv("AZURE_TOKEN_CREDENTIALS", "ManagedIdentityCredential")
	b := secure(t, nil, nil)
	for _, want := range []string{"replied 400", "no usable credentials"} {
		if _, err := b.Get(t.Context(), "a"); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		t.Setenv("AZURE_TOKEN_CREDENTIALS", "EnvironmentCredential")
	}
}

// No request is sent.
func TestEndpointThatNamesTheContainer(t *testing.T) {
	for _, c := range []struct {
		account, endpoint string
		want              bool
	}{
		{"locks", "https://locks.blob.invalid", false},
		{"locks", "https://locks.blob.invalid/locks", true},
		{"locks", "http://127.0.0.1:0/locks", false},
		{"", "http://127.0.0.1:0/locks/folder", true},
		{"locks", "http://127.0.0.1:0/locks/locks", true},
		{"other", "http://127.0.0.1:0/locks", true},
	} {
		b := &blobs{account: c.account, place: bucket.Place{Bucket: "locks", Endpoint: c.endpoint}}
		if got := b.MayNameBucket(); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

func TestReadPassesCaches(t *testing.T) {
	_, err := mock(t, func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.Header.Get("Cache-Control"), "no-cache") {
			w.Header().Set("ETag", `"1"`)
		}
	}).Get(t.Context(), "a")
	must(t, err)
}
