package record

import (
	"cmp"
	"context"
	"io"
	"sync"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/option"
)

// A Driver makes a backend of a [Store]. It supplies the common options and their URL parameters, and
// the backend's functions New, Open and Scheme. P is the type of the backend's providers, usually [*Provider].
//
// A driver's provider owns its store. If that is an [io.Closer], it is closed once, after the provider,
// also if the garbage collector closes the provider. So the store must not refer to the provider.
type Driver[P core.Provider] struct {
	// Name is the name of the backend in events.
	Name string

	// Syntax has the names of the URL schemes, and says how to split their URLs. Its Parse is ignored.
	Syntax lockurl.Scheme

	// Parse validates a URL without contacting a server. It must pass common to [lockurl.URL.Apply] or
	// [lockurl.URL.Take], together with its own parameters. Its errors must match [core.ErrInvalid].
	Parse func(u *lockurl.URL, common []lockurl.Param) (Connector, error)

	// Common binds the options that a URL can set, with the backend's defaults and limits.
	// A URL can set only those in the result, so begin with [option.Of] and change that by [option.Set.With].
	// Default: [option.All], with the defaults that [Options] describes.
	Common func(*Options) option.Set

	// Wrap returns the backend's own type of provider, which embeds p. It may be nil if P is [*Provider].
	Wrap func(p *Provider, store Store) P
}

// A Connector returns the store that a URL describes. The options are valid, and have their defaults.
type Connector func(ctx context.Context, o Options) (Store, error)

// A Locator is a Store that can say where its records are, for [Provider.Location].
type Locator interface {
	Store

	// Location returns a text such as "table locks at db:5432", without credentials. It does no I/O.
	Location() string
}

// New returns a provider for the store that newStore makes, usually from a client of the program. newStore
// gets valid options with their defaults. opts may be nil.
func (d Driver[P]) New(opts *Options, newStore func(Options) (Store, error)) (p P, err error) {
	o, err := d.complete(*cmp.Or(opts, new(Options)))
	if err != nil {
		return p, driver.OpError("open", "", err)
	}
	store, err := newStore(o)
	if err == nil {
		p, err = d.own(store, o)
	}
	return p, driver.OpError("open", "", err)
}

// Open returns a provider for a URL, whose parameters override opts, which may be nil. No error shows a
// secret of the URL.
func (d Driver[P]) Open(ctx context.Context, url string, opts *Options) (p P, err error) {
	u, err := d.Syntax.ParseURL(url)
	if err != nil {
		return p, driver.OpError("open", "", err)
	}
	open, err := d.parse(u, *cmp.Or(opts, new(Options)))
	if err == nil {
		err = ctx.Err()
	}
	if err != nil {
		return p, driver.OpError("open", u.String(), u.Scrub(err))
	}
	p, err = open(ctx)
	return p, driver.OpError("open", u.String(), u.Scrub(err))
}

// Scheme returns the scheme of the URLs that Open accepts, for distlock.Options and [lockurl.Open].
func (d Driver[P]) Scheme() lockurl.Scheme {
	s := d.Syntax
	s.Parse = func(u *lockurl.URL, common lockurl.Options) (lockurl.Opener, error) {
		open, err := d.parse(u, Options{Owner: common.Owner, Observer: common.Observer})
		if err != nil {
			return nil, err
		}
		return func(ctx context.Context) (core.Provider, error) {
			p, err := open(ctx)
			return p, driver.OpError("open", "", u.Scrub(err))
		}, nil
	}
	return s
}

// parse validates a URL and the options, and returns the function that opens the provider.
func (d Driver[P]) parse(u *lockurl.URL, o Options) (func(context.Context) (P, error), error) {
	connect, err := d.Parse(u, d.common(&o).Params())
	if err != nil {
		return nil, err
	}
	o, err = d.complete(o)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (p P, err error) {
		store, err := connect(ctx, o)
		if err != nil {
			return p, err
		}
		return d.own(store, o)
	}, nil
}

func (d Driver[P]) common(o *Options) option.Set {
	if d.Common != nil {
		return d.Common(o)
	}
	return o.fields()
}

// complete applies the defaults and limits of the backend, and then those of this package.
func (d Driver[P]) complete(o Options) (Options, error) {
	o.Backend = cmp.Or(o.Backend, d.Name)
	if err := d.common(&o).Complete(); err != nil {
		return o, err
	}
	return o.withDefaults()
}

// own returns a provider that closes the store. After an error the store is closed.
func (d Driver[P]) own(store Store, o Options) (wrapped P, err error) {
	closeStore := func() error { return nil }
	if c, ok := store.(io.Closer); ok {
		closeStore = sync.OnceValue(c.Close)
	}
	p, err := newProvider(store, o)
	if err != nil {
		_ = closeStore() // The first error says more.
		return wrapped, err
	}
	p.closeOwnStore = &closeStore
	CloseWhenCollected(p, func() { _ = closeStore() }) // Nobody is left to get the error.
	if d.Wrap == nil {
		return any(p).(P), nil
	}
	return d.Wrap(p, store), nil
}
