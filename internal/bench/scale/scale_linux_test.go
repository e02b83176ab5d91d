package scale

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
)

func TestMain(m *testing.M) {
	RunIfWorker()
	os.Exit(locktest.Tidy(m).Run())
}

// Files need no server, and no lease that a busy machine could let expire.
func TestMeasure(t *testing.T) {
	t.Parallel()
	files, err := backends.Select(Backends(), func(b Backend) string { return b.Name }, "file")
	require.NoError(t, err)
	size := Size{Processes: 2, Names: 5, FewHolds: 2, ManyHolds: 4, Busy: 10 * time.Millisecond}
	r, err := Measure(t.Context(), files[0], size)
	require.NoError(t, err)
	assert.Equal(t, []int{4, 0, 2}, []int{r.Holds.Count, r.Holds.Lost, r.Waiters.Count})
	assert.GreaterOrEqual(t, r.Spread.Pairs, 2)
	assert.GreaterOrEqual(t, r.Batched.Pairs, inFlight)
}

func TestPage(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	path := filepath.Join(root, "docs/scale.md")
	page, err := os.ReadFile("../../../docs/scale.md")
	require.NoError(t, err)
	require.NoError(t, os.Mkdir(filepath.Dir(path), 0o700))
	require.NoError(t, os.WriteFile(path, page, 0o600))

	// A pair costs the busier of two servers 100 µs, and a process has two connections to it.
	load := &Load{
		Processes: 100, Pairs: 10_000, Elapsed: 2 * time.Second,
		CPU: []time.Duration{time.Second / 2, time.Second}, Connections: []int{100, 200},
	}
	postgres := Result{
		Spread:  load,
		Crowds:  []Crowd{{30, 80, 0, 2 * time.Second}, {100, 30, 3, 2 * time.Second}},
		Holders: &Holders{Processes: 100, Connections: 1, ServerCPU: 100 * time.Microsecond, ServerMemory: 2e6},
		Holds:   &Cost{Count: 10, Heap: 1000, ServerCPU: time.Microsecond},
		Waiters: &Cost{Count: 1, Heap: 4000, ServerCPU: 20 * time.Microsecond},
	}
	for backend, r := range map[string]Result{"postgres": postgres, "redis": {Batched: load}, "etcd": {Holds: &Cost{Count: 5, Lost: 2}}} {
		require.NoError(t, Update(root, backend, r))
	}
	page, err = os.ReadFile(path)
	require.NoError(t, err)
	for _, row := range []string{
		"| PostgreSQL | 100 | 1 | 2 | 2 MB | 100 µs |",
		"| PostgreSQL | 10 | 1 kB | 1 µs | 1 | 4 kB | 20 µs |",
		"| PostgreSQL | 5,000/s | 100 µs | – | – |",
		"| PostgreSQL | 30, 100 | 40, 15 | 0, 3 |",
		"| Redis | – | – | 5,000/s | 100 µs |",
		"| etcd | 5, **2 lost** | – | – | – | – | – |",
	} {
		assert.Contains(t, string(page), row)
	}
}
