// Package lockurl is the URL parser that all backends share. It is for authors of
// backends, and for programs that want to open only some backends by URL.
//
// A backend exports a [Scheme] and owns its parameters:
//
//	func Scheme() lockurl.Scheme {
//		return lockurl.Scheme{Names: []string{"example"}, Parse: parseURL}
//	}
//
//	func parseURL(u *lockurl.URL, common lockurl.Options) (lockurl.Opener, error) {
//		o := Options{Owner: common.Owner, Observer: common.Observer}
//		if err := u.Apply(lockurl.Duration("lease", &o.Lease)); err != nil {
//			return nil, err
//		}
//		return func(ctx context.Context) (core.Provider, error) { return Connect(ctx, u.Hosts, &o) }, nil
//	}
//
// [Open] chooses among the schemes that it is given. Nothing registers itself.
package lockurl

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/distlock/distlock-go/core"
)

// A Scheme says which URLs belong to a backend, and how to open them.
type Scheme struct {
	// Names are the schemes of the URLs, in lower case and without the colon. A name such as
	// "postgresql+*" accepts any text after the plus, where other tools name their driver;
	// [URL].Scheme is then "postgresql".
	Names []string

	// Parse validates all that can be known without contacting a server, and returns the
	// function that opens the provider. Its errors match [core.ErrInvalid]. It may change u.
	Parse func(u *URL, opts Options) (Opener, error)

	// LiteralPlus says that a "+" in the query is a plus sign, as in libpq, and not a space.
	LiteralPlus bool

	// Escape is for a driver whose own URLs have a looser syntax. Unless it is nil, it gets what follows
	// "scheme:" in a URL that cannot be split as it is, and returns the same in the syntax of [URL].
	Escape func(rest string) string

	// FromDSN is for a driver whose connection strings have no scheme. Unless it is nil, it returns the URL for
	// such a string, or false for any other text.
	FromDSN func(dsn string) (url string, ok bool)

	// PublicUser says that errors may show the user name. Otherwise a user without a password
	// counts as a secret, because some services put an access token there.
	PublicUser bool

	// SafeErrors are sentinel errors of the backend whose text is constant. [URL.Scrub] still
	// names them when it hides the rest of an error.
	SafeErrors []error
}

// An Opener makes the provider that a URL describes. If it returns an error, [Open] ignores
// the provider, which may therefore be a nil pointer.
type Opener func(ctx context.Context) (core.Provider, error)

// Options are the settings that all backends have and that a URL cannot express.
type Options struct {
	Owner    core.Owner    // how this process appears to others; default: [core.ThisProcess]
	Observer core.Observer // receives the provider's events; default: none
}

// Open opens a URL with the first of the schemes that has its name. The error is a
// [*core.Error] that names the URL without its secrets, and has been through [URL.Scrub].
func Open(ctx context.Context, rawURL string, opts Options, schemes ...Scheme) (core.Provider, error) {
	s, u, err := parse(rawURL, schemes)
	if err != nil {
		return nil, u.openError(err)
	}
	if s.Parse == nil {
		return nil, u.openError(Invalid("the scheme has no Parse function"))
	}
	open, err := s.Parse(u, opts)
	if err != nil {
		return nil, u.openError(err)
	}
	p, err := open(ctx)
	if err != nil {
		return nil, u.openError(err)
	}
	return p, nil
}

// ParseURL splits a URL of this scheme into its parts, for a backend's own Open function.
// Its errors match [core.ErrInvalid], and quote nothing but the name of the scheme.
func (s Scheme) ParseURL(rawURL string) (*URL, error) {
	_, u, err := parse(rawURL, []Scheme{s})
	if err != nil {
		return nil, err
	}
	return u, nil
}

// Redact returns a URL of any scheme as [URL.String] does: without user, password and
// parameters. If the URL cannot be parsed, the result is only its scheme, or empty.
func Redact(rawURL string) string {
	name, _, _ := cutScheme(Clean(rawURL))
	_, u, _ := parse(rawURL, []Scheme{{Names: []string{name}}})
	return u.String()
}

// FromDSN returns the URL for a connection string that one of the schemes takes, and otherwise the result of [Clean].
func FromDSN(text string, schemes ...Scheme) string {
	text = Clean(text)
	for _, s := range schemes {
		if s.FromDSN == nil {
			continue
		}
		if converted, ok := s.FromDSN(text); ok {
			return converted
		}
	}
	return text
}

// parse finds the scheme of a URL and splits the URL. After an error the URL is not nil, and
// has only what may be shown.
func parse(rawURL string, schemes []Scheme) (Scheme, *URL, error) {
	rawURL = FromDSN(rawURL, schemes...)
	written, rest, ok := cutScheme(rawURL)
	var known []string
	for _, s := range schemes {
		for _, pattern := range s.Names {
			name, anyDriver := strings.CutSuffix(pattern, "+*")
			if !anyDriver {
				known = append(known, name+":")
			}
			if ok && (written == name || anyDriver && strings.HasPrefix(written, name+"+")) {
				u, err := s.split(name, rest)
				if err != nil && s.Escape != nil {
					u, err = s.split(name, s.Escape(rest))
				}
				if err != nil {
					u = &URL{Scheme: name, display: name + ":"}
				}
				return s, u, err
			}
		}
	}
	var err error
	switch names := strings.Join(known, ", "); {
	case rawURL == "":
		err = Invalid("the URL is empty; a URL begins with one of %s", names)
	case rawURL[0] == '"' || rawURL[0] == '\'':
		err = Invalid("the URL begins with a quote and does not end with one")
	case !strings.HasPrefix(rest, "//") && goAddress(rawURL) != nil && slices.Contains(known, "mysql:"):
		err = Invalid("no scheme: write mysql:// before a connection string of the form user:password@tcp(host:port)/database")
	case !ok && strings.Contains(rawURL, "=") && slices.Contains(known, "postgres:"):
		err = Invalid(`no scheme: a URL begins with one of %s; PostgreSQL's pairs are written host=db dbname='with space'`, names)
	case !ok && slices.Contains(known, "file:"):
		err = Invalid("no scheme: a URL begins with one of %s; a directory is written file:///directory", names)
	case !ok:
		err = Invalid("no scheme: a URL begins with one of %s", names)
	case written == "jdbc":
		err = Invalid(`unknown scheme "jdbc": remove "jdbc:" and the parameters of the Java driver; known are %s`, names)
	default:
		err = &UnknownSchemeError{Name: written, known: names}
	}
	return Scheme{}, &URL{}, err
}

// An UnknownSchemeError reports a URL that belongs to none of the schemes. It matches
// [core.ErrInvalid].
type UnknownSchemeError struct {
	Name  string // the scheme of the URL, in lower case
	known string
}

// Error lists the schemes that are known.
func (e *UnknownSchemeError) Error() string {
	return fmt.Sprintf("%v: unknown scheme %q; known are %s", core.ErrInvalid, e.Name, e.known)
}

// Unwrap returns [core.ErrInvalid].
func (e *UnknownSchemeError) Unwrap() error { return core.ErrInvalid }

// openError makes err the error of Open.
func (u *URL) openError(err error) error {
	if inner, ok := err.(*core.Error); ok && inner.Op == "open" && inner.Name == "" { //nolint:errorlint // What wraps it has more to say.
		err = inner.Err // The new error says "open" too.
	}
	return &core.Error{Op: "open", Name: u.String(), Err: u.Scrub(err)}
}

// Invalid returns an error that matches [core.ErrInvalid].
func Invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", core.ErrInvalid, fmt.Sprintf(format, args...))
}
