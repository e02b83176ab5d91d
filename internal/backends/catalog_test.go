//go:build unix

package backends

import (
	"context"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
)

func TestServicesFollowTheCatalog(t *testing.T) {
	t.Setenv(testenv.SkipVar, "mongodb")
	require.Subset(t, Services().Names(), []string{"postgres", "etcd", "kubernetes", "mongodb"})
	require.Equal(t, []string{"etcd"}, Services().NeedsOf("./core", "./etcd", "./kubernetes", "./mongodb"))
}

func TestCatalogIsInTheManual(t *testing.T) {
	page, err := os.ReadFile("../../docs/backends.md")
	require.NoError(t, err)
	for _, b := range catalogBackends() {
		require.Contains(t, string(page), "\n| ["+b.Title+"](", "add a row to the first table of docs/backends.md")
	}
}

func TestProgramServesAfterEachFault(t *testing.T) {
	b := Named("redis")
	b.start = func(ctx context.Context, d *Deployment, _ Config) error {
		return d.Run(ctx, testenv.Program{
			Name: "redis", Command: "redis-server", Debian: "redis-server", Image: "redis:8.2.1-bookworm",
			Args: func(dir string, port int) []string {
				return []string{"--bind", "127.0.0.1", "--port", strconv.Itoa(port), "--dir", dir}
			},
		}, time.Millisecond, true)
	}
	d := b.New(t, Config{})
	require.Len(t, d.Faults, 2)
	for _, f := range d.Faults {
		require.NoError(t, f.Inject(t.Context()), f.Name)
		require.NoError(t, d.Wait(t.Context()))
		p, err := Open(t.Context(), d.URL, nil)
		require.NoError(t, err)
		_, err = core.List(t.Context(), p, "")
		require.NoError(t, err, f.Name)
		require.NoError(t, p.Close())
	}
}
