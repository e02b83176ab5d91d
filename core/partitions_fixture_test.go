package core_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// The ways in which the holds of a dead process end.
const (
	withSessions      = "sessions"       // at once, with its connection
	withLeases        = "leases"         // after a lease, by the server's clock
	withWatchedLeases = "watched leases" // after another process has seen no renewal for a lease
)

// A service is the replicas of one PartitionGroup, "outbox", in virtual time. It fails the test if a partition runs
// twice at once.
type service struct {
	t       *testing.T
	backend string
	lease   time.Duration // 0 with sessions
	server  *memory.Server
	records recordtest.Memory

	mu         sync.Mutex
	replicas   []*replica // that have neither left nor crashed
	running    map[string]*replica
	starts     int                  // calls of the function since takeStarts
	stoppedAt  map[string]time.Time // when the function of each partition last returned
	longestGap time.Duration        // between two calls for one partition

	requestCost time.Duration        // for how long a request occupies the server
	writtenAt   map[string]time.Time // of each record of a limitedStore; nil for another store
	busyUntil   time.Time
}

// A replica is one member, with a provider of its own.
type replica struct {
	*core.PartitionGroup

	s        *service
	provider core.Provider
	cancel   context.CancelFunc
	result   chan error
	requests atomic.Int64                           // other than renewals, on core/memory
	fails    atomic.Pointer[func(name string) bool] // selects the locks whose requests fail
}

type partitionWork = func(ctx context.Context, partition string) error

// simulateServiceOnEachBackend runs test for each way in which holds end.
func simulateServiceOnEachBackend(t *testing.T, test func(*testing.T, *service)) {
	for _, backend := range []string{withSessions, withLeases, withWatchedLeases} {
		t.Run(backend, func(t *testing.T) { simulateService(t, backend, test) })
	}
}

// simulateService runs test on a service that has no replicas yet. backend is withSessions, withLeases or withWatchedLeases.
func simulateService(t *testing.T, backend string, test func(*testing.T, *service)) {
	synctest.Test(t, func(t *testing.T) {
		s := &service{t: t, backend: backend, server: memory.NewServer(), running: make(map[string]*replica)}
		s.stoppedAt = make(map[string]time.Time)
		if backend != withSessions {
			s.lease = 15 * time.Second
		}
		test(t, s)
	})
}

// partitionNames returns "p0", "p1" and so on.
func partitionNames(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint("p", i))
	}
	return names
}

// workUntilStopped is the function of a healthy partition.
func workUntilStopped(ctx context.Context, _ string) error {
	<-ctx.Done()
	return ctx.Err()
}

// startReplicas starts replicas within a second, waits until they are at rest, and returns them.
func (s *service) startReplicas(replicas int, partitions []string, work partitionWork) (started []*replica) {
	for range replicas {
		started = append(started, s.join(partitions, work))
		time.Sleep(rand.N(time.Second / time.Duration(replicas)))
	}
	time.Sleep(15*time.Second + rand.N(5*time.Second))
	return started
}

// join starts one replica, and does not wait. Its PID is its position in s.replicas, counted from 1.
func (s *service) join(partitions []string, work partitionWork) *replica {
	r := &replica{s: s, result: make(chan error, 1)}
	owner := core.Owner{PID: len(s.replicas) + 1}
	var err error
	if s.backend == withWatchedLeases {
		var store record.Store = roundedStore{r}
		if s.writtenAt != nil {
			store = limitedStore{roundedStore{r}}
		}
		r.provider, err = record.New(store, &record.Options{Lease: s.lease, Owner: owner, Observer: core.MultiObserver()})
	} else {
		r.provider, err = memory.New(&memory.Options{Server: s.server, Lease: s.lease, Owner: owner, Observer: core.MultiObserver(), Fault: r.fault})
	}
	if err != nil {
		s.t.Fatal(err)
	}
	r.PartitionGroup = core.NewPartitionGroup(r.provider, "outbox", partitions)
	ctx, cancel := context.WithCancel(s.t.Context())
	r.cancel = cancel
	s.replicas = append(s.replicas, r)
	go func() {
		r.result <- r.Run(ctx, func(ctx context.Context, partition string) error { return r.run(ctx, partition, work) })
		close(r.result)
	}()
	s.t.Cleanup(func() {
		<-r.result
		_ = r.provider.Close()
	})
	return r
}

// setPartitions gives the replicas a new list.
func (s *service) setPartitions(names []string, replicas ...*replica) {
	s.t.Helper()
	for _, r := range replicas {
		expectError(s.t, r.SetPartitions(names), nil)
	}
}

// run calls work, and records where and when the partition runs.
func (r *replica) run(ctx context.Context, partition string, work partitionWork) error {
	s := r.s
	s.mu.Lock()
	if s.running[partition] != nil {
		s.t.Errorf("%s runs twice", partition)
	}
	s.running[partition] = r
	s.starts++
	if at, ran := s.stoppedAt[partition]; ran {
		s.longestGap = max(s.longestGap, time.Since(at))
	}
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.running, partition)
		s.stoppedAt[partition] = time.Now()
	}()
	return work(ctx, partition)
}

// fault counts, delays and possibly fails a request of the replica.
func (r *replica) fault(_ context.Context, m memory.Message) error {
	if m.Reply {
		return nil
	}
	if m.Op != memory.OpRenew {
		r.requests.Add(1)
		time.Sleep(time.Millisecond + r.s.queueRequest())
	}
	if fails := r.fails.Load(); fails != nil && (*fails)(m.Name) {
		return errors.New("connection refused")
	}
	return nil
}

// queueRequest returns how long it takes until the server has served a new request.
func (s *service) queueRequest() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	wait := max(time.Until(s.busyUntil), 0) + s.requestCost
	s.busyUntil = time.Now().Add(wait)
	return wait
}

// failFor makes the replica's requests fail for the selected locks, until reconnect.
func (r *replica) failFor(selected func(name string) bool) { r.fails.Store(&selected) }

// cutOff makes all of the replica's requests fail, until reconnect.
func (r *replica) cutOff() { r.failFor(func(string) bool { return true }) }

func (r *replica) reconnect() { r.fails.Store(nil) }

// leave begins an orderly exit, and removes the replica from s.replicas.
func (r *replica) leave() {
	r.s.replicas = slices.DeleteFunc(r.s.replicas, func(other *replica) bool { return other == r })
	r.cancel()
}

// crash ends the replica as a killed process ends, and removes it from s.replicas.
func (r *replica) crash() {
	if r.s.backend == withSessions { // The server ends the session.
		r.reconnect()
		_ = r.provider.Close()
	}
	r.cutOff()
	r.leave()
}

// shares returns how many partitions each replica runs, and their sum.
func (s *service) shares() (shares []int, sum int) {
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	shares = make([]int, len(s.replicas))
	for _, r := range s.running {
		if i := slices.Index(s.replicas, r); i >= 0 {
			shares[i]++
			sum++
		}
	}
	return shares, sum
}

// expectRunningAfter waits, and then requires that n partitions run.
func (s *service) expectRunningAfter(after time.Duration, n int) (shares []int) {
	s.t.Helper()
	time.Sleep(after)
	shares, sum := s.shares()
	if sum != n {
		s.t.Fatalf("after %v, %d of %d partitions run: %v", after, sum, n, shares)
	}
	return shares
}

// expectEvenSharesAfter is expectRunningAfter, with shares that differ by at most one.
func (s *service) expectEvenSharesAfter(after time.Duration, n int) {
	s.t.Helper()
	if shares := s.expectRunningAfter(after, n); slices.Max(shares)-slices.Min(shares) > 1 {
		s.t.Fatalf("after %v, the shares are %v, want them to differ by at most one", after, shares)
	}
}

// takeStarts returns how many functions have started since its last call.
func (s *service) takeStarts() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.starts
	s.starts = 0
	return n
}

// expectStartsSinceLastCheck waits for late moves, and then checks how many functions have started since the last check.
func (s *service) expectStartsSinceLastCheck(want int) {
	s.t.Helper()
	time.Sleep(30*time.Second + rand.N(5*time.Second))
	if got := s.takeStarts(); got != want {
		s.t.Errorf("%d functions have started, want %d", got, want)
	}
}

// A roundedStore is a replica's view of a store with the clock of Kubernetes.
type roundedStore struct{ r *replica }

func (roundedStore) ClockError() (resolution, skew time.Duration) {
	return time.Second, 30 * time.Second
}

func (s roundedStore) Read(ctx context.Context, key string) (record.Record, error) {
	if err := s.r.fault(ctx, memory.Message{Name: key}); err != nil {
		return record.Record{}, err
	}
	return s.r.s.records.Read(ctx, key)
}

func (s roundedStore) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if err := s.r.fault(ctx, memory.Message{Name: key}); err != nil {
		return record.Record{}, false, err
	}
	return s.r.s.records.Swap(ctx, key, old, next)
}

// A limitedStore is a roundedStore that takes one write a second to each record.
type limitedStore struct{ roundedStore }

func (limitedStore) WriteInterval() time.Duration { return time.Second }

func (l limitedStore) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if err := l.r.fault(ctx, memory.Message{Name: key}); err != nil {
		return record.Record{}, false, err
	}
	s := l.r.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.writtenAt[key]) < time.Second {
		return record.Record{}, false, record.ErrThrottled
	}
	stored, swapped, err := s.records.Swap(ctx, key, old, next)
	if swapped {
		s.writtenAt[key] = time.Now()
	}
	return stored, swapped, err
}
