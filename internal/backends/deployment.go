//go:build unix

package backends

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// Config says how to start the servers of a backend. The zero value is as few as possible, which accept every client.
type Config struct {
	Members     int  // of a cluster; 0 is the least
	Durable     bool // Each commit is synced to disk, where that is the server's default.
	Connections int  // how many clients a server must accept, if its default is low

	Login        bool // The servers want a password: see [User].
	TLS          bool // The servers accept only TLS.
	Certificates bool // With TLS, the servers want a client certificate, which no [Access] has.
	Interruptive bool // The deployment has [Deployment.Interrupt].
	Faulty       bool // The deployment has [Deployment.Faults].

	Rotated bool // With Login, the servers take [OtherPassword].
	Lenient bool // With Login, [Guest] may use locks, and [MissingPlace] exists.
}

// password returns the password of the servers' users.
func (c Config) password() string {
	if c.Rotated {
		return OtherPassword
	}
	return Password
}

// An Endpoint says how a client reaches a deployment.
type Endpoint struct {
	URL string
	Access
}

// A Deployment is the running servers of a backend.
type Deployment struct {
	Endpoint

	// Servers has the servers of Addrs, and then those behind them, such as the etcd of Kubernetes.
	Servers []*testenv.Server

	// Interrupt begins an election or a restart, during which the servers reply but grant no lock. That lasts
	// until resume is called.
	Interrupt func(context.Context) (resume func() error, err error)

	// Faults each replace the server that grants locks, and return when all servers serve again.
	Faults []Fault

	// Wait returns when all servers serve. It is set together with Faults.
	Wait func(context.Context) error

	url      func(Access) (string, error)
	closers  []func() error
	variable string // the value of DISTLOCK_TEST_NAME for these servers; "" is the URL
}

// A Fault is a failure of a server.
type Fault struct {
	Name   string
	Inject func(context.Context) error
}

// Start starts the servers. The caller must Close the deployment.
func (b Backend) Start(ctx context.Context, c Config) (_ *Deployment, err error) {
	testenv.IsolateFromClouds()
	d := &Deployment{Access: b.Default, url: b.URL}
	if d.Dir, err = os.MkdirTemp("", "distlock-"+b.Name); err != nil {
		return nil, err
	}
	d.closers = append(d.closers, func() error { return os.RemoveAll(d.Dir) })
	if err = os.Chmod(d.Dir, 0o755); err == nil { // Servers run as another user.
		err = b.start(ctx, d, c)
	}
	if err == nil {
		d.URL, err = b.URL(d.Access)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start %s: %w", b.Name, err), d.Close())
	}
	return d, nil
}

// Close stops the servers and removes their data.
func (d *Deployment) Close() error {
	var errs []error
	for _, f := range slices.Backward(d.closers) {
		errs = append(errs, f())
	}
	return errors.Join(errs...)
}

// Via returns an endpoint with the addresses of proxies, one for each of Addrs.
func (d *Deployment) Via(proxies []string) (e Endpoint, err error) {
	e.Access = d.Access
	e.Addrs, e.Proxied = proxies, true
	e.URL, err = d.url(e.Access)
	return e, err
}

// Distant returns an endpoint behind proxies that add the given time to each round trip.
func (d *Deployment) Distant(roundTrip time.Duration) (Endpoint, error) {
	var proxies []string
	for _, addr := range d.Addrs {
		proxy, err := faultproxy.Start(addr)
		if err != nil {
			return Endpoint{}, err
		}
		d.closers = append(d.closers, func() error { proxy.Close(); return nil })
		proxy.SetRoundTrip(roundTrip)
		proxies = append(proxies, proxy.Addr())
	}
	return d.Via(proxies)
}

// Version returns the version of the servers, or "" if the backend reports none.
func (d *Deployment) Version(ctx context.Context) string {
	p, err := Open(ctx, d.URL, nil)
	if err != nil {
		return ""
	}
	defer p.Close()
	if checker, ok := p.(core.Checker); ok {
		if report, _ := checker.Check(ctx); report != nil { // The measurement will report any error.
			return regexp.MustCompile(`\d+(\.\d+)+`).FindString(report.Facts["version"])
		}
	}
	return ""
}

// add registers a server that clients connect to.
func (d *Deployment) add(s *testenv.Server) {
	d.Servers, d.Addrs = append(d.Servers, s), append(d.Addrs, s.Addr())
}

// trust makes clients use TLS, and trust an authority.
func (d *Deployment) trust(authority string) error {
	d.TLS, d.CA = true, filepath.Join(d.Dir, "ca.pem")
	return os.WriteFile(d.CA, []byte(authority), 0o644)
}

// certify makes a certificate for the servers, which clients trust. The file has the certificate and its key.
func (d *Deployment) certify() (certs *testenv.Certificates, file string, err error) {
	if certs, err = testenv.NewCertificates(); err != nil {
		return nil, "", err
	}
	file = filepath.Join(d.Dir, "server.pem")
	return certs, file, errors.Join(d.trust(certs.CA), os.WriteFile(file, []byte(certs.ServerCert+certs.ServerKey), 0o644))
}

// await calls done until it returns true, or ctx ends.
func await(ctx context.Context, done func() bool) error {
	for !done() && ctx.Err() == nil {
		time.Sleep(20 * time.Millisecond)
	}
	return ctx.Err()
}
