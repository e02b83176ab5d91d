//go:build unix

package backends

import (
	"net/url"
	"strings"
)

// With adds parameters to a URL.
func With(rawURL, parameters string) string {
	switch {
	case parameters == "":
		return rawURL
	case strings.Contains(rawURL, "?"):
		return rawURL + "&" + parameters
	}
	return rawURL + "?" + parameters
}

// url returns a URL with the login and the addresses, and with those parameters that are not empty.
func (a Access) url(scheme, path string, parameters ...string) (string, error) {
	login := ""
	switch {
	case a.Password != "":
		login = url.UserPassword(a.User, a.Password).String() + "@"
	case a.User != "":
		login = url.User(a.User).String() + "@"
	}
	text := scheme + "://" + login + strings.Join(a.Addrs, ",") + "/" + path
	for _, p := range parameters {
		text = With(text, p)
	}
	return text, nil
}

// endpoint returns the parameter that sends a cloud's client to the first address.
func (a Access) endpoint() string { return "endpoint=" + a.ifTLS("https://", "http://") + a.Addrs[0] }

// ifTLS returns one text with TLS, and another without.
func (a Access) ifTLS(with, without string) string {
	if a.TLS {
		return with
	}
	return without
}

// trust returns the parameter of that name for the authority, or "" if there is none to name.
func (a Access) trust(name string) string {
	if !a.TLS || a.CA == "" {
		return ""
	}
	return name + "=" + a.CA
}
