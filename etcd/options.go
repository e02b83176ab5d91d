package etcd

import (
	"cmp"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/etcd/internal/locks"
)

// Options configure a provider. The zero value, and nil, mean the defaults. All processes that
// share locks must use the same Namespace and RawNames; the other options may differ.
type Options struct {
	// Namespace and a slash are the prefix of all keys. It may contain slashes, but no control
	// characters. Default: "distlock".
	Namespace string

	// RawNames puts the keys of a Lock directly below its name, as concurrency.Mutex and
	// "etcdctl lock" do, so that all three exclude each other. Values, reader-writer locks and
	// semaphores stay in the namespace.
	RawNames bool

	// Lease is how long a hold outlives its process, and the longest outage that it can survive.
	// It is at least 1 s. The server rounds it up to whole seconds, and to its own minimum, which
	// is 2 s by default. Default: 15 s.
	Lease time.Duration

	// MaxHold limits how long a hold is renewed; see [core.Terms]. Default: 0, no limit.
	MaxHold time.Duration

	// Timeout limits one request, with its retries. A request without a reply is also sent to
	// another member after each tenth of it. Default: 5 s, or the lease if that is shorter. While
	// requests are slow, the default limit grows to half of the longest lease in use. The
	// renewal of a hold waits for as long as its lease lasts.
	Timeout time.Duration

	// Owner is how this process appears to others. Default: [core.ThisProcess].
	Owner core.Owner

	// Observer receives the provider's events. Default: none.
	Observer core.Observer
}

// withDefaults returns a validated copy of o with all defaults set.
func (o *Options) withDefaults() (Options, error) {
	r := *cmp.Or(o, new(Options))
	err := r.common().Complete()
	r.Namespace, r.Owner = cmp.Or(r.Namespace, "distlock"), cmp.Or(r.Owner, core.ThisProcess())
	r.Timeout = cmp.Or(r.Timeout, min(5*time.Second, r.Lease))
	switch {
	case err != nil:
	case len(r.Namespace) > 1024 || !utf8.ValidString(r.Namespace) || strings.ContainsFunc(r.Namespace, unicode.IsControl):
		err = errclass.Invalid("the namespace must be at most 1024 bytes of UTF-8 without control characters")
	case strings.HasSuffix(r.Namespace, "/"):
		err = errclass.Invalid("the namespace %q must not end with a slash, which is added to it", r.Namespace)
	case r.Timeout < 0:
		err = errclass.Invalid("%v must not be negative", core.Option("Timeout"))
	}
	return r, err
}

func (o *Options) common() option.Set {
	return option.Of(o).With(locks.LeaseOption(&o.Lease))
}
