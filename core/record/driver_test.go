package record_test

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// An ownedStore counts how often it is closed, and fails from then on.
type ownedStore struct {
	recordtest.Memory
	closed atomic.Int32
}

var errStoreClosed = errors.New("the store is closed")

func (s *ownedStore) Close() error {
	s.closed.Add(1)
	return errStoreClosed
}

func (s *ownedStore) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if s.closed.Load() > 0 {
		return record.Record{}, false, errStoreClosed
	}
	return s.Memory.Swap(ctx, key, old, next)
}

func (*ownedStore) Location() string { return "here" }

// driverOf returns a driver whose connector has these results.
func driverOf(store record.Store, err error) record.Driver[*record.Provider] {
	return record.Driver[*record.Provider]{
		Name:   "example",
		Syntax: lockurl.Scheme{Names: []string{"ex"}},
		Parse: func(u *lockurl.URL, common []lockurl.Param) (record.Connector, error) {
			return func(context.Context, record.Options) (record.Store, error) { return store, err }, u.Apply(common...)
		},
	}
}

func TestDriverSetsOptionsFromTheURL(t *testing.T) {
	given := record.Options{Lease: time.Hour, MaxHold: time.Minute}
	p, err := driverOf(new(ownedStore), nil).Open(t.Context(), "ex:?lease=5s&clock_skew=2s&poll=1s&fifo=true&retention=2h", &given)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	want := record.Options{
		Lease: 5 * time.Second, MaxHold: time.Minute, ClockSkew: 2 * time.Second, Poll: time.Second, FIFO: true, Retention: 2 * time.Hour,
		Backend: "example", Owner: core.ThisProcess(),
	}
	if _, got, _ := record.StoreOf(p); got != want || given.Lease != time.Hour || p.Location() != "here" {
		t.Errorf("the options are %+v, the caller's %+v, and the location %q", got, given, p.Location())
	}
}

func TestDriverWithItsOwnDefaultsAndProvider(t *testing.T) {
	type provider struct{ *record.Provider }
	plain := driverOf(new(ownedStore), nil)
	scheme := record.Driver[provider]{
		Syntax: plain.Syntax,
		Parse:  plain.Parse,
		Common: func(o *record.Options) option.Set { return option.Set{option.Lease(&o.Lease).WithDefault(time.Minute)} },
		Wrap:   func(p *record.Provider, _ record.Store) provider { return provider{p} },
	}.Scheme()
	p, err := lockurl.Open(t.Context(), "ex:", lockurl.Options{Owner: core.Owner{Host: "a"}}, scheme)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	if _, o, _ := record.StoreOf(p.(provider)); o.Lease != time.Minute || o.Owner.Host != "a" {
		t.Errorf("the options are %+v", o)
	}
	if _, err := lockurl.Open(t.Context(), "ex:?poll=1s", lockurl.Options{}, scheme); !errors.Is(err, core.ErrInvalid) {
		t.Errorf("an option that the backend lacks: %v", err)
	}
}

func TestDriverValidatesFirstAndHidesSecrets(t *testing.T) {
	refused := errors.New("hunter2 is wrong")
	d := driverOf(nil, refused)
	for query, want := range map[string]error{
		"": refused, "lease=1ms": core.ErrInvalid, "lease=3h&retention=2h": core.ErrInvalid, "clock_skew=25h": core.ErrInvalid, "a=b": core.ErrInvalid,
	} {
		url := "ex://app:hunter2@host/?" + query
		_, direct := d.Open(t.Context(), url, nil)
		_, byScheme := lockurl.Open(t.Context(), url, lockurl.Options{}, d.Scheme())
		if !errors.Is(direct, want) || !errors.Is(byScheme, want) || direct.Error() != byScheme.Error() || strings.Contains(direct.Error(), "hunter2") {
			t.Errorf("%s: Open returned %v, and the scheme %v", url, direct, byScheme)
		}
	}
}

func TestDriverClosesTheStoreOnceAfterTheReleases(t *testing.T) {
	store := new(ownedStore)
	p, err := driverOf(nil, nil).New(nil, func(record.Options) (record.Store, error) { return store, nil })
	if err != nil {
		t.Fatal(err)
	}
	defer runtime.KeepAlive(acquire(t, p.NewLock("a"))) // Close must release it, and not the garbage collector.
	err = p.Close()
	p.Close()
	if !errors.Is(err, errStoreClosed) || store.closed.Load() != 1 {
		t.Errorf("Close returned %v, and closed the store %d times", err, store.closed.Load())
	}
	if _, err := open(t, &store.Memory, record.Options{}).NewLock("a").TryAcquire(t.Context()); err != nil {
		t.Errorf("the lock was not released: %v", err)
	}
}

func TestDriverClosesTheStoreOfADroppedProvider(t *testing.T) {
	store := new(ownedStore)
	if _, err := driverOf(store, nil).Open(t.Context(), "ex:", nil); err != nil {
		t.Fatal(err)
	}
	for limit := time.Now().Add(time.Minute); store.closed.Load() == 0; runtime.GC() {
		if time.Now().After(limit) {
			t.Fatal("the store is still open")
		}
	}
}

// A minuteOfSkew is a store whose clocks may differ by a minute.
type minuteOfSkew struct{ recordtest.Memory }

func (*minuteOfSkew) ClockError() (resolution, skew time.Duration) {
	return time.Millisecond, time.Minute
}

// A token that followed the option would go back when a process with a smaller skew creates a record again.
func TestClockSkewChangesExpiryButNotTokens(t *testing.T) {
	tokens := make(map[uint64]bool)
	for skew, expired := range map[time.Duration]bool{0: false, time.Second: true, time.Hour: false} {
		synctest.Test(t, func(t *testing.T) {
			store := new(minuteOfSkew)
			o := record.Options{ClockSkew: skew}
			tokens[acquire(t, open(t, store, o).NewLock("a")).Token()] = true
			store.SetClock(30 * time.Second)
			if _, err := open(t, store, o).NewLock("a").TryAcquire(t.Context()); (err == nil) != expired {
				t.Errorf("with a skew of %v, an attempt after two leases returned %v", skew, err)
			}
		})
	}
	if len(tokens) != 1 {
		t.Errorf("the first tokens differ: %v", tokens)
	}
}
