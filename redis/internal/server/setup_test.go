package server

import (
	"cmp"
	"errors"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
)

// testOptions are the options that the tests of this package change.
type testOptions struct {
	Namespace                                 string
	Lease, WaitLease, Timeout, ReleaseTimeout time.Duration
	Observer                                  core.Observer
}

// A testProvider is a Provider with an engine, so that it can make locks.
type testProvider struct {
	*Provider
	core *driver.Engine
}

// plainError builds errors that match their reason and their cause.
func plainError(why Reason, _ string, err error) error {
	return errors.Join(core.ErrUnavailable, why, err)
}

// newTestProvider returns a provider that works like one of package redis.
func newTestProvider(client goredis.UniversalClient, o *testOptions) (*testProvider, error) {
	if o == nil {
		o = new(testOptions)
	}
	cfg := Config{
		Namespace: cmp.Or(o.Namespace, "distlock"), Lease: cmp.Or(o.Lease, 15*time.Second), WaitLease: cmp.Or(o.WaitLease, 15*time.Second),
		TokenRetention: 24 * time.Hour, MaxLease: 24 * time.Hour, ReplicaTimeout: 500 * time.Millisecond,
		Timeout: cmp.Or(o.Timeout, 5*time.Second), ReleaseTimeout: cmp.Or(o.ReleaseTimeout, 5*time.Second),
		Owner: core.ThisProcess(), ProviderID: script.NewProviderID(), Explain: plainError,
	}
	cfg.Claim = min(3*time.Second, cfg.Lease)
	p, err := New(client, cfg)
	if err != nil {
		return nil, err
	}
	e, err := driver.New(driver.Config{
		Backend: "redis", Observer: o.Observer, Lease: cfg.Lease, Renewer: p, ServerQueue: true, BoundsItself: p.Servers.Bounded,
		ReleaseTimeout: cfg.ReleaseTimeout, GiveBackTimeout: max(10*time.Second, cfg.Lease, 3*cfg.Timeout),
	})
	if err != nil {
		return nil, err
	}
	p.Start(e)
	return &testProvider{p, e}, nil
}

func (p *testProvider) NewLock(name string) core.Lock { return p.core.NewLock(name, p.Lock(name)) }

func (p *testProvider) NewSemaphore(name string, limit int) core.Semaphore {
	return p.core.NewSemaphore(name, limit, p.Claimer(core.KindSemaphore, name, 'r', limit))
}

func (p *testProvider) Close() error {
	err := p.core.Close()
	p.Provider.Close()
	return err
}
