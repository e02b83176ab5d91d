package session

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/distlock/distlock-go/core/credfile"
)

func TestPipeIsReadOnce(t *testing.T) {
	t.Setenv("PGPASSWORD", "")
	path := filepath.Join(t.TempDir(), "pgpass")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, dsn := range []string{"host=ours passfile = '" + path + "'", "postgres://ours?passfile=" + url.PathEscape(path) + "&user=app"} {
		go func() { _ = os.WriteFile(path, []byte("*:*:*:*:one"), 0o600) }()
		if got := connections(t, dsn)().Password; got != "one" {
			t.Errorf("%s: the password is %q", dsn, got)
		}
	}
}

// pgx 5.13 and later would read the pipe again at the handshake, and block.
func TestKeyInAPipeIsReadOnce(t *testing.T) {
	dir := t.TempDir()
	cert := filepath.Join(dir, "client;1.pem")
	key := filepath.Join(dir, "key")
	services := filepath.Join(dir, "services")
	writeCertificate(t, cert, 1)
	plain, err := os.ReadFile(cert)
	if err != nil {
		t.Fatal(err)
	}
	err = errors.Join(
		syscall.Mkfifo(key, 0o600),
		os.WriteFile(services, []byte("[bare]\nhost=ours\n[full]\nhost=ours\nsslpassword=secret\nsslkey="+key+"\n"), 0o600),
	)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		dsn string
		env map[string]string
		key []byte
	}{
		"pairs":                  {dsn: "host=ours sslcert='" + cert + "' sslkey='" + key + "' password=", key: plain},
		"URL":                    {dsn: "postgres://ours?sslcert=" + cert + "&sslkey=" + key, key: plain},
		"encrypted":              {dsn: "host=ours sslpassword=secret", env: map[string]string{"PGSSLCERT": cert, "PGSSLKEY": key}, key: encryptKey(t, plain, "secret")},
		"only the environment":   {env: map[string]string{"PGHOST": "ours", "PGSSLCERT": cert, "PGSSLKEY": key, "PGSSLPASSWORD": "unused"}, key: plain},
		"a service without keys": {dsn: "service=bare", env: map[string]string{"PGSSLCERT": cert, "PGSSLKEY": key}, key: plain},
		"a service with a key":   {dsn: "service=full", env: map[string]string{"PGSSLCERT": cert, "PGSSLKEY": "overridden"}, key: encryptKey(t, plain, "secret")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("PGSERVICEFILE", services)
			for variable, value := range c.env {
				t.Setenv(variable, value)
			}
			go func() { _ = os.WriteFile(key, c.key, 0o600) }()
			config := connections(t, c.dsn)()
			if got, err := credfile.ClientCertificate(config.TLSConfig, ed25519Request()); err != nil || got.Leaf == nil {
				t.Errorf("no certificate is presented: %v", err)
			}
		})
	}
	if _, err := ParseDSN("host=ours sslmode=disable sslcert='" + cert + "' sslkey='" + key + "'"); err != nil { // Nobody writes to the pipe.
		t.Errorf("without TLS: %v", err)
	}
}

// encryptKey returns the private key among PEM blocks, encrypted as by OpenSSL's traditional format.
func encryptKey(t *testing.T, blocks []byte, password string) []byte {
	t.Helper()
	block, rest := pem.Decode(blocks)
	for block.Type != "PRIVATE KEY" {
		block, rest = pem.Decode(rest)
	}
	encrypted, err := x509.EncryptPEMBlock(rand.Reader, block.Type, block.Bytes, []byte(password), x509.PEMCipherAES256) //nolint:staticcheck // pgx accepts only this format.
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(encrypted)
}
