package session

import (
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

func TestKeyInAPipeIsReadOnce(t *testing.T) {
	cert := filepath.Join(t.TempDir(), "client.pem")
	writeCertificate(t, cert, 1)
	content, err := os.ReadFile(cert)
	if err != nil {
		t.Fatal(err)
	}
	key := filepath.Join(t.TempDir(), "key")
	if err := syscall.Mkfifo(key, 0o600); err != nil {
		t.Fatal(err)
	}
	go func() { _ = os.WriteFile(key, content, 0o600) }()
	config := connections(t, "host=ours sslcert='"+cert+"' sslkey='"+key+"'")()
	if got, err := credfile.ClientCertificate(config.TLSConfig, ed25519Request()); err != nil || got.Leaf == nil {
		t.Errorf("no certificate is presented: %v", err)
	}
}
