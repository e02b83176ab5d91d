package record_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A cloudStore is a store with an inexact clock, whose requests can fail.
type cloudStore struct {
	records  *recordtest.Memory
	ahead    time.Duration         // its clock, of the local one
	failure  atomic.Pointer[error] // of each request, or nil
	requests atomic.Int64
	reading  time.Duration // how long Read takes
	listing  time.Duration // how long List takes
}

// A meteredCloud is a cloudStore that is metered.
type meteredCloud struct{ *cloudStore }

func (meteredCloud) WriteInterval() time.Duration { return 0 }

func (*cloudStore) ClockError() (resolution, skew time.Duration) { return 0, record.MeteredSkew }

func (c *cloudStore) as(metered bool) record.Store {
	if metered {
		return meteredCloud{c}
	}
	return c
}

func (c *cloudStore) send() error {
	c.requests.Add(1)
	if err := c.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// failFor lets all requests fail for a time.
func (c *cloudStore) failFor(d time.Duration, err error) {
	c.failure.Store(&err)
	time.AfterFunc(d, func() { c.failure.Store(nil) })
}

func (c *cloudStore) Read(ctx context.Context, key string) (record.Record, error) {
	if c.reading > 0 {
		time.Sleep(c.reading)
	}
	r, _ := c.records.Read(ctx, key)
	r.Now = r.Now.Add(c.ahead)
	return r, c.send()
}

func (c *cloudStore) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if err := c.send(); err != nil {
		return record.Record{}, false, err
	}
	_, done, err := c.records.Swap(ctx, key, old, next)
	return record.Record{Now: time.Now().Add(c.ahead)}, done, err
}

func (c *cloudStore) List(ctx context.Context, _ string) (map[string]record.Record, error) {
	select {
	case <-time.After(c.listing + ms):
		return nil, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

var errSlowDown = errclass.New(core.NotReady, errors.New("503"), "")

func TestLongDeadHolderIsNotWatched(t *testing.T) {
	const lease = 30 * time.Second
	const limit = lease + 5*time.Minute + record.MeteredSkew
	for name, c := range map[string]struct {
		byOwnClock, byStore time.Duration // the age of the last renewal
		skew                time.Duration
		unmetered, atOnce   bool
	}{
		"both clocks":       {byOwnClock: limit + ms, byStore: limit + ms, atOnce: true},
		"only the store's":  {byOwnClock: limit, byStore: time.Hour},
		"only its own":      {byOwnClock: time.Hour, byStore: limit},
		"with a large skew": {byOwnClock: time.Hour, byStore: time.Hour, skew: time.Hour},
		"on another store":  {byOwnClock: time.Hour, byStore: time.Hour, unmetered: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			dead := &cloudStore{records: new(recordtest.Memory)}
			first := acquire(t, open(t, dead, record.Options{Lease: lease}).NewLock("a"))
			dead.failure.Store(&errSlowDown)
			time.Sleep(c.byOwnClock)
			next := &cloudStore{records: dead.records, ahead: c.byStore - c.byOwnClock}
			began := time.Now()
			h, err := open(t, next.as(!c.unmetered), record.Options{Lease: lease, ClockSkew: c.skew}).NewLock("a").Acquire(t.Context())
			if err != nil || h.Token() <= first.Token() || (time.Since(began) == 0) != c.atOnce {
				t.Errorf("%s: %v after %v", name, err, time.Since(began))
			}
		})
	}
}

func TestMeteredReleaseUsesItsTime(t *testing.T) {
	denied := errclass.New(core.Denied, errors.New("403"), "")
	for name, c := range map[string]struct {
		outage, took  time.Duration
		failure, want error
		unmetered     bool
	}{
		"brief outage":  {outage: 4 * time.Second, took: 4460 * ms, failure: errSlowDown},
		"long outage":   {outage: 6 * time.Second, took: 5 * time.Second, failure: errSlowDown, want: errSlowDown},
		"mistake":       {outage: time.Second, failure: denied, want: denied},
		"another store": {outage: time.Second, took: 60 * ms, failure: errSlowDown, want: errSlowDown, unmetered: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &cloudStore{records: new(recordtest.Memory)}
			h := acquire(t, open(t, s.as(!c.unmetered), record.Options{}).NewLock("a"))
			s.failFor(c.outage, c.failure)
			began := time.Now()
			if err := h.Release(t.Context()); !errors.Is(err, c.want) || time.Since(began) != c.took {
				t.Errorf("%s: %v after %v", name, err, time.Since(began))
			}
		})
	}
}

func TestRetry(t *testing.T) {
	for failure, want := range map[error]time.Duration{
		nil:         0,
		errSlowDown: 1875 * ms,
		errclass.New(core.Unreachable, errReset, ""): 125 * ms,
		errclass.New(core.Denied, errReset, ""):      0,
		record.ErrLoggingIn:                          time.Minute,
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			began := time.Now()
			last := began
			err := record.Retry(ctx, func() error {
				if time.Since(last) > time.Second {
					t.Errorf("%v: a pause of %v", failure, time.Since(last))
				}
				last = time.Now()
				return failure
			})
			if !errors.Is(err, failure) || time.Since(began) != want {
				t.Errorf("%v: %v after %v", failure, err, time.Since(began))
			}
		})
	}
}

func TestOnlyAMeteredInspectionIsPatient(t *testing.T) {
	for _, metered := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			s := &cloudStore{records: new(recordtest.Memory), listing: 59 * time.Second}
			p := open(t, s.as(metered), record.Options{})
			if _, err := p.List(t.Context(), ""); (err == nil) != metered || (s.requests.Load() == 1) != metered {
				t.Errorf("metered %v: List: %v after %d reads", metered, err, s.requests.Load())
			}
			s.failFor(time.Second, errSlowDown)
			if _, err := p.Inspect(t.Context(), "a"); (err == nil) != metered {
				t.Errorf("metered %v: Inspect: %v", metered, err)
			}
		})
	}
}

func TestMeteredListingEnds(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*cloudStore, *record.Provider, context.CancelFunc)
		want    error
		after   time.Duration
	}{
		"timeout": {func(*cloudStore, *record.Provider, context.CancelFunc) {}, core.ErrUnavailable, time.Minute},
		"outage":  {func(s *cloudStore, _ *record.Provider, _ context.CancelFunc) { s.failure.Store(&errSlowDown) }, errSlowDown, 1875 * ms},
		"cancel":  {func(_ *cloudStore, _ *record.Provider, cancel context.CancelFunc) { time.AfterFunc(ms, cancel) }, context.Canceled, ms},
		"close": {func(_ *cloudStore, p *record.Provider, _ context.CancelFunc) {
			time.AfterFunc(ms, func() { p.Close() })
		}, core.ErrClosed, ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &cloudStore{records: new(recordtest.Memory), listing: time.Hour}
			p := open(t, meteredCloud{s}, record.Options{})
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			c.prepare(s, p, cancel)
			began := time.Now()
			if _, err := p.List(ctx, ""); !errors.Is(err, c.want) || time.Since(began) != c.after {
				t.Errorf("%s: %v after %v", name, err, time.Since(began))
			}
		})
	}
}

func TestOnlyASlowRefusalPreventsAListing(t *testing.T) {
	denied := errclass.New(core.Denied, errors.New("403"), "")
	for reading, want := range map[time.Duration]error{time.Second: nil, 5 * time.Second: denied} {
		synctest.Test(t, func(t *testing.T) {
			s := &cloudStore{records: new(recordtest.Memory), reading: reading}
			s.failure.Store(&denied)
			if _, err := open(t, meteredCloud{s}, record.Options{}).List(t.Context(), ""); !errors.Is(err, want) {
				t.Errorf("after %v: %v", reading, err)
			}
		})
	}
}

func TestReleaseNamesNoFailureThatALaterOneHasReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		denied := errclass.New(core.Denied, errReset, "")
		s := &cloudStore{records: new(recordtest.Memory)}
		h := acquire(t, open(t, meteredCloud{s}, record.Options{}).NewLock("a"))
		s.failFor(2*time.Second, errSlowDown)
		time.AfterFunc(ms, func() { s.failure.Store(&denied) })
		if err := h.Release(t.Context()); !errors.Is(err, denied) || errors.Is(err, errSlowDown) {
			t.Errorf("got %v", err)
		}
	})
}
