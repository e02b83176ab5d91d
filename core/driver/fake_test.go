package driver

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/lease"
)

const leaseDuration = 10 * time.Second // the lease of the fake backend

// trustedLease is how much of leaseDuration the client relies on: it subtracts 1 % and 2 ms for clock drift.
const trustedLease = leaseDuration - leaseDuration/100 - 2*time.Millisecond

const (
	fakeTokenStep   = 10 // the fake backend grants the tokens 10, 20, 30 and so on
	fakeSpareTokens = 5  // how many of the tokens after its own a grant reserves for local hand-offs
)

// A fakeBackend stands for a server with leases and one lock for each name. Each engine on it stands for one
// process. Its hooks delay, refuse or lose requests.
type fakeBackend struct {
	duration time.Duration // overrides leaseDuration, if not 0
	mu       sync.Mutex
	owners   map[string]*fakeClaim // the latest claim of each name, which may have expired
	last     uint64                // the token of the latest grant
	renewed  []renewal             // calls of Renew
	releases int                   // calls of Release, including the one that onRelease is in

	// Each hook, unless it is nil, runs before the server handles a request. An error fails the request.
	onClaim   func(ctx context.Context) error
	onRenew   func(ctx context.Context, n int) error // n counts the calls of Renew from 1
	onRelease func(ctx context.Context) error
}

// A renewal is one call of Renew.
type renewal struct {
	at    time.Time
	batch int // the number of claims
}

// A fakeClaim is one grant of a fakeBackend.
type fakeClaim struct {
	fakeBackend *fakeBackend
	name        string
	token       uint64
	from        time.Time   // when the request was sent
	until       time.Time   // when the lease ends, by the server's clock
	spareTokens int         // tokens in reserve for local hand-off
	lost        func(error) // tells the engine that the claim is lost
}

func (f *fakeBackend) lease() time.Duration { return cmp.Or(f.duration, leaseDuration) }

// A fakeClaimer claims one lock of a fakeBackend.
type fakeClaimer struct {
	*fakeBackend
	name string
}

func (c fakeClaimer) Claim(ctx context.Context) (Claim, error) {
	from := time.Now()
	if c.onClaim != nil {
		if err := c.onClaim(ctx); err != nil {
			return nil, err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if o := c.owners[c.name]; o != nil && time.Now().Before(o.until) {
		return nil, core.ErrNotAcquired
	}
	c.last += fakeTokenStep
	claim := &fakeClaim{fakeBackend: c.fakeBackend, name: c.name, token: c.last, from: from, until: time.Now().Add(c.lease()), spareTokens: fakeSpareTokens}
	if c.owners == nil {
		c.owners = map[string]*fakeClaim{}
	}
	c.owners[c.name] = claim
	return claim, nil
}

func (c *fakeClaim) Token() uint64                     { return c.token }
func (c *fakeClaim) Lease() (time.Time, time.Duration) { return c.from, c.fakeBackend.lease() }
func (c *fakeClaim) Watch(lost func(error)) {
	c.fakeBackend.mu.Lock()
	c.lost = lost
	c.fakeBackend.mu.Unlock()
}

func (c *fakeClaim) Succeed() (Claim, bool) {
	c.fakeBackend.mu.Lock()
	defer c.fakeBackend.mu.Unlock()
	if c.spareTokens == 0 {
		return nil, false
	}
	next := *c
	next.spareTokens--
	next.token++
	c.fakeBackend.owners[c.name] = &next
	return &next, true
}

func (c *fakeClaim) Release(ctx context.Context) error {
	f := c.fakeBackend
	f.mu.Lock()
	f.releases++
	f.mu.Unlock()
	if f.onRelease != nil {
		if err := f.onRelease(ctx); err != nil {
			return err
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.owners[c.name] != c || !time.Now().Before(c.until) {
		return core.ErrLost
	}
	delete(f.owners, c.name)
	return nil
}

func (f *fakeBackend) Renew(ctx context.Context, claims []Claim) []error {
	f.mu.Lock()
	f.renewed = append(f.renewed, renewal{time.Now(), len(claims)})
	n := len(f.renewed)
	f.mu.Unlock()
	var fail error
	if f.onRenew != nil {
		fail = f.onRenew(ctx, n)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	errs := make([]error, len(claims))
	for i, claim := range claims {
		c := claim.(*fakeClaim)
		switch {
		case fail != nil:
			errs[i] = fail
		case f.owners[c.name] != c || !time.Now().Before(c.until):
			errs[i] = core.ErrLost
		default:
			c.until = time.Now().Add(f.lease())
		}
	}
	return errs
}

// held reports whether the server has an owner for the name.
func (f *fakeBackend) held(name string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	o := f.owners[name]
	return o != nil && time.Now().Before(o.until)
}

// lock returns the lock of that name, as the process with the engine e sees it.
func (f *fakeBackend) lock(e *Engine, name string) core.Lock {
	return e.NewLock(name, fakeClaimer{f, name})
}

// renewals returns when Renew was called, as times since start.
func (f *fakeBackend) renewals(start time.Time) (at []time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range f.renewed {
		at = append(at, r.at.Sub(start))
	}
	return at
}

// engine returns an engine on f that is closed when the test ends. change edits its configuration, unless it is nil.
func (f *fakeBackend) engine(t *testing.T, change func(*Config)) *Engine {
	t.Helper()
	return f.engineAt(t, lease.System(), change)
}

// engineAt is engine with a clock of the test.
func (f *fakeBackend) engineAt(t *testing.T, clock lease.Clock, change func(*Config)) *Engine {
	t.Helper()
	cfg := Config{Backend: "fake", Lease: leaseDuration, Renewer: f}
	if change != nil {
		change(&cfg)
	}
	e, err := newEngine(cfg, clock)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { e.Close() })
	return e
}

// acquire waits for the lock, and fails the test after an error. The hold may end as soon as the caller drops the
// handle; see holdUntilCleanup.
func acquire(t *testing.T, l core.Lock) core.Handle {
	t.Helper()
	h, err := l.Acquire(t.Context())
	if err != nil {
		t.Fatalf("Acquire: %v", err)
	}
	return h
}

// holdUntilCleanup acquires the lock, and keeps its handle until the test ends. Otherwise the engine would release
// the hold when the garbage collector finds the handle.
func holdUntilCleanup(t *testing.T, l core.Lock) core.Handle {
	t.Helper()
	h := acquire(t, l)
	t.Cleanup(func() { runtime.KeepAlive(h) })
	return h
}

// lostAfter waits until the hold is lost, and returns the time since start.
func lostAfter(t *testing.T, h core.Handle, start time.Time) time.Duration {
	t.Helper()
	select {
	case <-h.Done():
	case <-time.After(1000 * leaseDuration):
		t.Fatal("the hold was never lost")
	}
	if err := h.Err(); !errors.Is(err, core.ErrLost) {
		t.Fatalf("Err is %v, want one that matches ErrLost", err)
	}
	return time.Since(start)
}

// wantSame ends the test unless got equals want. what names the value.
func wantSame[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// wantError ends the test unless got matches want, as by errors.Is. what names the call.
func wantError(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// errDown is the error of a driver whose server is down. It has no class, so an acquire does not retry it.
var errDown = errors.New("connection refused")
