package bucket

import (
	"cmp"
	"errors"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
)

// A Place says where the records of a store are.
type Place struct {
	Bucket   string // the name of the bucket or container
	Prefix   string // of all paths; ends in a slash
	Endpoint string // identifies the server, without secrets
}

// maxPrefix leaves room for the longest key in the 1,024 bytes that all clouds allow. It is below maxSegment, so
// that the records of a nested prefix cannot look like those of long keys.
const maxPrefix = 190

// NewPlace validates the name of a bucket and a prefix. Slashes around the prefix do not count, and the empty prefix
// means "distlock". The error matches core.ErrInvalid.
func NewPlace(bucket, prefix string) (Place, error) {
	if !isName(bucket, 255) || strings.HasPrefix(bucket, ".") {
		return Place{}, errclass.Invalid(`the name of the bucket must consist of letters, digits, ".", "-" and "_"; the address of a server belongs in endpoint`)
	}
	prefix = cmp.Or(strings.Trim(prefix, "/"), "distlock")
	if len(prefix) > maxPrefix || !utf8.ValidString(prefix) || strings.ContainsFunc(prefix, unicode.IsControl) || strings.Contains(prefix, `\`) {
		return Place{}, errclass.Invalid("the prefix must be at most %d bytes of UTF-8, without control characters and backslashes", maxPrefix)
	}
	for part := range strings.SplitSeq(prefix, "/") {
		if part == "" || strings.HasSuffix(part, ".") || strings.HasPrefix(part, testPrefix) {
			return Place{}, errclass.Invalid("no part of the prefix may be empty, end in a dot, or begin with %q", testPrefix)
		}
	}
	return Place{Bucket: bucket, Prefix: prefix + "/"}, nil
}

func isName(s string, maxLength int) bool {
	return s != "" && len(s) <= maxLength && strings.Trim(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_") == ""
}

// ParseURL returns the place of scheme://bucket/prefix?endpoint=URL, and applies the other parameters. Endpoint is
// empty if the URL has none. The error matches core.ErrInvalid.
func ParseURL(u *lockurl.URL, params ...lockurl.Param) (Place, error) {
	if len(u.Hosts) != 1 {
		return Place{}, lockurl.Invalid("write %s://bucket/prefix", u.Scheme)
	}
	p, err := NewPlace(u.Hosts[0], u.Path)
	if err != nil {
		return p, err
	}
	var invalid error // Apply would quote the value, which may have a password or a signature.
	err = u.Apply(append(params, lockurl.Param{Name: "endpoint", Set: func(text string) error {
		invalid = p.SetEndpoint(text)
		return nil
	}})...)
	if invalid != nil {
		return p, lockurl.Invalid("parameter endpoint must be %v", invalid)
	}
	return p, err
}

// SetEndpoint validates and sets the URL of the server. The error completes the sentence "it must be ...".
func (p *Place) SetEndpoint(endpoint string) error {
	u, err := url.Parse(endpoint)
	isHTTP := strings.HasPrefix(endpoint, "https://") || strings.HasPrefix(endpoint, "http://")
	if err != nil || !isHTTP || u.Hostname() == "" || strings.ContainsAny(endpoint, "@?#") {
		return errors.New("a URL such as https://host:9000, without a login or parameters")
	}
	p.Endpoint = strings.TrimRight(endpoint, "/")
	return nil
}
