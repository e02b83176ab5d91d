package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/all"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/sqldb"
)

// open opens the backend that the flag, the environment or the default names.
// owner is the program that others will see as a holder.
func open(ctx context.Context, flag, owner string, observer distlock.Observer) (distlock.Provider, error) {
	target, err := backendURL(flag)
	if err != nil {
		return nil, err
	}
	me := distlock.ThisProcess()
	me.Program = cmp.Or(owner, me.Program)
	return all.OpenWith(ctx, target, &distlock.Options{Owner: me, Observer: observer})
}

// withoutCreate keeps a run on PostgreSQL from creating the token sequence, so that the command
// finds the database unchanged: it may load a dump that has the sequence. Until somebody creates
// it, tokens come from the server's clock. With mode=table no_create means something else, and
// require_token needs the sequence.
func withoutCreate(target string) string {
	u, err := postgres.Scheme().ParseURL(target)
	if err != nil || u.Query.Has("no_create") || u.Query.Has("mode") {
		return target
	}
	if required, _ := strconv.ParseBool(u.Query.Get("require_token")); required {
		return target
	}
	before, query, _ := strings.Cut(target, "?")
	return before + "?" + strings.TrimPrefix(query+"&no_create=true", "&")
}

// warnOfEmptyBackend reports an unset shell variable in the place of the URL. With the default
// backend, local files, every host would run the job that only one should run.
func warnOfEmptyBackend(cmd *cobra.Command, _ []string) {
	const local = "so the locks are local files, which exclude nobody on other machines; give it a URL, or "
	flag := cmd.Flag("backend")
	switch env, set := os.LookupEnv("DISTLOCK_URL"); {
	case flag.Value.String() != "" || env != "":
	case flag.Changed:
		warn(errors.New("--backend is empty, " + local + "leave it out"))
	case set:
		warn(errors.New("DISTLOCK_URL is set but empty, " + local + "unset it"))
	}
}

// backendURL returns the URL of the backend to use.
func backendURL(flag string) (string, error) {
	target := cmp.Or(flag, os.Getenv("DISTLOCK_URL"))
	if target == "" {
		dir, err := defaultDir()
		if err != nil {
			return "", err
		}
		return fileURL(dir) + "?single_host=true", nil // also if the home directory is on NFS
	}
	target = lockurl.Clean(target)
	switch scheme, _, _ := strings.Cut(strings.ToLower(target), ":"); {
	case scheme == "":
		return "", usage("the URL of the backend is empty, or begins with a colon")
	case scheme == "mem":
		return "", usage("the backend is mem:, whose locks exclude nobody outside this process")
	case slices.Contains(sqldb.SQLiteScheme().Names, scheme) && !slices.Contains(sql.Drivers(), "sqlite"):
		return "", usage("this distlock was built without the driver for SQLite, which is large; " +
			"go install -tags=sqlite github.com/distlock/distlock-go/distlock/cmd/distlock@latest")
	}
	return target, nil
}

// withProvider opens the backend for the duration of f.
func withProvider(ctx context.Context, flag string, f func(distlock.Provider) error) error {
	p, err := open(ctx, flag, "", nil)
	if err != nil {
		return err
	}
	defer func() { warn(p.Close()) }()
	return f(p)
}

// fileURL returns the URL of a directory.
func fileURL(dir string) string {
	path := filepath.ToSlash(dir)
	if !strings.HasPrefix(path, "/") {
		path = "/" + path // C:/locks
	}
	u := url.URL{Scheme: "file", Path: path}
	return strings.ReplaceAll(u.String(), "@", "%40")
}
