//go:build unix

package backends

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/distlock/distlock-go/internal/testenv"
)

// inCatalog completes the description of a backend with what distlock/internal/catalog says about it.
func (b Backend) inCatalog(name, title string) Backend {
	b.Name = name
	b.Title = title
	b.Large = true
	return b
}

// Services returns the servers that tests can share: those of package testenv, and those of each backend of the
// catalog, in the variable DISTLOCK_TEST_NAME. Unless the backend [Backend.IsShared], they are started only by name.
func Services() testenv.Services {
	all := testenv.BasicServices()
	for _, b := range catalogBackends() {
		module := ""
		if b.IsShared() {
			module = b.Name
		}
		all = all.With(b.Name, module, "DISTLOCK_TEST_"+strings.ToUpper(b.Name), func(ctx context.Context) (io.Closer, string, error) {
			d, err := b.Start(ctx, Config{})
			if err != nil {
				return nil, "", err
			}
			return d, cmp.Or(d.variable, d.URL), nil
		})
	}
	return all
}

// LongServices returns the names of the clouds' servers that only the long tests need. When they are started before those
// tests, their installation counts against no test's time limit.
func LongServices() (names []string) {
	for _, b := range catalogBackends() {
		if b.IsCloud() && !b.IsShared() && !testenv.Skipped(b.Name) {
			names = append(names, b.Name)
		}
	}
	return names
}

// IsCloud reports whether the backend is an HTTP service that throttles its clients.
func (b Backend) IsCloud() bool { return b.Torture != nil && len(b.Torture.Throttles) > 0 }

// Run starts a server that is one program, and adds it to the deployment with its faults. It is paused for up to
// outage. If it keeps every confirmed write through kill -9, it is also killed, and started after up to that time.
func (d *Deployment) Run(ctx context.Context, p testenv.Program, outage time.Duration, survivesKill bool) error {
	s, err := testenv.StartProgram(ctx, p)
	if err != nil {
		return err
	}
	d.closers = append(d.closers, s.Close)
	d.add(s)
	d.Wait = s.Start
	addFault := func(name string, begin func() error, end func(context.Context) error) {
		d.Faults = append(d.Faults, Fault{name, func(ctx context.Context) error {
			err := begin()
			time.Sleep(rand.N(outage + 1))
			return errors.Join(err, end(ctx))
		}})
	}
	addFault("the server paused", s.Pause, func(context.Context) error { return s.Continue() })
	if survivesKill {
		addFault("the server killed", s.Kill, s.Start)
	}
	return nil
}
