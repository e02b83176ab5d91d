package lockurl

import (
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"unicode"
)

// A URL is a parsed URL of a backend:
//
//	scheme:[//[user[:password]@][host[:port][,host[:port]]...]][path][?query]
//
// Package net/url refuses a list of hosts, and its errors quote text that may be a password,
// so this package splits the URL itself.
type URL struct {
	Scheme string        // in lower case
	User   *url.Userinfo // or nil

	// Hosts are host, host:port or [address]:port, or the percent-encoded path of a Unix
	// socket; see [SplitHost]. The spellings of Go's MySQL driver, tcp(host:port) and
	// unix(/path), have been converted to these.
	Hosts []string

	Path  string     // decoded; with hosts it is empty or begins with "/"
	Query url.Values // the parameters that [URL.Take] has not consumed

	display    string              // the result of String
	secrets    []string            // the passwords, outside the query
	suspects   map[string][]string // the parameters that may contain a password, or a part of one
	safeErrors []error
}

// Clean removes what secret stores and env files leave around a URL: white space, a byte
// order mark, and pairs of quotes. The parser calls it first. Without it a trailing newline
// would become part of a directory or a namespace, and name other locks.
func Clean(rawURL string) string {
	for {
		s := strings.TrimFunc(rawURL, func(r rune) bool { return unicode.IsSpace(r) || r == '\uFEFF' })
		if len(s) < 2 || s[0] != s[len(s)-1] || s[0] != '"' && s[0] != '\'' {
			return s
		}
		rawURL = s[1 : len(s)-1]
	}
}

// cutScheme splits a URL after its scheme, which it returns in lower case.
func cutScheme(rawURL string) (name, rest string, ok bool) {
	const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
	name, rest, ok = strings.Cut(rawURL, ":")
	if !ok || strings.IndexAny(name, letters) != 0 || strings.Trim(name, letters+"0123456789+-._") != "" {
		return "", "", false
	}
	return strings.ToLower(name), rest, true
}

// split parses what follows the scheme. Its errors quote nothing: what looks like a host, a
// path or a parameter may be the rest of a password that was not escaped.
func (s Scheme) split(name, rest string) (*URL, error) {
	u := &URL{Scheme: name, safeErrors: s.SafeErrors}
	after, hasAuthority := strings.CutPrefix(rest, "//")
	authority := ""
	if parts := goAddress(after); hasAuthority && parts != nil {
		authority, rest = parts[0], parts[1]
	} else if hasAuthority {
		end := strings.IndexAny(after+"/", "/?")
		authority, rest = after[:end], after[end:]
	}
	rest = escapeLogins(rest)
	switch {
	case strings.Contains(authority+rest, "#"):
		return nil, Invalid(`a "#" begins a fragment, which means nothing here; inside a name or a password write %%23`)
	case strings.Contains(rest, "@"):
		return nil, Invalid(`there is an "@" after the hosts: in a user or a password write %%2F for "/" and %%3F for "?", and elsewhere %%40 for "@"`)
	case strings.ContainsAny(rest, "\r\n"):
		return nil, Invalid("the URL has a line break in it")
	}
	if err := u.parseAuthority(authority); err != nil {
		return nil, err
	}
	path, query, _ := strings.Cut(rest, "?")
	var err error
	switch u.Path, err = url.PathUnescape(path); {
	case err != nil:
		return nil, Invalid("the path has a %% that does not begin an escape such as %%20")
	case strings.ContainsRune(u.Path, 0):
		return nil, Invalid("the path has a zero byte")
	case len(u.Hosts) > 0 && len(embeddedSecrets(u.Path)) > 0:
		return nil, Invalid(`the path has a password in it; parameters begin with "?", and have "&" between them`)
	}
	if s.LiteralPlus {
		query = strings.ReplaceAll(query, "+", "%2B")
	}
	if u.Query, err = url.ParseQuery(query); err != nil {
		return nil, Invalid(`the query after "?" is not a list of name=value with "&" between them, or has a %% that does not begin an escape such as %%20`)
	}
	u.findSecrets(query, s.PublicUser)
	u.display = u.redacted()
	return u, nil
}

// escapeLogins escapes each "@" in the parameters that often have one, as in user=app@server. Anywhere else
// after the hosts, an "@" more likely ends a password that has an unescaped "/".
func escapeLogins(rest string) string {
	path, query, _ := strings.Cut(rest, "?")
	if !strings.Contains(query, "@") {
		return rest
	}
	pairs := strings.Split(query, "&")
	for i, pair := range pairs {
		switch name, _, _ := strings.Cut(pair, "="); name {
		case "user", "username", "password", "application_name", "client_name":
			pairs[i] = strings.ReplaceAll(pair, "@", "%40")
		}
	}
	return path + "?" + strings.Join(pairs, "&")
}

// goAddress recognizes [user:password@]tcp(host:port)rest and [user:password@]unix(/path)rest,
// and returns the authority in URL syntax and the rest, or nil. The marker shows where the
// password ends, so "/", "?" and "#" need no escape in it.
func goAddress(s string) []string {
	for _, network := range []string{"tcp(", "unix("} {
		start := strings.LastIndex("@"+s, "@"+network)
		if start < 0 {
			continue
		}
		host, rest, closed := strings.Cut(s[start+len(network):], ")")
		if !closed || strings.Contains(host, "@") || rest != "" && rest[0] != '/' && rest[0] != '?' {
			continue
		}
		if network == "unix(" {
			host = strings.ReplaceAll(url.QueryEscape(host), "+", "%20")
		}
		return []string{strings.ReplaceAll(s[:start], "#", "%23") + host, rest}
	}
	return nil
}

// parseAuthority parses user, password and hosts.
func (u *URL) parseAuthority(s string) error {
	if login, hosts, hasLogin := strings.CutLast(s, "@"); hasLogin {
		name, password, hasPassword := strings.Cut(login, ":")
		name, err1 := url.PathUnescape(name)
		password, err2 := url.PathUnescape(password)
		if err1 != nil || err2 != nil {
			return Invalid("the user or the password has a %% that does not begin an escape such as %%40; write %%25 for the character itself")
		}
		u.User = url.User(name)
		if hasPassword {
			u.User = url.UserPassword(name, password)
		}
		s = hosts
	}
	if s == "" {
		return nil
	}
	for host := range strings.SplitSeq(s, ",") {
		if !validHost(host) {
			return Invalid(`the text between "//" and the next "/" is not a list of hosts with ports up to 65535, such as a:1234 or a:1234,b:1234; ` +
				"escape special characters of a password (%%2F for /, %%40 for @, %%3A for :)")
		}
		u.Hosts = append(u.Hosts, host)
	}
	return nil
}

func validHost(host string) bool {
	name, port := SplitHost(host)
	if _, err := strconv.ParseUint(port, 10, 16); err != nil && port != "" {
		return false
	}
	if _, err := netip.ParseAddr(name); err == nil {
		return true
	}
	if strings.HasPrefix(strings.ToUpper(host), "%2F") {
		return name[0] == '/' && !strings.ContainsAny(name, "\x00,")
	}
	return host != "" && !strings.ContainsFunc(name, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-._~", r)
	})
}

// SplitHost splits one of [URL].Hosts. The port is empty if there is none, and an IPv6 address
// has no brackets. The name of a Unix socket is its decoded path, which begins with "/".
func SplitHost(host string) (name, port string) {
	if _, err := netip.ParseAddr(host); err == nil {
		return host, ""
	}
	name = host
	if i := strings.LastIndexByte(host, ':'); i > strings.LastIndexByte(host, ']') {
		name, port = host[:i], host[i+1:]
	}
	if strings.HasPrefix(name, "[") && strings.HasSuffix(name, "]") {
		return strings.Replace(name[1:len(name)-1], "%25", "%", 1), port // before a zone
	}
	if path, err := url.PathUnescape(name); err == nil && strings.HasPrefix(path, "/") {
		name = path
	}
	return name, port
}

// Relative reports whether the URL has a path that does not begin with "/", as in file:locks.
// For a backend with a server it means that "//" is missing.
func (u *URL) Relative() bool { return u.Path != "" && u.Path[0] != '/' }

// Encode returns the URL as its fields are now, with its secrets, for a driver that takes URLs.
func (u *URL) Encode() string {
	s := u.Scheme + "://"
	if u.User != nil {
		s += u.User.String() + "@"
	}
	s += strings.Join(u.Hosts, ",") + strings.ReplaceAll((&url.URL{Path: u.Path}).EscapedPath(), "@", "%40")
	if len(u.Query) > 0 {
		s += "?" + strings.ReplaceAll(u.Query.Encode(), "+", "%20") // Not every driver reads a "+" as a space.
	}
	return s
}

// String returns the URL as it was parsed, for messages: without user, password and parameters.
func (u *URL) String() string { return u.display }

// redacted computes the result of String. It leaves out a path that may be a connection string.
func (u *URL) redacted() string {
	s := u.Scheme + ":"
	switch {
	case u.Relative() && u.Scheme != "file", len(embeddedSecrets(u.Path)) > 0:
		return s
	case len(u.Hosts) > 0 || strings.HasPrefix(u.Path, "/"):
		s += "//"
	}
	return s + strings.Join(u.Hosts, ",") + u.Path
}
