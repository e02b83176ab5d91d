package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPlantedBreaksFail(t *testing.T) {
	root := t.TempDir()
	put := func(name, text string) {
		file := filepath.Join(root, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o755))
		require.NoError(t, os.WriteFile(file, []byte(text), 0o644))
	}
	run := func(args ...string) string {
		out, err := git(root, args...)
		require.NoError(t, err)
		return out
	}
	commit := func(declarations string) string {
		put("core/core.go", "package core\n"+declarations)
		run("add", "--all")
		run("-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-m", declarations)
		return run("rev-parse", "HEAD")
	}
	run("init")
	put("go.work", "go 1.27\nuse ./core\nuse ./file\n")
	put("core/go.mod", "module example.com/core\ngo 1.27\n")
	put("core/internal/hidden.go", "package internal\nvar Hidden int")
	put("file/go.mod", "module example.com/file\ngo 1.27\n")
	put("file/file.go", "package file")
	first := commit("var First int")
	run("tag", "core/v0.9.0")
	run("tag", "core/v0.10.0-rc.1")
	commit("var Tagged int")
	run("tag", "core/v0.10.0")

	put("core/internal/hidden.go", "package internal")
	commit("var Tagged, Added int")
	require.NoError(t, check(root, nil, t.Output()), "additions and internal changes are no breaks")
	require.ErrorContains(t, check(root, []string{first}, t.Output()), "First: removed", "a tag does not replace the released commits")
	require.ErrorContains(t, check(root, []string{"0123abcd"}, t.Output()), "--unshallow", "a missing release does not pass")

	put("core/core.go", "package core\nvar Tagged string")
	put("go.work", "go 1.27\nuse ./core\n")
	err := check(root, nil, t.Output())
	require.ErrorContains(t, err, "incompatible with core/v0.10.0: ")
	require.ErrorContains(t, err, "Tagged: changed from int to string")
	require.ErrorContains(t, err, "package example.com/file: removed")
}
