package backend

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/internal/catalog"
)

// ReadOnlyURL is [URL] for a command that must create nothing: no directory, table or sequence.
func ReadOnlyURL(flag string) (string, error) {
	target, err := chooseURL(flag, func(xdg, dir string) string {
		if hasValues(xdg) { // migrateXDGDir leaves such a directory in use.
			return xdg
		}
		return dir
	})
	if kind := Kind(target); err != nil || kind != "postgres" && kind != "sqldb" {
		return target, err
	}
	before, query := cutQuery(target)
	params := slices.DeleteFunc(strings.Split(query, "&"), func(param string) bool {
		name, _, _ := strings.Cut(param, "=")
		return name == "" || name == "no_create" || name == "require_token" // A reader needs no token.
	})
	return before + "?" + strings.Join(append(params, "no_create=true"), "&"), nil
}

// OpenReadOnly opens a result of [ReadOnlyURL]. Call [CheckSQLite] before each use of the provider.
func OpenReadOnly(ctx context.Context, target string) (distlock.Provider, error) {
	p, err := Open(ctx, target, "", nil)
	if err != nil || sqlitePath(target) == "" {
		return p, err
	}
	if err := p.Close(); err != nil { // It has validated the URL, and has not touched the file.
		return nil, err
	}
	return openSQLiteReader(target)
}

// Kind returns the Backend of the events of a URL's provider, such as "redlock". It needs no provider,
// because some cannot be opened during an outage.
func Kind(target string) string {
	scheme := strings.ToLower(target[:max(strings.IndexAny(target, ":+"), 0)])
	_, query := cutQuery(target)
	params, _ := url.ParseQuery(query)
	switch scheme {
	case "postgres", "postgresql":
		if params.Has("mode") {
			return "sqldb"
		}
		return "postgres"
	case "mysql", "mariadb", "sqlite", "sqlite3":
		return "sqldb"
	case "redis", "rediss", "valkey", "valkeys", "unix":
		if params.Get("mode") == "redlock" {
			return "redlock"
		}
		return "redis"
	}
	if b, ok := catalog.ByScheme(scheme); ok {
		return b.Name
	}
	return scheme
}
