package distlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/memory"
	"github.com/distlock/distlock-go/distlock/internal/catalog"
	"github.com/distlock/distlock-go/file"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/redis"
	"github.com/distlock/distlock-go/sqldb"
)

// Open opens the provider that a URL names; the package documentation lists the
// schemes and their parameters. It does no more I/O than the constructor of the
// backend.
//
// If the URL is not valid, the error matches [ErrInvalid], names the mistake and
// lists the alternatives. If the URL is valid but cannot be used, the error is
// that of the backend, and usually matches [ErrUnavailable]. No error shows a
// password, or any other part of the URL that could contain one.
//
// The caller closes the provider.
func Open(ctx context.Context, url string) (Provider, error) {
	return OpenWith(ctx, url, nil)
}

// Options are what a URL cannot express. Nil means the defaults.
type Options struct {
	// Owner is how this process appears to others, as a holder or a waiter.
	// Default: [ThisProcess].
	Owner Owner

	// Observer receives the events of the provider. Without one, failures that no caller sees are logged by log/slog.
	Observer Observer

	// Schemes are further backends, such as NewSchemes(etcd.Scheme()). They take
	// precedence over a built-in scheme of the same name. Default: none.
	Schemes *Schemes
}

// Schemes is an immutable list of URL schemes, for [Options]. Nil is the empty list.
type Schemes struct{ list []lockurl.Scheme }

// NewSchemes returns a list of schemes. A backend exports its own, usually by a function
// Scheme; package [lockurl] says how to write one.
func NewSchemes(schemes ...lockurl.Scheme) *Schemes { return (*Schemes)(nil).With(schemes...) }

// With returns a new list that has more schemes after those of s. Of two schemes with the
// same name, the first one counts.
func (s *Schemes) With(more ...lockurl.Scheme) *Schemes {
	if s == nil {
		return &Schemes{slices.Clone(more)}
	}
	return &Schemes{slices.Concat(s.list, more)}
}

// OpenWith is [Open] with options.
func OpenWith(ctx context.Context, url string, opts *Options) (Provider, error) {
	opts = cmp.Or(opts, new(Options))
	p, err := lockurl.Open(ctx, url, lockurl.Options{Owner: opts.Owner, Observer: opts.Observer}, opts.Schemes.With(builtinSchemes()...).list...)
	if unknown, ok := errors.AsType[*lockurl.UnknownSchemeError](err); ok {
		return nil, &Error{Op: "open", Err: fmt.Errorf("%w%s", unknown, importHint(unknown.Name, opts.Schemes))}
	}
	return p, err
}

// builtinSchemes returns the schemes that need no further import. Backends do not register
// themselves.
func builtinSchemes() []lockurl.Scheme {
	return []lockurl.Scheme{
		file.Scheme(),
		sqldb.PostgresScheme(postgres.Scheme(), openPgx),
		sqldb.MySQLScheme(),
		sqldb.SQLiteScheme(),
		redis.Scheme(),
		memory.Scheme(),
	}
}

// importHint says how a program gets a scheme that is not built in. It returns "", or a text that
// begins with a semicolon. A program that has added schemes needs no list of further ones.
func importHint(scheme string, added *Schemes) string {
	const root = "github.com/distlock/distlock-go/"
	backend, ok := catalog.ByScheme(scheme)
	if !ok && added != nil {
		return ""
	}
	if !ok {
		var names []string
		for _, b := range catalog.Backends() {
			names = append(names, b.Schemes[0]+":")
		}
		last := len(names) - 1
		return "; package " + root + "distlock/all also has " + strings.Join(names[:last], ", ") + " and " + names[last]
	}
	return fmt.Sprintf("; import %[1]s%[2]s and set Options.Schemes to distlock.NewSchemes(%[2]s.Scheme()) for distlock.OpenWith, "+
		"or open the URL with %[1]sdistlock/all, which has every backend", root, backend.Name)
}
