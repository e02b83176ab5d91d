package torture

import (
	"errors"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/verify/mutants"
)

func TestNightlyTorture(t *testing.T) {
	locktest.Nightly(t)
	worker := build(t)
	for _, backend := range []string{"file", "postgres", "redis", "redlock"} {
		t.Run(backend, func(t *testing.T) {
			if backend == "file" {
				t.Parallel() // The other backends need the processors to renew their short leases.
			}
			rep, err := Torture(t.Context(), backend, Config{
				Worker: worker, For: 4 * time.Second, Round: time.Minute, Recovery: time.Second,
				KillEvery: 100 * time.Millisecond, StopEvery: 200 * time.Millisecond, FaultEvery: 200 * time.Millisecond, CutOffEvery: 300 * time.Millisecond,
			})
			t.Log(rep)
			skipIfUnavailable(t, err)
			if err != nil {
				t.Fatal(err)
			}
			if err := rep.Err(); err != nil {
				t.Errorf("%v\nthe histories are in %s", err, rep.Dir)
			}
			if rep.Kills == 0 || rep.Stops == 0 || rep.CutOffs == 0 && backend != "file" {
				t.Error("too few faults were injected")
			}
		})
	}
	// Without tampering with the files, no hold is lost and none overlap.
	t.Run("file, kills alone", func(t *testing.T) {
		t.Parallel()
		rep, err := Torture(t.Context(), "file", Config{Worker: worker, For: 2 * time.Second, KillEvery: 50 * time.Millisecond})
		t.Log(rep)
		if err = errors.Join(err, rep.Err()); err != nil {
			t.Fatal(err)
		}
		// ErrUnavailable is judged only in a recovery phase. Here some timeouts are 5 ms, which a
		// busy machine may need before it opens a file.
		if rep.Losses > 0 || rep.Explained > 0 {
			t.Error("a hold was lost without a cause")
		}
	})
}

// Processes of every backend are killed, half of them while they hold something, and no guarantee
// is violated.
func TestPromisesThroughKills(t *testing.T) {
	killHolders(t, "file", "postgres", "redis", "sqldb-postgres")
}
func TestKillsOnOtherBackends(t *testing.T) { killHolders(t, "etcd", "sqldb") }

func killHolders(t *testing.T, backends ...string) {
	worker := build(t)
	for _, backend := range backends {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			cfg := Config{
				Worker: worker, Processes: 6, Actors: 5, KillEvery: 50 * time.Millisecond,
				For: 3 * time.Minute, Until: Targets{Kills: 30}, // Takes two seconds.
			}
			if backend == "etcd" { // Its lease is long, so the waiters of killed processes must not fill all queues.
				cfg.Worker, cfg.Actors, cfg.Objects, cfg.Rest = buildWithTag(t, backend), 2, objects(12), 300*time.Millisecond
			}
			rep, err := Torture(t.Context(), backend, cfg)
			t.Log(rep)
			skipIfUnavailable(t, err)
			require.NoError(t, err)
			require.NoError(t, rep.Err(), "the histories are in %s", rep.Dir)
		})
	}
}

func TestPartitionsThroughKills(t *testing.T) {
	t.Parallel()
	rep, err := Group(t.Context(), "file", Config{Worker: build(t)}, 1)
	t.Log(rep)
	require.NoError(t, err)
}

// skipIfUnavailable skips a test whose servers are missing, or are in containers, where their
// clocks cannot be set: see [testenv.Unavailable].
func skipIfUnavailable(t *testing.T, err error) {
	t.Helper()
	if testenv.Unavailable(err) {
		t.Skip(err)
	}
}

// buildWithTag builds a worker that has the driver of a build tag.
func buildWithTag(t *testing.T, tag string) string {
	t.Helper()
	worker := filepath.Join(t.TempDir(), "worker")
	out, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-w", "-tags="+tag, "-o", worker, "./cmd/torture").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return worker
}

// build builds a worker, with the defects.
func build(t *testing.T, defects ...mutants.Edit) string {
	t.Helper()
	root, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	worker := filepath.Join(t.TempDir(), "worker")
	if err := mutants.Build(t.Context(), root, worker, "./internal/verify/torture/cmd/torture", defects...); err != nil {
		t.Fatal(err)
	}
	return worker
}
