package kubernetes

import (
	"context"
	"errors"
	"net/url"
	"runtime"
	"slices"
	"time"

	"k8s.io/client-go/rest"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/core/record"
)

// Options change how a provider works. The zero value, and nil, mean the defaults. Processes that share
// locks may use different options.
type Options struct {
	// Lease is how long a hold, or a place in the queue, outlives its process. Each hold writes its
	// Lease object after each third of it. Default: 15 s, at least 100 ms.
	Lease time.Duration

	// MaxHold limits how long a hold is renewed; see [core.Terms]. Default: 0, no limit.
	MaxHold time.Duration

	// ClockSkew is by how much the clocks of the API servers may differ; see "Clocks" in the package
	// comment. If they cannot be trusted, wait for longer than a lease instead of trying
	// once. Default: 30 s, from 1 ms to 24 h.
	ClockSkew time.Duration

	// FIFO serves all waiters in order of arrival, which needs more requests; see [record.Options].
	FIFO bool

	// Retention is how long an unused Lease is kept; see [record.Options]. Default: 24 h.
	Retention time.Duration

	// Owner identifies this process to others. The holderIdentity of a Lease begins with its Host,
	// which in a pod is the pod's name. Default: [core.ThisProcess].
	Owner core.Owner

	// Observer receives the events of the provider. Default: none.
	Observer core.Observer
}

// common returns the same options for package record. o may be nil.
func (o *Options) common() *record.Options {
	return new(option.Merge(record.Options{}, o))
}

// pollInterval is record.Options.Poll, which applies while a watch is down. It is longer than the
// default, and no option, because the whole cluster shares the API server.
const pollInterval = 200 * time.Millisecond

func newDriver() record.Driver[*Provider] {
	return record.Driver[*Provider]{
		Name:   "kubernetes",
		Syntax: lockurl.Scheme{Names: []string{"kubernetes", "k8s"}},
		Parse:  parseURL,
		Common: func(o *record.Options) option.Set {
			o.Poll = pollInterval
			return slices.DeleteFunc(option.Of(o), func(f option.Field) bool { return f.Name == "Poll" })
		},
		Wrap: func(p *record.Provider, store record.Store) *Provider { return &Provider{p, store.(*Store)} },
	}
}

// A Provider makes locks, reader-writer locks and semaphores from Leases. It implements
// [core.Provider], [core.Inspector], [core.Breaker] and [core.Checker].
//
// Its Location names the namespace and the API server. Its Close also closes the connections, and kills
// a login plugin that still runs.
type Provider struct {
	*record.Provider
	store *Store
}

// New returns a provider for the Leases of a namespace; nil options are the defaults. It sends no request,
// and does not modify config. The error matches [core.ErrInvalid] and says what is not valid.
func New(config *rest.Config, namespace string, opts *Options) (*Provider, error) {
	return newDriver().New(opts.common(), func(o record.Options) (record.Store, error) {
		return NewStore(config, namespace, &Options{Lease: o.Lease, ClockSkew: o.ClockSkew})
	})
}

// NamespaceMissing reports whether the API server says that the namespace does not exist. Inspect and List
// cannot tell that from a namespace in which nothing is held. NamespaceMissing reports false if it cannot find out.
func (p *Provider) NamespaceMissing(ctx context.Context) bool {
	defer runtime.KeepAlive(p)
	c := p.store.client
	_, err := c.call(ctx, request{verb: "get", path: "/api/v1/namespaces/" + c.namespace}, new(struct{}))
	if errors.Is(err, record.ErrDenied) { // Whoever may create Leases in every namespace learns it from a dry run.
		body := map[string]any{"metadata": map[string]string{"generateName": "distlock-"}}
		_, err = c.call(ctx, request{verb: "create", path: p.store.leases, query: url.Values{"dryRun": {"All"}}, body: body}, new(struct{}))
	}
	return errors.Is(err, errNoNamespace)
}
