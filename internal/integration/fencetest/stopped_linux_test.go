package fencetest

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/sqldb"
)

// holderVar makes the test program a holder. Its value is a holder in JSON.
const holderVar = "DISTLOCK_FENCE_HOLDER"

func TestMain(m *testing.M) {
	text, ok := os.LookupEnv(holderVar)
	if !ok {
		os.Exit(m.Run())
	}
	var h holder
	err := json.Unmarshal([]byte(text), &h)
	if err == nil {
		err = h.run(context.Background())
	}
	switch {
	case err == nil:
		fmt.Println("written")
	case errors.Is(err, core.ErrLost):
		fmt.Println("lost")
	default:
		fmt.Println("failed:", err)
	}
}

// A moment says where a holder is stopped.
type moment string

const (
	withoutFence moment = "without Fence" // the control
	beforeFence  moment = "before Fence"
	insideFence  moment = "inside Fence" // after its look at the handle, so that the database must decide
	afterFence   moment = "after Fence"
)

// A holder is a process that takes a lock, begins a transaction, is stopped, and then writes.
type holder struct {
	Client  client
	Locks   string // the URL of the backend
	Name    string // of the lock
	Stopped moment
	Setup   string // a first statement of the transaction, or ""
}

func (p holder) run(ctx context.Context) error {
	d, err := p.Client.open()
	if err != nil {
		return err
	}
	locks, err := distlock.Open(ctx, p.Locks)
	if err != nil {
		return err
	}
	defer locks.Close()
	h, err := locks.NewLock(p.Name).Acquire(ctx)
	if err != nil {
		return err
	}
	defer h.Release(ctx)
	tx, err := d.begin(ctx)
	if err == nil && p.Setup != "" {
		err = tx.exec(p.Setup)
	}
	if err != nil {
		return err
	}
	switch p.Stopped {
	case withoutFence:
		awaitStop()
	case beforeFence:
		awaitStop()
		err = tx.fence(ctx, h, "entries")
	case insideFence:
		err = tx.fence(ctx, stopsInErr{unaware{h}}, "entries")
	case afterFence:
		err = tx.fence(ctx, unaware{h}, "entries") // On a slow machine the lease may be over already.
		awaitStop()
	}
	return errors.Join(err, tx.finish("stopped"))
}

// awaitStop returns when the test has stopped and continued this process.
func awaitStop() {
	fmt.Println("ready")
	_, _ = io.Copy(io.Discard, os.Stdin)
}

type stopsInErr struct{ unaware }

func (stopsInErr) Err() error {
	awaitStop()
	return nil
}

// stop starts the process and stops it by SIGSTOP. resume continues it, and returns its outcome.
func (p holder) stop(t *testing.T) (resume func() string) {
	t.Helper()
	text, err := json.Marshal(p)
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), holderVar+"="+string(text))
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	lines := bufio.NewScanner(out)
	lines.Scan()
	require.Equal(t, "ready", lines.Text())
	require.NoError(t, cmd.Process.Signal(unix.SIGSTOP))
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = unix.Waitid(unix.P_PID, cmd.Process.Pid, nil, unix.WSTOPPED|unix.WEXITED|unix.WNOWAIT, nil)
	}
	require.NoError(t, err)
	return func() string {
		require.NoError(t, in.Close())
		require.NoError(t, cmd.Process.Signal(unix.SIGCONT))
		lines.Scan()
		return lines.Text()
	}
}

// A backend has the locks.
type backend struct {
	url     string
	expires bool // A stopped holder loses its lease. Otherwise the test breaks its lock.
}

func (b backend) takeOver(t *testing.T, name string) core.Handle {
	t.Helper()
	p := openLocks(t, b.url)
	if !b.expires {
		_, err := distlock.Break(t.Context(), p, core.KindLock, name)
		require.NoError(t, err)
	}
	return acquire(t, p.NewLock(name))
}

// stopAt stops a holder at each of the moments, and lets the next holder write.
func (b backend) stopAt(t *testing.T, d *database, moments ...moment) {
	t.Helper()
	for _, at := range moments {
		t.Run(string(at), func(t *testing.T) {
			d.clear(t)
			old := holder{Client: d.client, Locks: b.url, Name: uniqueName(), Stopped: at}
			if b.expires {
				old.Locks = withParam(t, b.url, "lease", "500ms")
			}
			resume := old.stop(t)
			h := b.takeOver(t, old.Name)
			var next errgroup.Group
			next.Go(func() error { return d.write(t.Context(), h, "next") })
			switch at {
			case withoutFence:
				require.NoError(t, next.Wait())
				require.Equal(t, "written", resume())
				require.Equal(t, []string{"next", "stopped"}, d.authors(t))
			case beforeFence, insideFence:
				require.NoError(t, next.Wait())
				require.Equal(t, "lost", resume())
				require.Equal(t, []string{"next"}, d.authors(t))
			case afterFence:
				d.awaitWaiter(t)
				require.Equal(t, "written", resume())
				require.NoError(t, next.Wait())
				require.Equal(t, []string{"stopped", "next"}, d.authors(t))
			}
		})
	}
}

func TestFenceRefusesAStoppedHolder(t *testing.T) {
	b := backend{url: server(t, testenv.PostgresVar)}
	eachDatabase(t, func(t *testing.T, d *database) { b.stopAt(t, d, withoutFence, insideFence) })
}

func TestNightlyFenceWithAStoppedHolderAtEachLevel(t *testing.T) {
	locktest.Nightly(t)
	for name, b := range map[string]backend{
		"redis":    {url: server(t, testenv.RedisVar), expires: true},
		"advisory": {url: server(t, testenv.PostgresVar)},
	} {
		t.Run(name, func(t *testing.T) {
			eachLevel(t, func(t *testing.T, d *database) { b.stopAt(t, d, withoutFence, beforeFence, insideFence, afterFence) })
		})
	}
}

// The settings that docs/fencing.md recommends let the next holder pass while the process stays stopped.
func TestNightlyFenceAfterAnIdleTimeout(t *testing.T) {
	locktest.Nightly(t)
	b := backend{url: server(t, testenv.PostgresVar)}
	for _, kind := range []string{"pgx", "pgx-stdlib", "mariadb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			d := newClient(t, kind).openFor(t)
			d.createTables(t)
			old := holder{Client: d.client, Locks: b.url, Name: uniqueName(), Stopped: afterFence, Setup: "SET LOCAL idle_in_transaction_session_timeout = '2s'"}
			if d.Dialect == sqldb.MySQL {
				old.Setup = "SET SESSION wait_timeout = 2"
			}
			resume := old.stop(t)
			require.NoError(t, d.write(t.Context(), b.takeOver(t, old.Name), "next"))
			require.Contains(t, resume(), "failed:")
			require.Equal(t, []string{"next"}, d.authors(t))
		})
	}
}
