package backend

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
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/sqldb"
)

// A Location is the backend that a command has queried. A result such as "backup is free" is
// misleading without it.
type Location struct {
	URL        string // without credentials
	Details    string // what else selects the locks, such as the cluster that a kubeconfig names; may be empty
	isDefault  bool   // neither --backend nor DISTLOCK_URL has chosen it
	MissingDir string // the directory of the file backend, if it does not exist

	provider         distlock.Provider // or nil
	missingNamespace bool              // set by Missing
	namespace        string            // the parameter of the URL
}

// Locate describes the backend for the value of --backend. provider may be nil.
func Locate(flag string, provider distlock.Provider) *Location {
	target, _ := URL(flag) // An error here has already ended the command.
	l := &Location{provider: provider, URL: lockurl.Redact(target), isDefault: flag == "" && os.Getenv("DISTLOCK_URL") == ""}
	_, query := cutQuery(target)
	given, _ := url.ParseQuery(query)
	l.namespace = given.Get("namespace")
	if selecting := showParams(given, "mode", "table", "namespace", "keys"); selecting != "" {
		l.URL += "?" + selecting
	}
	// Scripts compare the URL in the JSON output, so further parameters belong in the details.
	l.Details = cmp.Or(resolve(target, provider), showParams(given, "db", "master", "socket", "unix_socket", "raw_names", "context", "database", "collection"))
	if files, ok := provider.(*distlock.FileProvider); ok {
		dir := filepath.Dir(files.Path(distlock.KindLock, "any"))
		if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
			l.MissingDir = dir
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
	if provider == nil {
		return ""
	}
	if p, ok := provider.(interface{ Location() string }); ok && p.Location() != "" {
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

// Name names the backend for a message.
func Name(flag string) string { return Locate(flag, nil).String() }

// String describes the backend for a message.
func (l *Location) String() string {
	if l.isDefault {
		return output.Printable(l.URL) + ", local files because neither --backend nor DISTLOCK_URL is set"
	}
	if l.Details != "" {
		return output.Printable(l.URL + ", " + l.Details)
	}
	return output.Printable(l.URL)
}

// Announce names the backend on standard error. JSON output has the backend in its objects, and scripts may
// mix both streams. So with JSON only a terminal gets the line, unless the directory or the namespace is missing.
func (l *Location) Announce(ctx context.Context, foundNothing, asJSON bool) {
	if !l.AnnounceMissing(ctx, foundNothing) && (!asJSON || term.IsTerminal(int(os.Stderr.Fd()))) {
		fmt.Fprintln(os.Stderr, "distlock: backend "+l.String())
	}
}

// AnnounceMissing names the backend only if its directory or namespace is missing, and reports whether it is.
func (l *Location) AnnounceMissing(ctx context.Context, foundNothing bool) bool {
	missing := l.Missing(ctx, foundNothing)
	if missing != "" {
		fmt.Fprintln(os.Stderr, "distlock: backend "+l.String()+": "+missing)
	}
	return missing != ""
}

// Missing says that the directory or the namespace does not exist, or returns "". Only if the query has
// found nothing is a provider on Kubernetes asked whether its namespace exists.
func (l *Location) Missing(ctx context.Context, foundNothing bool) string {
	if p, ok := l.provider.(interface{ NamespaceMissing(context.Context) bool }); ok && foundNothing {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second) // The result only improves a message.
		defer cancel()
		l.missingNamespace = p.NamespaceMissing(ctx)
	}
	switch {
	case l.MissingDir != "":
		return "the directory does not exist"
	case l.missingNamespace:
		return "the namespace does not exist"
	}
	return ""
}

// NameJobLocks replaces the keys of PostgreSQL by the names of the jobs that have them, if keys are hashed, as by default.
func (l *Location) NameJobLocks(locks []distlock.Status, jobs []distlock.JobStatus) {
	if _, hasKeys := l.provider.(*distlock.PostgresProvider); !hasKeys || len(locks) == 0 {
		return
	}
	names := make(map[string]string, len(jobs))
	for _, job := range jobs {
		names[fmt.Sprint("key ", postgres.LockKey(l.namespace, job.Name))] = job.Name
	}
	for i := range locks {
		if name, ok := names[locks[i].Name]; ok {
			locks[i].Name = name
			locks[i].Kind = distlock.KindLock
		}
	}
	slices.SortStableFunc(locks, func(a, b distlock.Status) int { return strings.Compare(a.Name, b.Name) })
}

// NotHeld is the message for a name without holders.
func (l *Location) NotHeld(name string) string {
	if l.MissingDir != "" {
		return fmt.Sprintf("%s was not found: there is no directory %s", output.QuoteName(name), output.Printable(l.MissingDir))
	}
	if l.missingNamespace {
		return fmt.Sprintf("%s was not found: there is no %s", output.QuoteName(name), output.Printable(l.Details))
	}
	return output.QuoteName(name) + " is free"
}

// PrintJSON prints an array in which each object names its backend.
func (l *Location) PrintJSON(all []distlock.Status) error { return l.PrintJSONWithGroup(all, "", nil) }

// PrintJSONWithGroup is PrintJSON with one more object for a partition group, unless that has no members. The object has
// empty lists of holders and waiters, for the scripts that expect those.
func (l *Location) PrintJSONWithGroup(all []distlock.Status, group string, members []distlock.GroupMember) error {
	type located struct {
		distlock.Status
		Members  []distlock.GroupMember `json:"members,omitempty"`
		Backend  string                 `json:"backend"`
		Location string                 `json:"location,omitempty"`
	}
	list := make([]located, 0, len(all)+1)
	for _, s := range output.WithEmptyLists(all) {
		list = append(list, located{s, nil, l.URL, l.Details})
	}
	if len(members) > 0 {
		s := distlock.Status{Name: group, Kind: "group", Holders: []distlock.Holder{}, Waiters: []distlock.Waiter{}}
		list = append(list, located{s, members, l.URL, l.Details})
	}
	return output.PrintJSON(list)
}
