package mongodb

import (
	"context"
	"crypto/fips140"
	"crypto/tls"
	"net"
	"net/url"
	"strings"

	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/x/mongo/driver/ocsp"

	"github.com/distlock/distlock-go/core/credfile"
	"github.com/distlock/distlock-go/core/lockurl"
)

// A tlsDialer makes TLS connections with the certificates that the files of a URL have at that time. It takes
// the handshake over from the driver, whose authorities are fixed for the life of a client.
type tlsDialer struct {
	files      *credfile.Source[*tls.Config]
	revocation *ocsp.VerifyOptions // of the check that follows the driver's own handshake; nil if the URL turns it off
}

// rereadTLSFiles gives opts, which were made from u, a tlsDialer if u names files. With
// GODEBUG=fips140=only every TLS connection needs one, because the driver's own handshake panics there.
func rereadTLSFiles(opts *options.ClientOptions, u *lockurl.URL) {
	first := opts.TLSConfig
	if first == nil {
		return
	}
	namesFiles := first.RootCAs != nil || len(first.Certificates) > 0
	if !namesFiles && !fips140.Enforced() {
		return
	}
	onlyTLS := lockurl.URL{Scheme: "mongodb", Hosts: u.Hosts, Path: "/", Query: url.Values{"tls": {"true"}}} // It needs no DNS lookup.
	for name, values := range u.Query {
		if lower := strings.ToLower(name); strings.HasPrefix(lower, "tls") || strings.HasPrefix(lower, "ssl") {
			onlyTLS.Query[name] = values
		}
	}
	d := &tlsDialer{files: credfile.New(first, func(*tls.Config) (*tls.Config, error) {
		next := options.Client().ApplyURI(onlyTLS.Encode())
		return next.TLSConfig, next.Validate()
	})}
	isSet := func(option *bool) bool { return option != nil && *option }
	if !first.InsecureSkipVerify && !isSet(opts.DisableCertificateRevocationCheck) {
		d.revocation = &ocsp.VerifyOptions{Cache: ocsp.NewCache(), DisableEndpointChecking: isSet(opts.DisableOCSPEndpointCheck), HTTPClient: opts.HTTPClient}
	}
	opts.SetDialer(d).SetTLSConfig(nil)
}

// DialContext implements options.ContextDialer.
func (d *tlsDialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := (&tls.Dialer{Config: d.files.Current()}).DialContext(ctx, network, address)
	if err != nil || d.revocation == nil {
		return conn, err
	}
	// An OCSP request names the certificate by SHA-1. The handshake has verified the chain with approved algorithms.
	fips140.WithoutEnforcement(func() { err = ocsp.Verify(ctx, conn.(*tls.Conn).ConnectionState(), d.revocation) })
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// currentTLS returns the TLS settings of a client's next connection, or nil.
func currentTLS(opts *options.ClientOptions) *tls.Config {
	if d, ok := opts.Dialer.(*tlsDialer); ok {
		return d.files.Current()
	}
	return opts.TLSConfig
}
