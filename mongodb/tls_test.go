package mongodb

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/fips140"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/record"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// serveTLS starts a server with a self-signed certificate, and returns its address and the file of that certificate.
func serveTLS(t *testing.T, extensions ...pkix.Extension) (address, file string) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, ExtraExtensions: extensions}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(t, err)
	file = filepath.Join(t.TempDir(), "ca")
	must(t, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
	server := httptest.NewUnstartedServer(nil)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
	server.StartTLS()
	t.Cleanup(server.Close)
	return server.Listener.Addr().String(), file
}

// dialerOf returns the dialer of a provider for a URL. It fails the test if the handshake is left to the driver.
func dialerOf(t *testing.T, address, query string) *tlsDialer {
	p, err := Open(t.Context(), "mongodb://"+address+"/?polling=true&"+query, nil)
	must(t, err)
	t.Cleanup(func() { p.Close() })
	s, _, _ := record.StoreOf(p)
	d, ok := s.(*store).clientOptions.Dialer.(*tlsDialer)
	if !ok {
		t.Fatalf("with %s, the driver does the handshake", query)
	}
	return d
}

func TestTLSInFIPSMode(t *testing.T) {
	if !inFIPSMode(t) {
		return
	}
	address, file := serveTLS(t)
	conn, err := dialerOf(t, address, "tlsCAFile="+url.QueryEscape(file)).DialContext(t.Context(), "tcp", address)
	must(t, err)
	conn.Close()
	if dialerOf(t, address, "tls=true").revocation == nil {
		t.Error("without files, revocation is not checked")
	}
}

// inFIPSMode reports whether this process runs with GODEBUG=fips140=only. If not, it runs the test in one that does.
func inFIPSMode(t *testing.T) bool {
	if fips140.Enforced() {
		return true
	}
	if os.Getenv("GODEBUG") == "fips140=only" {
		t.Fatal("the setting has no effect")
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), "GODEBUG=fips140=only")
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, output)
	}
	return false
}
