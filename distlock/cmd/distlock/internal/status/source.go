// Package status reads the state of all jobs and locks without changing the backend, shares one read
// among many viewers, and writes the result as metrics.
package status

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// A Snapshot is the result of one read of the backend. Nobody changes it afterwards.
type Snapshot struct {
	Kind     string    // of the backend, such as "redis"
	Location string    // of the backend, without credentials
	Missing  string    // that the directory or the namespace does not exist, or ""
	Time     time.Time // when the read began
	Took     time.Duration

	Err  error // If it is not nil, there are no jobs and no locks.
	Jobs []distlock.JobStatus

	LocksErr error // A login may lack the right to list locks, and a large backend may be too slow for it.
	Locks    []distlock.Status
}

// Totals returns the numbers of holders and waiters of all locks.
func (s *Snapshot) Totals() (holders, waiters int) {
	for _, l := range s.Locks {
		holders, waiters = holders+len(l.Holders), waiters+len(l.Waiters)
	}
	return holders, waiters
}

// IsInvalid reports whether an error is about the URL or a name, so that no later read can succeed.
func IsInvalid(err error) bool {
	return errors.Is(err, distlock.ErrInvalid) && !errors.Is(err, distlock.ErrUnavailable)
}

// A Source reads one backend. It opens the backend at the first read, and tries again at each read
// until that succeeds. Only History may be called during another call.
type Source struct {
	target  string
	timeout time.Duration
	open    func(context.Context, string) (distlock.Provider, error)

	provider atomic.Pointer[distlock.Provider]
	missing  string // of the last read, which has warned of it
}

// listTimeouts is the limit for listing the locks, as a multiple of the timeout. The list is one call,
// which may scan the whole backend and shows no progress.
const listTimeouts = 6

// NewSource returns the source for the value of --backend. A read fails if the backend is silent for timeout.
func NewSource(flag string, timeout time.Duration) (*Source, error) {
	target, err := backend.ReadOnlyURL(flag)
	if err != nil {
		return nil, err
	}
	return &Source{target: target, timeout: timeout, open: backend.OpenReadOnly}, nil
}

// Close closes the backend.
func (s *Source) Close() error {
	if p := s.provider.Load(); p != nil {
		return (*p).Close()
	}
	return nil
}

// Open opens the backend, unless it is open. It checks a file of SQLite each time, because that may have been replaced.
func (s *Source) Open(ctx context.Context) error {
	if err := backend.CheckSQLite(s.target); err != nil || s.provider.Load() != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	p, err := s.open(ctx, s.target)
	if err == nil {
		s.provider.Store(&p)
	}
	return err
}

// isBilled reports whether the backend is open, and bills its requests.
func (s *Source) isBilled() bool {
	p := s.provider.Load()
	if p == nil {
		return false
	}
	store, _, _ := record.StoreOf(*p)
	_, metered := store.(record.Metered)
	return metered
}

// Read reads the named jobs, or all if there are no names, and the locks. It warns on standard error
// when the directory or the namespace is first found missing.
func (s *Source) Read(ctx context.Context, names ...string) *Snapshot {
	return s.read(ctx, names, func(error) {})
}

// read is Read with a function that is called when the read gives up on a silent backend. The read itself
// may return much later, because nothing interrupts a system call on a file system that hangs.
func (s *Source) read(ctx context.Context, names []string, gaveUp func(error)) *Snapshot {
	snap := s.blank()
	defer func() { snap.Took = time.Since(snap.Time) }()

	// The time for all jobs grows with their number, so the limit is for the time between two replies.
	reading, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := fmt.Errorf("%w: no reply for %v", distlock.ErrUnavailable, s.timeout)
	watchdog := time.AfterFunc(s.timeout, func() {
		cancel()
		gaveUp(silence)
	})
	defer watchdog.Stop()
	if snap.Err = s.Open(ctx); snap.Err != nil {
		return snap
	}
	p := *s.provider.Load()
	where := backend.Locate(s.target, p)
	snap.Location = where.String()
	snap.Jobs, snap.Err = ReadJobs(reading, reader{p, func() { watchdog.Reset(s.timeout) }}, names)
	watchdog.Stop()
	if errors.Is(snap.Err, context.Canceled) && !errors.Is(snap.Err, distlock.ErrUnavailable) {
		snap.Err = silence
	}
	if snap.Err != nil {
		return snap
	}

	listing, cancel := context.WithTimeoutCause(ctx, listTimeouts*s.timeout, fmt.Errorf("the list took more than %v", listTimeouts*s.timeout))
	defer cancel()
	snap.Locks, snap.LocksErr = distlock.List(listing, p, "")
	where.NameJobLocks(snap.Locks, snap.Jobs)
	snap.Missing = where.Missing(listing, len(snap.Locks) == 0 && NoneHasRun(snap.Jobs))
	if snap.Missing != "" && snap.Missing != s.missing {
		output.Warnf("backend %s: %s", snap.Location, snap.Missing)
	}
	s.missing = snap.Missing
	return snap
}

// blank returns a snapshot that only names the backend.
func (s *Source) blank() *Snapshot {
	return &Snapshot{Kind: backend.Kind(s.target), Location: backend.Name(s.target), Time: time.Now()}
}

// History returns the last attempts of a job that a read has found.
func (s *Source) History(ctx context.Context, name string) ([]distlock.JobRun, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	return distlock.NewJob(reader{*s.provider.Load(), func() {}}, name, nil, nil).History(ctx)
}

// ReadJobs returns the status of the named jobs, or of all if there are no names.
func ReadJobs(ctx context.Context, p distlock.LockProvider, names []string) (all []distlock.JobStatus, err error) {
	if len(names) == 0 {
		return distlock.ListJobs(ctx, p)
	}
	for _, name := range names {
		status, err := distlock.NewJob(p, name, nil, nil).Status(ctx)
		if err != nil {
			return nil, err
		}
		all = append(all, status)
	}
	return all, nil
}

// NoneHasRun reports whether the backend knows none of the jobs.
func NoneHasRun(jobs []distlock.JobStatus) bool {
	return !slices.ContainsFunc(jobs, func(s distlock.JobStatus) bool { return s.State != distlock.JobNeverRun })
}

// A reader is the provider from which jobs are read. It calls progress at each reply.
type reader struct {
	provider distlock.Provider
	progress func()
}

func (r reader) NewLock(name string) distlock.Lock {
	return readerLock{r.provider.NewLock(name), r.progress}
}

func (r reader) Inspect(ctx context.Context, name string) ([]distlock.Status, error) {
	defer r.progress()
	return distlock.Inspect(ctx, r.provider, name)
}

func (r reader) List(ctx context.Context, prefix string) ([]distlock.Status, error) {
	return distlock.List(ctx, r.provider, prefix)
}

// A readerLock is a lock of a reader.
type readerLock struct {
	distlock.Lock
	progress func()
}

func (l readerLock) Unwrap() distlock.Lock { return l.Lock }

func (l readerLock) ReadWord(ctx context.Context) (distlock.Value, error) {
	defer l.progress()
	return distlock.ReadValue(ctx, l.Lock)
}
