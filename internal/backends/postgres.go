//go:build unix

package backends

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/distlock/distlock-go/internal/testenv"
)

func postgresBackend() Backend {
	return Backend{
		Name: "postgres", Title: "PostgreSQL", Quick: true, Unlisted: true, Collected: "nothing to remove",
		Hosts: 1, Default: Access{User: "postgres", Place: "postgres"},
		URL:    func(a Access) (string, error) { return PostgresURL(a), nil },
		start:  startPostgres,
		shared: func(value func(string) string) string { return value(testenv.PostgresVar) },
		Mistakes: Mistakes{
			Terms: []string{"PostgreSQL", "sslmode", "sslrootcert", "sslcert", "GRANT"},
			Hints: map[Mistake]string{
				WrongPassword: "password", MissingRight: "grant", WrongPlace: "database", NotReady: "starting",
				TLSOnlyInClient: "sslmode", TLSOnlyInServer: "sslmode", Untrusted: "sslrootcert", NoCertificate: "sslcert",
			},
			OutageLater: map[Mistake]string{TLSOnlyInClient: "refused TLS"}, // pgx says the same of a server that cannot fork.
		},
		Bench: &Bench{Heading: "PostgreSQL advisory locks", Servers: "One server"},
	}
}

// tableBackend is a table in PostgreSQL. The shared one is behind a pooler.
func tableBackend() Backend {
	b := postgresBackend()
	b.Name, b.Title, b.Provider = "table", "SQL table", "sqldb"
	b.Unlisted, b.Exports, b.Lease, b.Collected = false, true, 15*time.Second, "0 records were removed"
	b.URL = func(a Access) (string, error) { return With(PostgresURL(a), "mode=table"), nil }
	b.shared = func(value func(string) string) string {
		return With(value(testenv.PgBouncerTransactionVar), "mode=table")
	}
	b.Mistakes.Hints[MissingRight] = "INSERT"
	b.Mistakes.OutageLater = nil
	b.Mistakes.ServersOf = "postgres" // While its own login fails, PgBouncer keeps a client waiting.
	b.Bench = &Bench{Servers: "One PostgreSQL server", Crowds: true}
	return b
}

// PostgresURL returns a connection string without parameters of distlock.
func PostgresURL(a Access) string {
	url, _ := a.url("postgres", a.Place, "sslmode="+a.ifTLS("verify-full", "disable"), a.trust("sslrootcert"))
	return url
}

func startPostgres(ctx context.Context, d *Deployment, c Config) error {
	config := testenv.PostgresConfig{Durable: c.Durable, Settings: map[string]string{}}
	if c.Connections > 0 {
		config.Settings["max_connections"] = fmt.Sprint(c.Connections)
	}
	if c.Login || c.TLS {
		if err := restrictPostgres(d, c, &config); err != nil {
			return err
		}
	}
	pg, err := testenv.StartPostgres(ctx, config)
	if err != nil {
		return err
	}
	d.closers = append(d.closers, pg.Close)
	d.add(&pg.Server)
	d.Interrupt = func(ctx context.Context) (func() error, error) { return restartPostgres(ctx, pg) }
	if d.User != User {
		return nil
	}
	err = execute(ctx, "pgx", pg.URL(),
		fmt.Sprintf("CREATE USER %s SUPERUSER PASSWORD '%s'", User, d.Password),
		fmt.Sprintf("CREATE USER %s PASSWORD '%s'", Guest, d.Password),
		"REVOKE CREATE ON SCHEMA public FROM PUBLIC",
		`DO $$ DECLARE f regprocedure; BEGIN
			FOR f IN SELECT oid FROM pg_proc WHERE proname LIKE 'pg%advisory%' LOOP EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', f); END LOOP;
		END $$`)
	if err != nil || !c.Lenient {
		return err
	}
	return execute(ctx, "pgx", pg.URL(), "ALTER USER "+Guest+" SUPERUSER", fmt.Sprintf("CREATE DATABASE %q", MissingPlace))
}

// restrictPostgres applies the rules of c to all users but postgres, as whom testenv connects.
func restrictPostgres(d *Deployment, c Config, config *testenv.PostgresConfig) error {
	d.User, d.Password = User, c.password()
	rule := "host all all 127.0.0.1/32 scram-sha-256" //nolint:dupword // A line of pg_hba.conf.
	if c.TLS {
		certs, _, err := d.certify()
		if err != nil {
			return err
		}
		config.TLS = &testenv.PostgresTLS{Certificate: certs.ServerCert, Key: certs.ServerKey}
		config.Settings["ssl_ca_file"] = d.CA
		rule = "hostssl all all 127.0.0.1/32 scram-sha-256" //nolint:dupword // A line of pg_hba.conf.
	}
	if c.Certificates {
		rule += " clientcert=verify-ca"
	}
	config.Env = map[string]string{} // A container would not have the file.
	config.Settings["hba_file"] = filepath.Join(d.Dir, "pg_hba.conf")
	return os.WriteFile(config.Settings["hba_file"], []byte("host all postgres 127.0.0.1/32 trust\n"+rule+"\n"), 0o644)
}

// restartPostgres begins a restart that waits for one client. Until then the server refuses others as it does
// during its recovery.
func restartPostgres(ctx context.Context, pg *testenv.Postgres) (resume func() error, err error) {
	last, err := pgx.Connect(ctx, pg.URL())
	if err != nil {
		return nil, err
	}
	restarted := make(chan error, 1)
	go func() { restarted <- pg.Restart(ctx, testenv.Smart) }()
	return func() error { return errors.Join(last.Close(ctx), <-restarted) },
		await(ctx, func() bool { return execute(ctx, "pgx", pg.URL(), "SELECT 1") != nil })
}
