package etcd

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/credfile"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/tlsprobe"
	"github.com/distlock/distlock-go/etcd/internal/conn"
)

// Scheme returns the scheme of the URLs that [Open] accepts, for distlock.Options and lockurl.Open.
func Scheme() lockurl.Scheme {
	return lockurl.Scheme{
		Names:      []string{"etcd", "etcds"},
		PublicUser: true,
		Parse: func(u *lockurl.URL, common lockurl.Options) (lockurl.Opener, error) {
			t, err := parseURL(u, Options{Owner: common.Owner, Observer: common.Observer})
			return func(ctx context.Context) (core.Provider, error) { return t.open(ctx) }, err
		},
	}
}

// Open connects to the cluster that a URL names, and returns a provider with a client of its own,
// which Close closes. It does one read, so that it can report a wrong address, password or
// permission. Errors match [core.ErrInvalid] or [core.ErrUnavailable], and never contain the password.
//
//	etcd://[user:password@]host[:port][,host[:port]]...[/?parameters]
//	etcds://...    the same over TLS
//
// The default port is 2379. The parameters are:
//
//	namespace, raw_names, timeout    as in [Options], which they override
//	ca             a file of certificates to trust, instead of the system's
//	cert, key      the files of a client certificate
//	server_name    the name in the members' certificates
//
// The common parameters ([option.All]) override the fields of [Options] too.
// The files are read again for each new connection. Any other parameter is an error.
func Open(ctx context.Context, rawURL string, opts *Options) (*Provider, error) {
	u, err := Scheme().ParseURL(rawURL)
	if err != nil {
		return nil, driver.OpError("open", "", err)
	}
	t, err := parseURL(u, *cmp.Or(opts, new(Options)))
	if err != nil {
		return nil, driver.OpError("open", "", u.Scrub(err))
	}
	p, err := t.open(ctx)
	return p, driver.OpError("open", "", err)
}

// A target is what a URL describes.
type target struct {
	url    *lockurl.URL
	opts   Options
	client clientv3.Config
	files  *credfile.Source[*tls.Config] // nil without TLS

	fixedTimeout bool // the user has set it
}

func parseURL(u *lockurl.URL, o Options) (t target, err error) {
	var files credfile.TLS
	var serverName string
	err = u.Apply(slices.Concat(
		o.common().Params(lockurl.Text("namespace", &o.Namespace), lockurl.Bool("raw_names", &o.RawNames)),
		[]lockurl.Param{lockurl.Duration("timeout", &o.Timeout), lockurl.Text("server_name", &serverName)},
		files.Params())...)
	needsTLS := files != credfile.TLS{} || serverName != ""
	t.url = u
	password, _ := u.User.Password()
	switch {
	case err != nil:
		return t, err
	case u.Relative() || len(u.Hosts) == 0:
		return t, lockurl.Invalid("the server is missing; write etcd://host:2379")
	case strings.HasPrefix(u.Path, "//"):
		return t, lockurl.Invalid("write the servers without http:// or https://, as in etcd://a:2379,b:2379; etcds:// is for TLS")
	case u.Path != "" && u.Path != "/":
		return t, lockurl.Invalid("an etcd URL has no path; set the prefix of the keys by ?namespace=")
	case (u.User.Username() == "") != (password == ""):
		return t, lockurl.Invalid("etcd needs both a user and a password, or neither; write etcd://user:password@host")
	case u.Scheme == "etcd" && needsTLS:
		return t, lockurl.Invalid("ca, cert, key and server_name need TLS; write etcds://, or remove them")
	case u.Scheme == "etcds":
		if t.files, err = files.Load(&tls.Config{ServerName: serverName}); err != nil {
			return t, err
		}
		t.client.TLS = t.files.Current()
	}
	for _, host := range u.Hosts {
		name, port := lockurl.SplitHost(host)
		if name == "" || strings.HasPrefix(name, "/") {
			return t, lockurl.Invalid("each server must be host or host:port")
		}
		t.client.Endpoints = append(t.client.Endpoints, net.JoinHostPort(name, cmp.Or(port, "2379")))
	}
	t.fixedTimeout = o.Timeout != 0
	t.opts, err = o.withDefaults()
	return t, err
}

func (t target) open(ctx context.Context) (p *Provider, err error) {
	cfg := t.client
	cfg.Logger = zap.NewNop()
	cfg.MaxUnaryRetries = 1 // Package conn retries.
	// Pings close the connection to a member that hangs. gRPC allows no shorter interval.
	cfg.DialKeepAliveTime = 10 * time.Second
	cfg.DialKeepAliveTimeout = max(t.opts.Timeout, t.opts.Lease/3) // A renewal can use replies that are so late.
	// By default gRPC waits for up to two minutes before it reconnects, which no lease outlasts.
	cfg.DialOptions = []grpc.DialOption{grpc.WithConnectParams(grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: min(time.Second, t.opts.Lease/10)},
		MinConnectTimeout: max(t.opts.Timeout, 5*time.Second),
	})}
	// Without fixed windows, gRPC measures the bandwidth by a ping after nearly every reply.
	const window = 4 << 20
	cfg.DialOptions = append(cfg.DialOptions, grpc.WithInitialWindowSize(window), grpc.WithInitialConnWindowSize(window))
	security := insecure.NewCredentials()
	if cfg.TLS != nil { // gRPC checks the certificate against the authority, and ignores ServerName.
		cfg.DialOptions = append(cfg.DialOptions, grpc.WithAuthority(cfg.TLS.ServerName))
		security = renewedTLS{credentials.NewTLS(cfg.TLS), t.files}
	}
	own := conn.Config{Timeout: t.opts.Timeout, FixedTimeout: t.fixedTimeout, Scrub: t.url.Scrub, OwnsClient: true, Sockets: new(conn.Sockets)}
	cfg.DialOptions = append(cfg.DialOptions, grpc.WithTransportCredentials(own.Sockets.Track(security)))
	if password, _ := t.url.User.Password(); password != "" {
		own.Login = &conn.Login{User: t.url.User.Username(), Password: password}
		cfg.DialOptions = append(cfg.DialOptions, grpc.WithPerRPCCredentials(own.Login))
	}
	if own.Client, err = clientv3.New(cfg); err != nil {
		return nil, lockurl.Invalid("%v", t.url.Scrub(err))
	}
	c := conn.New(own)
	c.AllowLease(t.opts.Lease)
	if err = c.Reach(ctx, t.opts.Namespace+"/"); err == nil {
		p, err = newProvider(c, t.opts)
	} else if !errors.Is(err, core.ErrUnavailable) {
		err = errclass.New(core.Unreachable, fmt.Errorf("no reply from etcd: %w", err), "")
	}
	if why := core.Explain(err); why.Class == core.Unreachable {
		const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + "\x00\x00\x00\x04\x00\x00\x00\x00\x00" // RFC 9113, with empty settings
		if class, fix := (tlsprobe.Probe{Addrs: cfg.Endpoints, TLS: cfg.TLS, Greeting: preface, Hints: c.TLSHints()}).Mistake(ctx); class != "" {
			err = errclass.New(class, why.Err, "%s", fix)
		}
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return p, nil
}
