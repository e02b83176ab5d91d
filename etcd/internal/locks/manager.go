// Package locks implements the locks of package etcd as claimers for core/driver.
//
// Each object is a queue: the keys below one prefix, in the order of their create revisions. An
// attempt adds one key, which is attached to a lease that the process shares among its attempts.
// The holders are the front of the queue; see [queue.holders]. Keys are added only at the back,
// so a key that holds keeps holding until it is deleted, and a grant needs no write.
package locks

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/etcd/internal/conn"
)

// Config has the validated options of a provider.
type Config struct {
	driver.Config // the options for the engine; New adds what follows from etcd

	Keys Keys
}

// A Manager has the state of one provider: its engine, leases and watches.
type Manager struct {
	Engine *driver.Engine

	cfg     Config
	conn    *conn.Conn
	batcher *conn.Batcher
	ids     idPool

	compactionRound atomic.Int64 // in which this provider last checked the history; see claim.checkCompaction

	ctx        context.Context // ends when the engine has been closed
	cancel     context.CancelCauseFunc
	background sync.WaitGroup // the goroutines of leases and watches
	close      sync.Once

	mu      sync.Mutex // also guards the mutable fields of leases and claims
	leases  map[time.Duration]*lease
	watcher *watcher // nil until the first wait
}

// New returns a manager, which the caller must close. It sends no request.
func New(c *conn.Conn, cfg Config) (*Manager, error) {
	m := &Manager{cfg: cfg, conn: c, leases: make(map[time.Duration]*lease)}
	engine := cfg.Config
	engine.Backend = "etcd"
	engine.Renewer = m
	engine.ServerQueue = true
	engine.Latency = &c.Latency
	var err error
	m.Engine, err = driver.New(engine)
	if err != nil {
		return nil, err
	}
	c.AllowLease(cfg.Lease)
	m.batcher = conn.NewBatcher(c)
	m.ctx, m.cancel = context.WithCancelCause(context.Background())
	return m, nil
}

// Close ends all holds and waits, and revokes the leases.
func (m *Manager) Close() {
	m.close.Do(func() {
		_ = m.Engine.Close() // It does not fail.
		m.cancel(core.ErrClosed)
		m.batcher.Close()
		m.background.Wait()
	})
}

// within returns a context that ends with a history, or when the manager is closed.
func (m *Manager) within(h *conn.History) (context.Context, context.CancelCauseFunc) {
	ctx, end := context.WithCancelCause(h.Context())
	stop := context.AfterFunc(m.ctx, func() { end(core.ErrClosed) })
	return ctx, func(cause error) {
		stop()
		end(cause)
	}
}

// RenewEach implements driver.StreamingRenewer. The claims of one duration nearly always share one lease, and so one result.
//
// A hold that began with less than half of its lease may expire before a slow server replies to this call. So its
// first call also accepts a renewal that is already under way, which [lease.maintain] has begun at two fifths of
// the lease. The hold then counts from the time that it would have got if its acquire had waited for that renewal.
func (m *Manager) RenewEach(ctx context.Context, claims []driver.Claim, report func(...driver.RenewResult)) {
	var waiters sync.WaitGroup
	defer waiters.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for i, c := range claims {
		c := c.(*claim)
		if missed := c.takeMissedRenewal(); missed != nil {
			waiters.Go(func() {
				if from, renewed := c.awaitRenewal(ctx, missed); renewed {
					report(driver.RenewResult{Index: i, From: from})
				}
			})
		}
	}
	report(driver.RenewResults(m.Renew(ctx, claims))...)
}

// Renew implements driver.Renewer. Each lease is renewed once, however many claims it has.
func (m *Manager) Renew(ctx context.Context, claims []driver.Claim) []error {
	began := time.Now()
	failures := make(map[*lease]error)
	for _, c := range claims {
		l := c.(*claim).lease
		if _, done := failures[l]; !done {
			err := l.renew(ctx, true)
			failures[l] = cmp.Or(err, l.move(ctx, (*claim).isHeld))
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	errs := make([]error, len(claims))
	for i, c := range claims {
		c := c.(*claim)
		if errs[i] = context.Cause(c.ctx); errs[i] == nil && (c.missing || c.grant.renewed.Before(began)) {
			errs[i] = cmp.Or(failures[c.lease], conn.Transient(errors.New("etcd has not confirmed that the key is on the renewed lease")))
		}
	}
	return errs
}
