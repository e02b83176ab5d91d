package azblob

import (
	"bytes"
	"context"
	"crypto/fips140"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/errclass"
)

// A login authorizes a request and sends it.
type login interface {
	Fetch(c *bucket.Client, req *http.Request) (bucket.Reply, error)
}

// newTokens returns a login with Microsoft Entra ID. A nil credential means the default chain.
func newTokens(credential azcore.TokenCredential, client *bucket.Client) *bucket.Tokens {
	const fix = `check the AZURE_ variables or the managed identity, or run "az login"; ` +
		`"az account get-access-token --resource https://storage.azure.com" or AZURE_SDK_GO_LOGGING=all shows the details`
	given := credential
	transport := &loginTransport{client: client}
	return &bucket.Tokens{Login: func(ctx context.Context, workedBefore bool) (string, time.Time, error) {
		if credential == nil { // Only one login runs at a time.
			options := azcore.ClientOptions{Transport: &http.Client{Transport: transport}}
			chain, err := azidentity.NewDefaultAzureCredential(&azidentity.DefaultAzureCredentialOptions{ClientOptions: options})
			if err != nil {
				return "", time.Time{}, bucket.LoginError(err, 0, workedBefore, fix)
			}
			credential = chain
		}
		transport.failure.Store(nil)
		token, err := credential.GetToken(ctx, policy.TokenRequestOptions{Scopes: []string{"https://storage.azure.com/.default"}})
		if err == nil {
			return token.Token, token.ExpiresOn, nil
		}
		status := 0
		// With an error of another type the chain has found no credentials, and a failed request was only its search.
		if e, ok := errors.AsType[*azidentity.AuthenticationFailedError](err); ok {
			if failure := transport.failure.Load(); failure != nil {
				return "", time.Time{}, noReply(*failure)
			}
			if e.RawResponse != nil {
				status = e.RawResponse.StatusCode
			}
		}
		if status == http.StatusBadRequest || status == http.StatusUnauthorized {
			credential = given // Only a new chain reads a renewed certificate file.
		}
		return "", time.Time{}, bucket.LoginError(err, status, workedBefore, fix)
	}}
}

// noReply says that an error of the network is the login's, and keeps its class.
func noReply(err error) error {
	e := core.Explain(err)
	return errclass.New(e.Class, fmt.Errorf("the login failed: %w", e.Err), "%s", e.Fix)
}

// A loginTransport sends the requests of package azidentity, which reports errors of the network only as text.
type loginTransport struct {
	client  *bucket.Client
	failure atomic.Pointer[error] // why the last request had no complete reply, or nil
}

// RoundTrip implements http.RoundTripper.
func (t *loginTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	r, err := t.client.Fetch(req)
	if err != nil {
		t.failure.Store(&err)
		return nil, err
	}
	t.failure.Store(nil)
	return &http.Response{Request: req, StatusCode: r.Status, Header: r.Header, Body: io.NopCloser(bytes.NewReader(r.Body))}, nil
}

// An accessSignature is the query of a shared access signature (SAS).
type accessSignature string

func newAccessSignature(token string) (accessSignature, error) {
	query, err := url.ParseQuery(strings.TrimPrefix(strings.TrimSpace(token), "?"))
	if err != nil || !query.Has("sig") {
		return "", errclass.Invalid("AZURE_STORAGE_SAS_TOKEN must be the query of a shared access signature, with sig=")
	}
	return accessSignature(encodeQuery(query)), nil
}

// Fetch implements login.
func (s accessSignature) Fetch(c *bucket.Client, req *http.Request) (bucket.Reply, error) {
	req.URL.RawQuery = strings.TrimPrefix(req.URL.RawQuery+"&"+string(s), "&")
	return c.Fetch(req)
}

// A sharedKey signs requests with a key of the storage account.
type sharedKey struct {
	account string
	key     []byte
}

func newSharedKey(account, encoded string) (sharedKey, error) {
	key, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return sharedKey{}, errclass.Invalid("the account's key must be in base64")
	}
	const minFIPSKey = 112 / 8 // hmac.New panics for a shorter key.
	if fips140.Enforced() && len(key) < minFIPSKey {
		return sharedKey{}, errclass.Invalid("the account's key is too short for GODEBUG=fips140=only; a whole key has 88 characters")
	}
	return sharedKey{account, key}, nil
}

// Fetch implements login. No header or parameter of this package has several values.
func (k sharedKey) Fetch(c *bucket.Client, req *http.Request) (bucket.Reply, error) {
	length := ""
	if req.ContentLength > 0 {
		length = strconv.FormatInt(req.ContentLength, 10)
	}
	// The empty lines stand for the standard headers that this package never sends.
	lines := []string{req.Method, "", "", length, "", "", "", "", req.Header.Get("If-Match"), req.Header.Get("If-None-Match"), "", ""}
	for _, name := range slices.Sorted(maps.Keys(req.Header)) {
		if strings.HasPrefix(name, "X-Ms-") {
			lines = append(lines, strings.ToLower(name)+":"+req.Header.Get(name))
		}
	}
	lines = append(lines, "/"+k.account+req.URL.EscapedPath())
	query := req.URL.Query()
	for _, name := range slices.Sorted(maps.Keys(query)) {
		lines = append(lines, name+":"+query.Get(name))
	}
	mac := hmac.New(sha256.New, k.key)
	mac.Write([]byte(strings.Join(lines, "\n")))
	req.Header.Set("Authorization", "SharedKey "+k.account+":"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	return c.Fetch(req)
}
