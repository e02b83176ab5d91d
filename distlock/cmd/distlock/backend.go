package main

import (
	"context"
	"database/sql"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distlock/distlock-go/distlock"
)

// open opens the backend that the flag, the environment or the default names.
// owner is the program that others will see as a holder.
func open(ctx context.Context, flag, owner string, observer distlock.Observer) (distlock.Provider, error) {
	target, err := backendURL(flag)
	if err != nil {
		return nil, err
	}
	me := distlock.ThisProcess()
	if owner != "" {
		me.Program = owner
	}
	return distlock.OpenWith(ctx, target, &distlock.Options{Owner: me, Observer: observer})
}

// leavesNoTrace has a run on PostgreSQL not make the token sequence, so that the command finds
// the database as it was: it may load a dump that has one. Until somebody makes it, tokens come
// from the server's clock. With another mode the parameter means something else, and
// require_token needs the sequence.
func leavesNoTrace(target string) string {
	before, query, has := strings.Cut(target, "?")
	scheme, _, _ := strings.Cut(strings.ToLower(before), ":")
	given, err := url.ParseQuery(query)
	if scheme != "postgres" && scheme != "postgresql" || err != nil || given.Has("no_create") || given.Has("mode") || given.Get("require_token") == "true" {
		return target
	}
	if has && query != "" {
		return target + "&no_create=true"
	}
	return before + "?no_create=true"
}

// backendURL returns the URL of the backend to use.
func backendURL(flag string) (string, error) {
	target := flag
	if target == "" {
		target = os.Getenv("DISTLOCK_URL")
	}
	if target == "" {
		dir, err := defaultDir()
		if err != nil {
			return "", err
		}
		return fileURL(dir) + "?single_host=true", nil // also where the home is on NFS
	}
	switch scheme, _, _ := strings.Cut(target, ":"); {
	case strings.EqualFold(scheme, "mem"):
		return "", &exitError{code: codeUsage, err: errors.New("the backend is mem:, whose locks exclude nobody outside this process")}
	case strings.EqualFold(scheme, "sqlite") && !slices.Contains(sql.Drivers(), "sqlite"):
		return "", &exitError{code: codeUsage, err: errors.New("this distlock was built without the driver for SQLite, which is large; " +
			"go install -tags=sqlite github.com/distlock/distlock-go/distlock/cmd/distlock@latest")}
	}
	return target, nil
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
