package torture

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/internal/backends"
)

// A backend is a lock backend with its running servers and their faults.
type backend struct {
	name          string
	client        func(*picker, route) Client // picks the settings of a process that has this route
	roundSettings picker                      // the settings of the round
	networks      []*network                  // one for each server
	lease         time.Duration               // 0: a hold lasts as long as its process, or its session
	bound         time.Duration               // how long the notification of a lost session may take

	ownLeases   []time.Duration // lease durations that a hold may use instead; at most 1.5 leases
	exports     bool            // Holds can be exported.
	losesValues bool            // A fault may remove the value of a lock.

	// replyDelay is that of every reply in the recovery phase; see Config.Slow.
	replyDelay time.Duration

	// recoveryLease is the lease of every hold in the recovery phase; 0: as in the fault phase.
	recoveryLease time.Duration

	// recoveryRest is the longest pause of an actor after each operation, once the faults have ended.
	recoveryRest time.Duration

	// faultsEraseWaiters is set if a fault may erase the record by which others know that a waiter
	// is paused. Then there is no fault while a waiter is paused.
	faultsEraseWaiters bool

	// frozen reports whether a paused process blocks the whole store, as happens on SQLite in the
	// middle of a statement. nil: that cannot happen.
	frozen func() bool

	// maxSilence is for how long a process may get no reply until its handles must report their
	// loss. After that the servers may grant its locks to others: by themselves, or after
	// killSessions if that is set.
	maxSilence   time.Duration
	killSessions func(pid int) error

	// holdsLocks is set if the server ends the sessions of a silent process by itself. It reports whether
	// the process may still hold something there.
	holdsLocks func(pid int) bool

	// partitionsAll is set if a process needs only one of the servers, so that a partition must cut
	// it off from all of them.
	partitionsAll bool

	// usesDisk is set if the lock files, or the servers' logs, are on the disk of the temporary
	// directory.
	usesDisk bool

	// maxIdle is for how long no acquire may succeed without a server fault. With leases, that is
	// until the lease of a dead holder and the claim time of a dead waiter have expired.
	maxIdle time.Duration

	faults      faults
	waitHealthy func(context.Context) error             // waits until all servers serve
	leftovers   func(context.Context) ([]string, error) // what has been left behind
	closers     []func() error
	schemes     []lockurl.Scheme // see Config.Schemes

	// allowEarlyExpiry must be called just before and just after a server forgets leases or expires
	// them early. after is for how much longer a process may still trust an old grant: see
	// worker.allowance.
	allowEarlyExpiry func(after time.Duration)

	// checkFailover replaces a master by move, and checks that a process which runs all the while
	// acquires again, on each shard. shard returns the shard that has the objects of a name.
	checkFailover func(move func() error) error
	shard         func(name string) int

	// breakHolds ends the holds of one object by core.Break.
	breakHolds func() error

	fenced *fencedDatabase // see Config.Fence; or nil
}

// starters maps the name of each backend to the function that starts its servers. Those with faults that need
// the torture's insight have a file here; the table backends are MariaDB, PostgreSQL and SQLite. Some need a
// worker that was built with a tag: see cmd/torture.
func starters() map[string]func(*backend, context.Context) error {
	all := map[string]func(*backend, context.Context) error{
		"etcd":           (*backend).etcd,
		"file":           (*backend).files,
		"kubernetes":     (*backend).kubernetes,
		"postgres":       (*backend).postgres,
		"redis":          (*backend).redis,
		"redis-sentinel": (*backend).sentinel,
		"redis-cluster":  (*backend).cluster,
		"redlock":        (*backend).redlock,
		"sqldb":          (*backend).mariadb,
		"sqldb-postgres": (*backend).postgresTable,
		"sqldb-sqlite":   (*backend).sqlite,
	}
	for _, d := range backends.All() {
		if d.Torture != nil && d.Torture.Lease > 0 {
			all[d.Name] = func(b *backend, ctx context.Context) error { return b.described(ctx, d) }
		}
	}
	return all
}

// Backends returns the names of the backends.
func Backends() []string { return slices.Sorted(maps.Keys(starters())) }

// newBackend returns a backend without servers.
func newBackend(name string, settings *settingsPool) *backend {
	return &backend{
		name:          name,
		roundSettings: picker{pool: settings},
		usesDisk:      true,
		shard:         func(string) int { return 0 },
		waitHealthy:   func(context.Context) error { return nil },
		leftovers:     func(context.Context) ([]string, error) { return nil, nil },
	}
}

// startBackend starts the servers of a backend.
func startBackend(ctx context.Context, name string, settings *settingsPool) (*backend, error) {
	p := newBackend(name, settings)
	start, ok := starters()[name]
	if !ok {
		return nil, fmt.Errorf("there is no backend %q; there are %v", name, Backends())
	}
	if err := start(p, ctx); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// keepsData picks whether the round leaves out the faults that remove values. Only then is it
// checked that no value goes back, and that no job runs again.
func (b *backend) keepsData() bool {
	b.losesValues = b.roundSettings.pick("data", "kept", "removed") == "removed"
	return !b.losesValues
}

// enableExports declares that holds can be exported, and can have a shorter or a longer lease.
func (b *backend) enableExports() {
	b.exports, b.ownLeases = true, []time.Duration{b.lease * 3 / 4, b.lease * 3 / 2}
	b.maxIdle += b.lease / 2
}

// serverFile makes a file that is readable by a server, which runs as another user.
func (b *backend) serverFile(text string) (path string, err error) {
	f, err := os.CreateTemp("", "torture")
	if err != nil {
		return "", err
	}
	b.closers = append(b.closers, func() error { return os.Remove(f.Name()) })
	_, err = f.WriteString(text)
	return f.Name(), errors.Join(err, f.Chmod(0o644), f.Close())
}

// network adds a network in front of a server.
func (b *backend) network(server string) *network {
	n := &network{server: server, links: make(map[*link]bool)}
	b.networks = append(b.networks, n)
	return n
}

// maxLag is how much the machine may lag before clients give up on healthy servers.
func (b *backend) maxLag() time.Duration {
	if b.lease > 0 {
		return b.lease / 4
	}
	return 500 * time.Millisecond
}

// Close stops the servers.
func (b *backend) Close() error {
	var errs []error
	for _, f := range slices.Backward(b.closers) {
		errs = append(errs, f())
	}
	return errors.Join(errs...)
}

// awaitNoLeftovers calls ask until it returns nothing, or until the time is up.
func awaitNoLeftovers(ctx context.Context, within time.Duration, ask func() ([]string, error)) (left []string, err error) {
	for deadline := time.Now().Add(within); ; {
		left, err = ask()
		if err == nil && len(left) == 0 || time.Now().After(deadline) || !sleep(ctx, 50*time.Millisecond) {
			return left, err
		}
	}
}
