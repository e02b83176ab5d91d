package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/sqldb"
)

// A location is the backend that a command has queried. A result such as "backup is free" is
// misleading without it.
type location struct {
	url        string // without credentials
	details    string // what else selects the locks, such as the cluster that a kubeconfig names; may be empty
	isDefault  bool   // neither --backend nor DISTLOCK_URL has chosen it
	missingDir string // the directory of the file backend, if it does not exist

	missingNamespace bool // set by the command; see namespaceMissing
}

// locate describes the backend for the value of --backend. provider may be nil.
func locate(flag string, provider distlock.Provider) location {
	target, _ := backendURL(flag) // An error here has already ended the command.
	l := location{url: lockurl.Redact(target), isDefault: flag == "" && os.Getenv("DISTLOCK_URL") == ""}
	_, query, _ := strings.Cut(target, "?")
	given, _ := url.ParseQuery(query)
	if selecting := showParams(given, "mode", "table", "namespace", "keys"); selecting != "" {
		l.url += "?" + selecting
	}
	// Scripts compare the URL in the JSON output, so further parameters belong in the details.
	l.details = cmp.Or(resolve(target, provider), showParams(given, "db", "master", "socket", "unix_socket", "raw_names", "context", "database", "collection"))
	if files, ok := provider.(*distlock.FileProvider); ok {
		dir := filepath.Dir(files.Path(distlock.KindLock, "any"))
		if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
			l.missingDir = dir
		}
	}
	return l
}

// showParams returns those of the named parameters that are given, as a query.
func showParams(given url.Values, names ...string) string {
	var shown []string
	for _, name := range names {
		if given.Has(name) && !strings.Contains(given.Get(name), "=") { // After a wrong separator, that may be a password.
			shown = append(shown, name+"="+url.QueryEscape(given.Get(name)))
		}
	}
	return strings.Join(shown, "&")
}

// resolve returns where the locks of a provider are, if a configuration file, the environment or the working
// directory may decide that. Otherwise, and for a nil provider, it returns "".
func resolve(target string, provider distlock.Provider) string {
	switch p := provider.(type) {
	case nil:
		return ""
	case interface{ Location() string }:
		return p.Location()
	}
	if u, err := postgres.Scheme().ParseURL(target); err == nil {
		explicit := len(u.Hosts) > 0 && len(u.Path) > 1 && os.Getenv("PGPORT")+os.Getenv("PGSERVICE") == "" &&
			!slices.ContainsFunc([]string{"host", "port", "dbname", "database", "service"}, u.Query.Has)
		if config, err := postgres.ConfigFromURL(u); err == nil && !explicit {
			return fmt.Sprintf("database %s at %s, port %d", cmp.Or(config.Database, config.User), config.Host, config.Port)
		}
	}
	for _, scheme := range []lockurl.Scheme{{Names: []string{"file"}}, sqldb.SQLiteScheme()} {
		if u, err := scheme.ParseURL(target); err == nil && u.Relative() {
			path, _ := filepath.Abs(u.Path) // Without a working directory there is nothing to add.
			return path
		}
	}
	return ""
}

// namespaceMissing asks a provider on Kubernetes whether its namespace is missing. Call it if a query has found nothing.
func namespaceMissing(ctx context.Context, provider distlock.Provider) bool {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second) // The result only improves a message.
	defer cancel()
	p, ok := provider.(interface{ NamespaceMissing(context.Context) bool })
	return ok && p.NamespaceMissing(ctx)
}

// backendName names the backend for a message.
func backendName(flag string) string { return locate(flag, nil).String() }

func (l location) String() string {
	if l.isDefault {
		return printable(l.url) + ", local files because neither --backend nor DISTLOCK_URL is set"
	}
	if l.details != "" {
		return printable(l.url + ", " + l.details)
	}
	return printable(l.url)
}

// announce names the backend on standard error. JSON output has the backend in its objects, and scripts may
// mix both streams. So with JSON only a terminal gets the line, unless the directory or the namespace is missing.
func (l location) announce(asJSON bool) {
	var missing string
	switch {
	case l.missingDir != "":
		missing = ": the directory does not exist"
	case l.missingNamespace:
		missing = ": the namespace does not exist"
	}
	if !asJSON || missing != "" || term.IsTerminal(int(os.Stderr.Fd())) {
		fmt.Fprintln(os.Stderr, "distlock: backend "+l.String()+missing)
	}
}

// notHeld is the message for a name without holders.
func (l location) notHeld(name string) string {
	if l.missingDir != "" {
		return fmt.Sprintf("%s was not found: there is no directory %s", quoteName(name), printable(l.missingDir))
	}
	if l.missingNamespace {
		return fmt.Sprintf("%s was not found: there is no %s", quoteName(name), printable(l.details))
	}
	return quoteName(name) + " is free"
}
