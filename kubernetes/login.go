package kubernetes

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"reflect"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

// A login gives requests the credentials of a login plugin. client-go would run the plugin without a context and
// under a mutex, so one that hangs would block all requests for good, and would outlive the process.
//
// One plugin runs at a time. Requests share its result, and stop waiting when their context ends; the plugin
// keeps running for the next request, until it reaches its limit or the login is closed.
type login struct {
	plugin      credentialSource
	certChanged func() // Only a new connection presents another certificate.

	ctx     context.Context // ends when the login is closed
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu      sync.Mutex
	current *loginRun        // the run in progress, or the last one; nil if the server has rejected its result
	cert    *tls.Certificate // of the last run that succeeded; may be nil
}

// A credentialSource is a login plugin: a program, or client-go's auth provider oidc.
type credentialSource interface {
	name() string // for errors

	// run returns credentials, or an error once ctx has ended. It is not called concurrently.
	run(ctx context.Context) (credentials, error)
}

// A loginRun is one run of the plugin. Its result is valid once done is closed.
type loginRun struct {
	done chan struct{}
	credentials
	err error
}

func newLogin(p credentialSource, certChanged func()) *login {
	ctx, cancel := context.WithCancel(context.Background())
	return &login{plugin: p, certChanged: certChanged, ctx: ctx, cancel: cancel}
}

// close kills the plugin, and waits until it has ended.
func (l *login) close() {
	l.mu.Lock()
	l.cancel()
	l.mu.Unlock()
	l.running.Wait()
}

// certificate returns the client certificate for a handshake, which only a request with credentials begins.
func (l *login) certificate() (*tls.Certificate, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.cert, nil
}

// await returns a run that has succeeded.
func (l *login) await(ctx context.Context) (*loginRun, error) {
	run, err := l.join()
	if err != nil {
		return nil, err
	}
	select {
	case <-run.done:
		return run, run.err
	case <-ctx.Done():
		return nil, errclass.New(core.NotReady, errclass.WithKind(fmt.Errorf("the login plugin %s has not finished", l.plugin.name()), record.ErrLoggingIn, ctx.Err()),
			"log in first, for example by kubectl")
	}
}

// join returns the current run. It starts one unless a run is in progress or has valid credentials.
func (l *login) join() (*loginRun, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current != nil && !l.current.useless() {
		return l.current, nil
	}
	if err := l.ctx.Err(); err != nil {
		return nil, err
	}
	run := &loginRun{done: make(chan struct{})}
	l.current = run
	l.running.Go(func() {
		defer close(run.done)
		if run.credentials, run.err = l.plugin.run(l.ctx); run.err != nil {
			return
		}
		l.mu.Lock()
		changed := !reflect.DeepEqual(l.cert, run.cert)
		l.cert = run.cert
		l.mu.Unlock()
		if changed {
			l.certChanged()
		}
	})
	return run, nil
}

// useless reports whether the run has failed, or its credentials have expired.
func (r *loginRun) useless() bool {
	select {
	case <-r.done:
		return r.err != nil || !r.expires.IsZero() && time.Now().After(r.expires)
	default:
		return false
	}
}

// reject makes the next request run the plugin again, unless another request has done that already.
func (l *login) reject(run *loginRun) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current == run {
		l.current = nil
	}
}

// wrap returns a transport that sends requests with the credentials.
func (l *login) wrap(next http.RoundTripper) http.RoundTripper { return loginTransport{l, next} }

type loginTransport struct {
	login *login
	next  http.RoundTripper
}

func (t loginTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	run, err := t.login.await(r.Context())
	if err != nil {
		return nil, err
	}
	if run.token != "" {
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", "Bearer "+run.token)
	}
	reply, err := t.next.RoundTrip(r)
	if err == nil && reply.StatusCode == http.StatusUnauthorized {
		t.login.reject(run)
	}
	return reply, err
}
