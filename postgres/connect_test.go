package postgres_test

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/distlock/distlock-go/postgres"
)

// The proxy of a hosted service is not mistaken for a pooler, but the service's pooler is
// detected.
func TestHostedServiceProxyIsNotAPooler(t *testing.T) {
	t.Parallel()
	url := urlIn(t, "DISTLOCK_TEST_PGBOUNCER_SESSION") // It changes the process id, as the proxy does.
	for host, want := range map[string]error{
		"ep-cool-name-123456.eu-central-1.aws.neon.tech":        nil,
		"ep-cool-name-123456-pooler.eu-central-1.aws.neon.tech": postgres.ErrPooler,
		"db.example.org": postgres.ErrPooler,
	} {
		config, err := pgx.ParseConfig(url)
		if err != nil {
			t.Fatal(err)
		}
		config.Host = host
		config.LookupFunc = func(context.Context, string) ([]string, error) { return []string{"127.0.0.1"}, nil }
		p, err := postgres.New(config, nil)
		if err != nil {
			t.Fatal(err)
		}
		h, err := p.NewLock(t.Name()).TryAcquire(t.Context())
		if !errors.Is(err, want) {
			t.Errorf("%s: %v; want %v", host, err, want)
		}
		if err == nil {
			if err := h.Release(t.Context()); err != nil {
				t.Error(err)
			}
		}
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	}
}
