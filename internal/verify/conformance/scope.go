//go:build unix

package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/redis"
	"github.com/distlock/distlock-go/sqldb"
)

// A scope is a part of the user's backend that nothing else uses.
type scope struct {
	url      string   // with secrets
	place    string   // where the suite writes, for the user
	options  []string // the names of the user's parameters
	ignored  []string // the names of those that the suite leaves out
	cleanup  string   // see cleanupCommand
	table    string   // the parameter that names the test's table or collection, or ""
	endpoint string   // of a bucket's server, if the URL names one
	private  []string // the parts of the URL, which no report may have
	readOnly bool     // PostgreSQL has no schema in which the suite may store values
}

// parse splits a URL or a connection string of any backend.
func parse(text string) (*lockurl.URL, error) {
	text = lockurl.FromDSN(text, postgres.Scheme(), sqldb.MySQLScheme())
	for _, scheme := range []lockurl.Scheme{postgres.Scheme(), sqldb.MySQLScheme(), redis.Scheme()} {
		if u, err := scheme.ParseURL(text); err == nil {
			return u, nil
		}
	}
	name, _, _ := strings.Cut(lockurl.Redact(text), ":")
	if name == "" {
		return nil, errors.New("DISTLOCK_URL is not a URL")
	}
	return lockurl.Scheme{Names: []string{name}}.ParseURL(text)
}

// newScope moves a URL to a place whose name has id. It refuses a backend for which it knows no such place.
func newScope(url, id string) (s scope, err error) {
	u, err := parse(url)
	if err != nil {
		return s, err
	}
	// The first two would leave the namespace. The others make cases fail on a sound server.
	for _, name := range []string{"raw_names", "keys", "no_create", "require_token", "failover", "quarantine", "max_hold"} {
		if u.Query.Has(name) {
			s.ignored = append(s.ignored, name)
		}
		u.Query.Del(name)
	}
	s.options = slices.DeleteFunc(slices.Sorted(maps.Keys(u.Query)), u.Sensitive)
	if u.Query == nil {
		u.Query = make(map[string][]string)
	}
	if u.Relative() {
		if u.Scheme != "file" && !strings.HasPrefix(u.Scheme, "sqlite") {
			return s, errors.New(`the URL needs "//" after its scheme`)
		}
		if u.Path, err = filepath.Abs(u.Path); err != nil {
			return s, err
		}
	}
	s.place, err = move(u, id)
	if err != nil {
		return s, err
	}
	s.cleanup = cleanupCommand(u)
	s.endpoint = u.Query.Get("endpoint")
	s.private = partsOf(u)
	for _, name := range []string{"table", "collection"} {
		if u.Query.Has(name) {
			s.table = name + "=" + u.Query.Get(name)
		}
	}
	s.readOnly = u.Query.Has("no_create")
	s.url = u.Encode()
	return s, nil
}

// partsOf returns the names and values in a URL.
func partsOf(u *lockurl.URL) []string {
	password, _ := u.User.Password()
	parts := append([]string{u.User.Username(), password, u.Path}, u.Hosts...)
	for _, values := range u.Query {
		parts = append(parts, values...)
	}
	return parts
}

// publishable returns the first line of an error without the words of the URL, and without what looks like an address, a path or a quoted name.
func (s scope) publishable(text string) string {
	text, _, _ = strings.Cut(text, "\n")
	text = regexp.MustCompile(`"[^"]*"|'[^' ]*'|\S*[/@=]\S*|\S*[\w:][.:]\w\S*`).ReplaceAllString(text, "…")
	word := regexp.MustCompile(`[\pL\d_]+`)
	private := word.FindAllString(strings.Join(s.private, " "), -1)
	return word.ReplaceAllStringFunc(text, func(w string) string {
		if slices.Contains(private, w) {
			return "…"
		}
		return w
	})
}

// family returns the scheme of a URL without a variant such as +srv.
func family(u *lockurl.URL) string {
	name, _, _ := strings.Cut(u.Scheme, "+")
	return name
}

// testTable returns a fresh table in the schema of the user's. A table that is named as one for tests stays, because
// the login may be unable to create another.
func testTable(own, id string) string {
	nameAt := strings.LastIndexByte(own, '.') + 1
	if strings.HasPrefix(own[nameAt:], "distlock_test") {
		return own
	}
	return own[:nameAt] + "distlock_test_" + id
}

// move changes u, and describes the new place.
func move(u *lockurl.URL, id string) (place string, err error) {
	set := func(parameter, value string) string {
		u.Query.Set(parameter, value)
		return fmt.Sprintf("the %s %q", parameter, value)
	}
	namespace := cmp.Or(u.Query.Get("namespace"), "distlock") + "-test-" + id
	table := testTable(u.Query.Get("table"), id)
	switch family(u) {
	case "s3", "gs", "gcs", "azblob": // A policy for the user's prefix covers this one.
		u.Path = "/" + cmp.Or(strings.Trim(u.Path, "/"), "distlock") + "/test-" + id
		return fmt.Sprintf("the prefix %q", u.Path[1:]), nil
	case "file":
		u.Path = filepath.Join(u.Path, "test-"+id)
		return fmt.Sprintf("the directory %q", u.Path), nil
	case "dynamodb", "etcd", "etcds", "redis", "rediss", "valkey", "valkeys", "unix":
		return set("namespace", namespace), nil
	case "mongodb":
		return set("collection", testTable(u.Query.Get("collection"), id)), nil
	case "mysql", "mariadb", "sqlite", "sqlite3":
		return set("table", table), nil
	case "postgres", "postgresql":
		if u.Query.Get("mode") == "table" {
			return set("table", table), nil
		}
		// All namespaces share the sequence, and the table of values in its schema.
		if schema, _, ok := strings.Cut(u.Query.Get("token_sequence"), "."); ok && strings.HasPrefix(schema, "distlock_test") {
			return fmt.Sprintf("%s and the schema %q", set("namespace", namespace), schema), nil
		}
		set("token_sequence", table+".missing")
		set("no_create", "true")
		return set("namespace", namespace), nil
	case "kubernetes", "k8s":
		if own := u.Query.Get("namespace"); strings.HasPrefix(own, "distlock-test") {
			return set("namespace", own), nil
		}
		return "", errors.New(`leases have no prefix; run "kubectl create namespace distlock-test", and put namespace=distlock-test into the URL`)
	}
	return "", errors.New("the URL's scheme is not that of a backend that processes can share")
}
