package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"time"

	_ "k8s.io/client-go/plugin/pkg/client/auth/oidc" // It adds itself to rest.GetAuthProvider.
	"k8s.io/client-go/rest"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
)

// oidcTokenUse is how long a token is used before client-go is asked again. client-go refreshes a token that has
// less than 10 s left.
const oidcTokenUse = 5 * time.Second

// An oidcSource gets tokens from client-go's auth provider oidc, which refreshes them and stores them in the
// kubeconfig. That provider takes no context, so requests must not call it themselves.
type oidcSource struct {
	provider rest.AuthProvider
	first    *rest.Config        // from which the first provider was made
	current  func() *rest.Config // returns first, unless there is a kubeconfig to read again
}

func usesOIDC(config *rest.Config) bool {
	return config.AuthProvider != nil && config.AuthProvider.Name == "oidc"
}

// newOIDCSource shares its provider with the program's other clients, because a refresh token may be good for only one use.
func newOIDCSource(config *rest.Config, current func() *rest.Config) (*oidcSource, error) {
	provider, err := rest.GetAuthProvider(config.Host, config.AuthProvider, config.AuthConfigPersister)
	return &oidcSource{provider: provider, first: config, current: current}, err
}

func (*oidcSource) name() string { return "oidc" }

// run implements credentialSource. If ctx ends during a refresh, a goroutine is left until the issuer replies.
func (s *oidcSource) run(ctx context.Context) (credentials, error) {
	var token string
	result := make(chan error, 1)
	go func() {
		var err error
		token, err = s.token(ctx)
		result <- err
	}()
	select {
	case err := <-result:
		return credentials{token: token, expires: time.Now().Add(oidcTokenUse)}, err
	case <-ctx.Done():
		return credentials{}, ctx.Err()
	}
}

// token returns a valid token. If the issuer refuses, the user may have logged in again, or another process may
// have used the refresh token. The kubeconfig then has newer tokens, which a provider never reads.
func (s *oidcSource) token(ctx context.Context) (string, error) {
	token, err := askProvider(ctx, s.provider)
	if err == nil {
		return token, nil
	}
	config := s.current()
	if config == s.first || !usesOIDC(config) {
		return "", oidcError(err, s.first)
	}
	// client-go keeps one provider for each address, and has no other use for the address.
	settings := config.AuthProvider.Config
	address := config.Host + " " + settings["id-token"] + " " + settings["refresh-token"]
	renewed, invalid := rest.GetAuthProvider(address, config.AuthProvider, config.AuthConfigPersister)
	if invalid == nil && renewed != s.provider {
		s.provider = renewed
		token, err = askProvider(ctx, renewed)
	}
	return token, oidcError(err, config)
}

// askProvider returns the token that a provider adds to a request. The request goes nowhere.
func askProvider(ctx context.Context, provider rest.AuthProvider) (string, error) {
	var recorder tokenRecorder
	r := &http.Request{Header: make(http.Header)}
	reply, err := provider.WrapTransport(&recorder).RoundTrip(r.WithContext(ctx))
	if err != nil {
		return "", err
	}
	return recorder.token, reply.Body.Close()
}

// A tokenRecorder is a transport that only notes the token of a request.
type tokenRecorder struct{ token string }

func (t *tokenRecorder) RoundTrip(r *http.Request) (*http.Response, error) {
	t.token = strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
}

// oidcError returns an error that matches errLogin, unless the issuer has an outage. err may be nil.
func oidcError(err error, config *rest.Config) error {
	if err == nil {
		return nil
	}
	settings := config.AuthProvider.Config
	secrets := []string{settings["refresh-token"], settings["client-secret"]} // The error may quote the issuer's reply.
	if isIssuerUnreachable(err) {
		const address = "check idp-issuer-url of the auth provider"
		hints := errclass.TLSHints{CA: "idp-certificate-authority of the auth provider", On: address, Off: address}
		return errclass.HTTP(fmt.Errorf("the token of oidc cannot be refreshed: %w", lockurl.Hide(err, secrets...)), hints)
	}
	outage := reportsOutage(err.Error())
	err = lockurl.Hide(err, secrets...)
	if outage {
		return errclass.New(core.NotReady, errors.New("the token of oidc cannot be refreshed: "+printable(err.Error())), "check the issuer")
	}
	return fmt.Errorf("the login plugin oidc has failed: %s; %w", printable(err.Error()), errLogin)
}

// isIssuerUnreachable reports whether a request to the issuer got no complete reply. Of an error at the token
// endpoint, client-go keeps only the text.
func isIssuerUnreachable(err error) bool {
	_, ofNetwork := errors.AsType[net.Error](err)
	return ofNetwork || errors.Is(err, io.ErrUnexpectedEOF) ||
		regexp.MustCompile(`^failed to refresh token: (Post "|oauth2: cannot fetch token: \D)`).MatchString(err.Error())
}

// reportsOutage reports whether the text of an error has a reply of an issuer that cannot serve now. If the reply has an
// error code, the text lacks the status. The codes of refusals are few and mostly standard, and those of outages are not.
func reportsOutage(text string) bool {
	if code := regexp.MustCompile(`^failed to refresh token: oauth2: "([^"]*)`).FindStringSubmatch(text); code != nil {
		const refusal = `(?i)invalid|unauthorized|unsupported|denied|required|expired|revoked|inactive|forbidden|incorrect|not.?allowed|not.?found|bad.re`
		return !regexp.MustCompile(refusal).MatchString(code[1])
	}
	return regexp.MustCompile(`(cannot fetch token:|metadata endpoint) (408|429|5\d\d)\b`).MatchString(text)
}
