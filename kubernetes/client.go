package kubernetes

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/transport"

	"github.com/distlock/distlock-go/core/driver"
)

// A client sends requests to the API server. It takes the credentials from client-go, but not its REST
// client, which has a rate limiter and repeats requests.
type client struct {
	server    *url.URL
	namespace string
	transport http.RoundTripper
	conns     *connector
	login     *login // nil without a login plugin
	denials   *denialLog
	hints     hints // Open replaces them before the first request.

	// config returns the configuration whose credentials a new connection uses. Open replaces it before the first request.
	config func() *rest.Config
}

func newClient(config *rest.Config, namespace string, lease time.Duration) (*client, error) {
	config = rest.CopyConfig(config)
	config.UserAgent = cmp.Or(config.UserAgent, "distlock")
	server, _, err := rest.DefaultServerUrlFor(config)
	if err != nil {
		return nil, errors.New("its Host is neither a URL nor host:port") // The error would quote a password in the URL.
	}
	c := &client{server: server, namespace: namespace, denials: newDenialLog(), hints: restConfigHints()}
	settings, err := c.transportSettings(config, lease)
	if err != nil {
		return nil, err
	}
	c.config = func() *rest.Config { return config }
	identities, err := newIdentities(settings, func() *rest.Config { return c.config() })
	if err != nil {
		return nil, err
	}
	c.conns = newConnector(settings, identities, lease)
	c.transport, err = transport.HTTPWrappersForConfig(settings, c.conns)
	return c, err
}

// transportSettings returns client-go's settings for config, with c.login in the place of client-go's way to
// run a login plugin. As there, other credentials take precedence over the plugin.
func (c *client) transportSettings(config *rest.Config, lease time.Duration) (*transport.Config, error) {
	settings, err := config.TransportConfig() // It validates the plugin's configuration, and runs nothing.
	switch {
	case err != nil, settings.HasTokenAuth(), settings.HasBasicAuth():
		return settings, err
	case usesOIDC(config):
		return c.oidcSettings(config)
	case config.ExecProvider == nil, settings.HasCertAuth():
		return settings, nil
	}
	p, err := newPlugin(config, lease)
	if err != nil {
		return nil, err
	}
	config.ExecProvider = nil
	if settings, err = config.TransportConfig(); err != nil {
		return nil, err
	}
	c.login = newLogin(p, func() { c.conns.leave(nil) })
	settings.Wrap(c.login.wrap)
	settings.TLS.GetCertHolder = &transport.GetCertHolder{GetCert: c.login.certificate}
	return settings, nil
}

// oidcSettings is transportSettings for the auth provider oidc.
func (c *client) oidcSettings(config *rest.Config) (*transport.Config, error) {
	source, err := newOIDCSource(config, func() *rest.Config { return c.config() })
	if err != nil {
		return nil, err
	}
	c.login = newLogin(source, func() {}) // The source returns no certificate.
	plain := rest.CopyConfig(config)
	plain.AuthProvider = nil
	plain.Wrap(c.login.wrap)
	return plain.TransportConfig()
}

func (c *client) close() {
	if c.login != nil {
		c.login.close()
	}
	c.conns.close()
}

// A request is one call of the API.
type request struct {
	verb  string // as RBAC names it
	path  string
	query url.Values
	body  any
}

func (r request) method() string {
	switch r.verb {
	case "create":
		return http.MethodPost
	case "patch":
		return http.MethodPatch
	case "update":
		return http.MethodPut
	case "delete":
		return http.MethodDelete
	}
	return http.MethodGet
}

// call sends a request and decodes its reply. It returns the server's time, also with errNoLease.
func (c *client) call(ctx context.Context, req request, into any) (now time.Time, err error) {
	reply, err := c.send(ctx, req)
	if reply != nil {
		now, _ = http.ParseTime(reply.Header.Get("Date")) // Package record reports a missing time.
	}
	if err != nil {
		return now, err
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	if err == nil && json.Unmarshal(body, into) != nil {
		err = errNotKubernetes
	}
	return now, err
}

// send sends a request. Unless it returns an error, the caller must close the reply's body.
//
// It repeats only a request that the server has rejected unexecuted: because of overload, after the pause
// that the server asks for, and once for expired credentials, which a login plugin then refreshes.
func (c *client) send(ctx context.Context, req request) (*http.Response, error) {
	for first := true; ; first = false {
		reply, err := c.roundTrip(ctx, req)
		if err != nil {
			return nil, c.transportError(req, err)
		}
		if reply.StatusCode < http.StatusMultipleChoices {
			c.denials.noteAllowed(req)
			return reply, nil
		}
		body, _ := io.ReadAll(io.LimitReader(reply.Body, 1<<16)) // The status code alone is enough.
		reply.Body.Close()
		switch reply.StatusCode {
		case http.StatusTooManyRequests:
			seconds, _ := strconv.Atoi(reply.Header.Get("Retry-After"))
			if driver.Sleep(ctx, time.Duration(min(max(seconds, 1), 60))*time.Second) == nil {
				continue
			}
		case http.StatusUnauthorized:
			if first {
				continue
			}
		}
		return reply, c.statusError(req, reply.StatusCode, body)
	}
}

func (c *client) roundTrip(ctx context.Context, req request) (*http.Response, error) {
	var body []byte
	if req.body != nil {
		var err error
		if body, err = json.Marshal(req.body); err != nil {
			return nil, err
		}
	}
	u := c.server.JoinPath(req.path)
	u.RawQuery = req.query.Encode()
	r, err := http.NewRequestWithContext(ctx, req.method(), u.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Accept", "application/json")
	r.Header.Set("Content-Type", "application/json")
	if req.verb == "patch" {
		r.Header.Set("Content-Type", "application/merge-patch+json")
	}
	return c.transport.RoundTrip(r)
}
