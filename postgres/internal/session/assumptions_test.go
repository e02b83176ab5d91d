package session

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/distlock/distlock-go/postgres/internal/scripted"
)

// These tests fail if pgx changes a behavior that it does not promise. docs/drivers.md says what depends on each.

func TestAssumesPgxCancelsWhileAnotherGoroutineReads(t *testing.T) {
	server, conn := scripted.New(t)
	received := make(chan error)
	go func() {
		_, err := conn.Frontend().Receive()
		received <- err
	}()
	_ = conn.CancelRequest(t.Context()) // The scripted server counts the dial, and refuses it.
	if dials := server.Cancels.Load(); dials != 1 {
		t.Errorf("a cancel request has dialled %d times", dials)
	}
	server.Backend.Send(&pgproto3.NoticeResponse{Message: "still open"})
	if err := errors.Join(server.Backend.Flush(), <-received); err != nil {
		t.Error(err)
	}
}

func TestAssumesPgxKeepsUnknownParametersForTheServer(t *testing.T) {
	config, err := parseConfig("host=ours hostaddr=127.0.0.1 ssl_min_protocol_version=TLSv1.3 load_balance_hosts=random")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"hostaddr", "ssl_min_protocol_version", "load_balance_hosts"} {
		if config.ConnConfig.RuntimeParams[name] == "" {
			t.Errorf("pgx handles %s by itself, so clientParams may have to leave it alone", name)
		}
	}
}

func TestAssumesPgxLetsEmptyPathsOverrideTheEnvironment(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing")
	t.Setenv("PGSSLCERT", missing)
	t.Setenv("PGSSLKEY", missing)
	for _, dsn := range []string{"host=ours sslmode=require sslkey=" + missing, "postgres://ours?sslmode=require&sslkey=" + missing, "postgres://ours"} {
		if _, err := parseConfig(withEmptyParams(dsn, "sslcert", "sslkey")); err != nil {
			t.Errorf("%s: pgx has looked for the files: %v", dsn, err)
		}
	}
}

// mayReplace tells the modes apart by these fields, and applyCredentials renews the roots in them.
func TestAssumesPgxVerifiesServersByTheseFields(t *testing.T) {
	roots := filepath.Join(t.TempDir(), "root.crt")
	writeCertificate(t, roots, 1)
	type fields struct{ skipsVerify, hasCallback bool }
	for mode, want := range map[string]fields{"prefer": {true, false}, "verify-ca": {true, true}, "verify-full": {false, false}} {
		config, err := pgconn.ParseConfig("host=ours sslrootcert='" + filepath.ToSlash(roots) + "' sslmode=" + mode)
		if err != nil {
			t.Fatal(err)
		}
		c := config.TLSConfig
		if got := (fields{c.InsecureSkipVerify, c.VerifyPeerCertificate != nil}); got != want || c.VerifyConnection != nil || c.RootCAs == nil {
			t.Errorf("sslmode=%s has %+v, want %+v and roots", mode, got, want)
		}
	}
}

// The error is passed on without its configuration, which has the password.
func TestAssumesPgxPutsTheConfigurationIntoAConnectError(t *testing.T) {
	config, err := pgconn.ParseConfig("host=127.0.0.1 user=app sslmode=disable")
	if err != nil {
		t.Fatal(err)
	}
	refused := errors.New("refused")
	config.DialFunc = func(context.Context, string, string) (net.Conn, error) { return nil, refused }
	_, err = pgconn.ConnectConfig(t.Context(), config)
	connectError, ok := errors.AsType[*pgconn.ConnectError](err)
	if !ok || connectError.Config == nil || connectError.Config.User != "app" || !errors.Is(connectError.Unwrap(), refused) {
		t.Errorf("the error is %#v", err)
	}
}

// settingsOf applies the same order.
func TestAssumesPgxPrefersTheStringToTheServiceAndTheServiceToTheEnvironment(t *testing.T) {
	services := filepath.Join(t.TempDir(), "services")
	if err := os.WriteFile(services, []byte("[app]\nuser=service\ndbname=service\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, variable := range []string{"PGHOST", "PGUSER", "PGDATABASE"} {
		t.Setenv(variable, "environment")
	}
	t.Setenv("PGSERVICEFILE", services)
	config, err := pgconn.ParseConfig("service=app user=string")
	if err != nil {
		t.Fatal(err)
	}
	if got := [...]string{config.User, config.Database, config.Host}; got != [...]string{"string", "service", "environment"} {
		t.Errorf("the user, the database and the host come from %v", got)
	}
}
