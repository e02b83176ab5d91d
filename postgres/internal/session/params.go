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

// paramsOf returns the parameters of a connection string of either form, each with its last value. The result is nil
// for malformed pairs.
func paramsOf(dsn string) url.Values {
	if pairs := strings.TrimSpace(dsn); pairs != "" && !isURL(dsn) {
		params, _ := ParseKeywords(pairs)
		return params
	}
	_, query, _ := strings.Cut(dsn, "?")
	return parseQuery(query)
}

// parseQuery returns the parameters in the query of a URL, each with its last value. It leaves out malformed pairs.
// As in libpq, "+" and ";" are plain characters, and spaces around a name or a value count only if they are encoded.
func parseQuery(query string) url.Values {
	params := make(url.Values)
	for pair := range strings.SplitSeq(query, "&") {
		rawName, rawValue, _ := strings.Cut(pair, "=")
		name, nameErr := url.PathUnescape(strings.Trim(rawName, " "))
		value, valueErr := url.PathUnescape(strings.Trim(rawValue, " "))
		if pair != "" && nameErr == nil && valueErr == nil {
			params.Set(name, value)
		}
	}
	return params
}

// withEmptyParams returns a connection string in which the named parameters are empty. That also overrides the environment.
func withEmptyParams(dsn string, names ...string) string {
	if !isURL(dsn) { // The pairs are written anew, because a last one without a value would take appended text for its value.
		params := paramsOf(dsn)
		for _, name := range names {
			params.Set(name, "")
		}
		var pairs []string
		for name := range params {
			pairs = append(pairs, name+"='"+strings.NewReplacer(`\`, `\\`, "'", `\'`).Replace(params.Get(name))+"'")
		}
		return strings.Join(pairs, " ")
	}
	// Versions of pgx differ in which value of a URL counts, so the others are removed.
	address, query, _ := strings.Cut(dsn, "?")
	others := slices.DeleteFunc(strings.Split(query, "&"), func(pair string) bool {
		return pair == "" || slices.ContainsFunc(names, parseQuery(pair).Has) // A name may be percent-encoded.
	})
	empty := strings.Join(names, "=&") + "="
	return address + "?" + strings.Join(append([]string{empty}, others...), "&")
}
