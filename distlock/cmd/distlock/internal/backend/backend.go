// Package backend chooses the backend from --backend, DISTLOCK_URL or the default, opens it and describes it.
package backend

import (
	"cmp"
	"context"
	"database/sql"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	_ "github.com/go-sql-driver/mysql" // for mysql: URLs

	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/all"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/sqldb"
)

// Open opens the backend that the flag, the environment or the default names.
// owner is the program that others will see as a holder.
func Open(ctx context.Context, flag, owner string, observer distlock.Observer) (distlock.Provider, error) {
	target, err := URL(flag)
	if err != nil {
		return nil, err
	}
	me := distlock.ThisProcess()
	me.Program = cmp.Or(owner, me.Program)
	return all.OpenWith(ctx, target, &distlock.Options{Owner: me, Observer: observer})
}

// WithoutCreate keeps a run on PostgreSQL from creating the token sequence, so that the command
// finds the database unchanged: it may load a dump that has the sequence. Until somebody creates
// it, tokens come from the server's clock. With mode=table no_create means something else, and
// require_token needs the sequence.
func WithoutCreate(target string) string {
	u, err := postgres.Scheme().ParseURL(target)
	if err != nil || u.Query.Has("no_create") || u.Query.Has("mode") {
		return target
	}
	if required, _ := strconv.ParseBool(u.Query.Get("require_token")); required {
		return target
	}
	before, query := cutQuery(target)
	return before + "?" + strings.TrimPrefix(query+"&no_create=true", "&")
}

// WithFewConnections limits the connections of a runner with that many lines to an SQL server, unless the URL does.
// With advisory locks, all standbys share one. A table needs more than three only if hundreds of lines are due together.
func WithFewConnections(target string, lines int) string {
	u, err := postgres.Scheme().ParseURL(target)
	isTable := err != nil || u.Query.Has("mode")
	if err != nil {
		u, err = sqldb.MySQLScheme().ParseURL(target)
	}
	if err != nil || u.Query.Has("max_waiters") || u.Query.Has("max_conns") {
		return target
	}
	limit := "&max_waiters=1"
	if isTable {
		limit = "&max_conns=" + strconv.Itoa(min(max(3, lines/30), 16))
	}
	before, query := cutQuery(target)
	return before + "?" + strings.TrimPrefix(query+limit, "&")
}

// cutQuery cuts a URL at the "?" that begins its parameters. In the form user:password@tcp(host:port)
// or unix(/path), the password and the path may have a "?" too.
func cutQuery(target string) (before, query string) {
	address := regexp.MustCompile(`(?s)^[^:]*://(.*@)?(tcp|unix)\([^)@]*\)`).FindString(target)
	rest, query, _ := strings.Cut(target[len(address):], "?")
	return address + rest, query
}

// URL returns the URL of the backend to use.
func URL(flag string) (string, error) { return chooseURL(flag, migrateXDGDir) }

// chooseURL is URL with the function that chooses between the two default directories.
func chooseURL(flag string, choose func(xdg, dir string) string) (string, error) {
	target := cmp.Or(flag, os.Getenv("DISTLOCK_URL"))
	if target == "" {
		dir, err := defaultDir(choose)
		if err != nil {
			return "", err
		}
		return FileURL(dir) + "?single_host=true", nil // also if the home directory is on NFS
	}
	target = lockurl.FromDSN(target, postgres.Scheme(), sqldb.MySQLScheme())
	switch scheme, _, _ := strings.Cut(strings.ToLower(target), ":"); {
	case scheme == "":
		return "", exit.Usagef("the URL of the backend is empty, or begins with a colon")
	case scheme == "mem":
		return "", exit.Usagef("the backend is mem:, whose locks exclude nobody outside this process")
	case slices.Contains(sqldb.SQLiteScheme().Names, scheme) && !slices.Contains(sql.Drivers(), "sqlite"):
		return "", exit.Usagef("this distlock was built without the driver for SQLite, which is large; " +
			"go install -tags=sqlite github.com/distlock/distlock-go/distlock/cmd/distlock@latest")
	}
	return target, nil
}

// With opens the backend for the duration of f.
func With(ctx context.Context, flag string, f func(distlock.Provider) error) error {
	target, err := URL(flag)
	if err != nil {
		return err
	}
	if err := checkSQLiteRights(sqlitePath(target)); err != nil {
		return err
	}
	p, err := Open(ctx, target, "", nil)
	if err != nil {
		return err
	}
	defer func() { output.Warn(p.Close()) }()
	return f(p)
}

// FileURL returns the URL of a directory.
func FileURL(dir string) string {
	path := filepath.ToSlash(dir)
	if !strings.HasPrefix(path, "/") {
		path = "/" + path // C:/locks
	}
	u := url.URL{Scheme: "file", Path: path}
	return strings.ReplaceAll(u.String(), "@", "%40")
}

// NameArgument returns the name that an argument means. A script may pass on the quotes that ls prints
// around a name. A key of PostgreSQL is accepted with them. Any other name may really have quotes, and
// break must not guess, so it only gets a warning.
func NameArgument(p distlock.Provider, arg string) string {
	name, err := strconv.Unquote(arg)
	if err != nil || output.QuoteName(name) != arg {
		return arg
	}
	if _, hasKeys := p.(*distlock.PostgresProvider); hasKeys && strings.HasPrefix(name, "key ") {
		return name
	}
	output.Warnf("the quotes in %s count as part of the name; if they come from distlock ls, remove them, or use ls --json", arg)
	return arg
}
