package postgres_test

import (
	"crypto/ed25519"
	"crypto/fips140"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"math/big"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/postgres"
)

// certificateFile returns the path of a file with a new certificate and its key.
func certificateFile(t *testing.T) string {
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	key, _ := x509.MarshalPKCS8PrivateKey(private)
	content := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
	content = append(content, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})...)
	path := filepath.Join(t.TempDir(), "client.pem")
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// demandCertificate returns an address that leads to the server, but only by TLS and with a client certificate.
func demandCertificate(t *testing.T, server *pgx.ConnConfig) string {
	path := certificateFile(t)
	pair, err := tls.LoadX509KeyPair(path, path)
	if err != nil {
		t.Fatal(err)
	}
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var relays sync.WaitGroup
	t.Cleanup(func() {
		_ = l.Close()
		relays.Wait()
	})
	relay := func(plain net.Conn) {
		defer plain.Close()
		const sslRequestSize = 8
		_, _ = io.ReadFull(plain, make([]byte, sslRequestSize))
		_, _ = plain.Write([]byte("S"))
		client := tls.Server(plain, &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAnyClientCert})
		if client.HandshakeContext(t.Context()) != nil {
			return
		}
		network, address := pgconn.NetworkAddress(server.Host, server.Port)
		upstream, err := new(net.Dialer).DialContext(t.Context(), network, address)
		if err != nil {
			return
		}
		relays.Go(func() {
			_, _ = io.Copy(upstream, client)
			_ = upstream.Close()
		})
		_, _ = io.Copy(client, upstream)
	}
	relays.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			relays.Go(func() { relay(conn) })
		}
	})
	return l.Addr().String()
}

func TestClientCertificateIsSent(t *testing.T) {
	server, err := postgresConfig(t)
	if err != nil {
		t.Fatal(err)
	}
	path := certificateFile(t)
	// The server is the second host, which pgx keeps among its fallbacks.
	u := url.URL{
		Scheme: "postgres", User: url.UserPassword(server.User, server.Password), Path: server.Database,
		Host:     locktest.Refusing(t) + "," + demandCertificate(t, server),
		RawQuery: url.Values{"sslmode": {"require"}, "sslcert": {path}, "sslkey": {path}}.Encode(),
	}
	for name, newProvider := range map[string]func() (*postgres.Provider, error){
		"Open": func() (*postgres.Provider, error) {
			return postgres.Open(t.Context(), u.String(), withLongTimeouts(nil))
		},
		"New": func() (*postgres.Provider, error) {
			config, err := pgx.ParseConfig(u.String())
			if err != nil {
				return nil, err
			}
			return postgres.New(config, withLongTimeouts(nil))
		},
	} {
		p, err := newProvider()
		if err != nil {
			t.Fatal(name, err)
		}
		if _, err := p.NewLock(t.Name() + name).TryAcquire(t.Context()); err != nil {
			t.Error(name, err)
		}
		_ = p.Close()
	}
}

// pgx would panic at the first connection, and in another goroutine.
func TestConfigurationThatWasNotParsedIsRefused(t *testing.T) {
	if _, err := postgres.New(new(pgx.ConnConfig), nil); !errors.Is(err, core.ErrInvalid) {
		t.Errorf("the error is %v", err)
	}
}

// The keys of Medallion come from SHA-1, which Go refuses to compute in that mode unless told otherwise.
func TestMedallionKeysWorkInStrictFIPSMode(t *testing.T) {
	dsn := serverURL(t)
	if !fips140.Enforced() { // Only a new process can have the mode.
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "GODEBUG=fips140=only")
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	p := openAt(t, dsn, &postgres.Options{Keys: postgres.Medallion})
	if _, err := p.NewLock("a name that is too long to be its own key").Acquire(t.Context()); err != nil {
		t.Fatal(err)
	}
}
