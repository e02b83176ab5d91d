package session

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// This file reads and changes single parameters of a connection string, which pgx does not expose.

// ParseKeywords reads libpq's pairs of a keyword and a value. A value may have single quotes around it, a
// backslash escapes the next character, and the last value of a keyword counts.
func ParseKeywords(dsn string) (params url.Values, ok bool) {
	if keyword, _, found := strings.Cut(dsn, "="); !found || strings.Contains(keyword, ":") {
		return nil, false // This spares a URL the cost of compiling the patterns.
	}
	// One pair: the keyword, "=", and then a quoted value, a bare value, or the end of the string.
	pair := regexp.MustCompile(`(?s)^([\w.]+)\s*=\s*(?:'((?:[^'\\]|\\.)*)'|((?:[^\s'\\]|\\.)(?:[^\s\\]|\\.)*)|$)\s*`)
	escape := regexp.MustCompile(`(?s)\\(.)`)
	params = make(url.Values)
	for dsn != "" {
		match := pair.FindStringSubmatch(dsn)
		if match == nil {
			return nil, false
		}
		keyword := match[1]
		if keyword == "database" {
			keyword = "dbname"
		}
		value := cmp.Or(match[2], match[3]) // quoted or bare
		isEmptyUser := keyword == "user" && value == ""
		if !isEmptyUser { // pgx skips an empty user too.
			params.Set(keyword, escape.ReplaceAllString(value, "$1"))
		}
		dsn = dsn[len(match[0]):]
	}
	return params, true
}

// paramsOf returns the parameters of a connection string of either form. It leaves out what is malformed.
func paramsOf(dsn string) url.Values {
	if !isURL(dsn) {
		params, _ := ParseKeywords(strings.TrimSpace(dsn))
		return params
	}
	_, query, _ := strings.Cut(dsn, "?")
	params, _ := url.ParseQuery(strings.ReplaceAll(query, "+", "%2B")) // For libpq a "+" is no space.
	return params
}

// withEmptyParams returns a connection string in which the named parameters are empty. That also overrides the environment.
func withEmptyParams(dsn string, names ...string) string {
	if !isURL(dsn) {
		return dsn + " " + strings.Join(names, "='' ") + "=''" // The last value counts.
	}
	// Versions of pgx differ in which value of a URL counts, so the others are removed.
	address, query, _ := strings.Cut(dsn, "?")
	others := slices.DeleteFunc(strings.Split(query, "&"), func(pair string) bool {
		name, _, _ := strings.Cut(pair, "=")
		return pair == "" || slices.Contains(names, name)
	})
	empty := strings.Join(names, "=&") + "="
	return address + "?" + strings.Join(append([]string{empty}, others...), "&")
}
