package session

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"maps"
	"math/big"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/distlock/distlock-go/core/credfile"
)

// connections returns a function that yields the configuration of the next connection. Nothing connects.
func connections(t *testing.T, dsn string) func() *pgx.ConnConfig {
	pool, err := ParseDSN(dsn)
	if err != nil {
		t.Fatal(err)
	}
	return func() *pgx.ConnConfig {
		c := pool.ConnConfig.Copy()
		if err := pool.BeforeConnect(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		return c
	}
}

func writeFile(t *testing.T, path string, content []byte) {
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
}

// writeCertificate writes a certificate with that serial number, and its key.
func writeCertificate(t *testing.T, path string, serial int64) {
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{SerialNumber: big.NewInt(serial)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	key, _ := x509.MarshalPKCS8PrivateKey(private)
	writeFile(t, path, append(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})...))
}

func TestPasswordFileIsReadAgain(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pgpass")
	t.Setenv("PGPASSFILE", path)
	t.Setenv("PGPASSWORD", "")
	t.Setenv("PGHOST", "ours")
	next := connections(t, "user=app")
	for _, step := range []struct{ host, file, want string }{
		{"ours", "*:*:*:app:one", "one"},
		{"ours", "*:*:*:app:two", "two"},
		{"ours", "", "two"},
		{"ours", "*:*:*", "two"},
		{"other", "other:*:*:app:three", "two"},
	} {
		t.Setenv("PGHOST", step.host)
		writeFile(t, path, []byte(step.file))
		if c := next(); c.Password != step.want || c.Host != "ours" {
			t.Errorf("%+v: %s gets the password %q", step, c.Host, c.Password)
		}
	}
}

func TestReadingAgainNeverWeakensTLS(t *testing.T) {
	path := filepath.Join(t.TempDir(), "root.crt")
	writeCertificate(t, path, 1)
	t.Setenv("PGSSLROOTCERT", path)
	t.Setenv("PGSSLMODE", "verify-full")
	next := connections(t, "host=ours")
	for _, env := range [][2]string{{"disable", path}, {"prefer", path}, {"require", path}, {"verify-full", ""}} {
		t.Setenv("PGSSLMODE", env[0])
		t.Setenv("PGSSLROOTCERT", env[1])
		if c := next(); c.TLSConfig == nil || c.TLSConfig.InsecureSkipVerify || c.TLSConfig.RootCAs == nil || len(c.Fallbacks) > 0 {
			t.Errorf("%q has taken effect", env)
		}
	}
}

// The driver cancels a wait with the TLS settings of its session.
func TestOldSessionPresentsTheRenewedCertificate(t *testing.T) {
	path := filepath.Join(t.TempDir(), "client.pem")
	writeCertificate(t, path, 1)
	t.Setenv("PGSSLCERT", path)
	t.Setenv("PGSSLKEY", path)
	old := connections(t, "host=ours sslmode=require")()
	writeCertificate(t, path, 2)
	got, err := old.TLSConfig.GetClientCertificate(ed25519Request())
	if err != nil || got.Leaf.SerialNumber.Int64() != 2 {
		t.Errorf("the old certificate is presented: %v", err)
	}
}

// A program may set the variables anew for each database that it opens.
func TestPasswordOfAnotherDatabaseIsNotUsed(t *testing.T) {
	ours := filepath.Join(t.TempDir(), "ours")
	other := filepath.Join(t.TempDir(), "other")
	writeFile(t, ours, []byte("*:*:*:*:ours"))
	writeFile(t, other, []byte("*:*:*:*:other"))
	for _, name := range []string{"PGPASSWORD", "PGPASSFILE"} {
		t.Setenv("PGPASSWORD", "")
		t.Setenv("PGPASSFILE", ours)
		next := connections(t, "host=ours")
		t.Setenv(name, other)
		if got := next().Password; got != "ours" {
			t.Errorf("after a change of %s the password is %q", name, got)
		}
	}
}

// A renewal may leave the files missing or empty for a moment.
func TestLastUsableCertificateServes(t *testing.T) {
	path := filepath.Join(t.TempDir(), "client +1.pem")
	inURL := url.PathEscape(path)
	inPairs := "'" + filepath.ToSlash(path) + "'"
	for _, dsn := range []string{"host=ours sslcert=" + inPairs + " sslkey=" + inPairs, "postgres://ours?sslcert=" + inURL + "&sslkey=" + inURL} {
		writeCertificate(t, path, 1)
		next := connections(t, dsn)
		writeFile(t, path, nil)
		got, err := credfile.ClientCertificate(next().TLSConfig, ed25519Request())
		if err != nil || got.Leaf == nil {
			t.Errorf("%s: no certificate is presented: %v", dsn, err)
		}
	}
}

func ed25519Request() *tls.CertificateRequestInfo {
	return &tls.CertificateRequestInfo{Version: tls.VersionTLS13, SignatureSchemes: []tls.SignatureScheme{tls.Ed25519}}
}

// FuzzParams checks that emptying the paths of a client certificate changes no other parameter.
func FuzzParams(f *testing.F) {
	f.Add("host=ours sslcert='a b' sslkey=c password=sslkey=d")
	f.Add("postgres://ours/db?sslcert=a+b&options=-c%20x&sslkey=c")
	f.Add("postgres://ours/db?sslcert=a&options=ends%20with &sslkey")
	f.Add("postgres://ours/db?ssl%63ert=a&sslkey=c")
	f.Fuzz(func(t *testing.T, dsn string) {
		want := paramsOf(dsn)
		if !want.Has("sslcert") || !want.Has("sslkey") {
			return
		}
		want.Set("sslcert", "")
		want.Set("sslkey", "")
		if got := paramsOf(withEmptyParams(dsn, "sslcert", "sslkey")); !maps.EqualFunc(got, want, slices.Equal) {
			t.Errorf("%q has %v, want %v", dsn, got, want)
		}
	})
}
