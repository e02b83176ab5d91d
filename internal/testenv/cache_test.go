//go:build unix

package testenv

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCondaInstallsOnce(t *testing.T) {
	thing := product{name: "Thing", servers: []string{"distlock-thing"}, condaPackage: "thing=1.2"}
	cache, bin, path := t.TempDir(), t.TempDir(), os.Getenv("PATH")
	t.Setenv(CacheVar, cache)
	t.Setenv(InstallVar, "")

	t.Setenv("PATH", bin)
	_, err := locate(t.Context(), thing)
	require.ErrorIs(t, err, ErrMissing)
	require.ErrorContains(t, err, "micromamba, which would install thing=1.2 from conda-forge, is not in PATH")

	// This micromamba records its calls, and fails the first one after it has created the program.
	calls := filepath.Join(bin, "calls")
	require.NoError(t, os.WriteFile(filepath.Join(bin, "micromamba"), []byte(`#!/bin/sh
mkdir -p "$5/bin" && cp "$0" "$5/bin/distlock-thing"
test -e `+calls+` || { touch `+calls+`; echo no space left; exit 1; }
echo "$*" >>`+calls+"\n"), 0o755))
	t.Setenv("PATH", bin+":"+path)
	_, err = locate(t.Context(), thing)
	require.ErrorContains(t, err, "no space left")
	require.Zero(t, thing.findCached(), "an interrupted installation must not be used")

	loc, err := locate(t.Context(), thing)
	require.NoError(t, err)
	prefix := filepath.Join(cache, "thing-1.2")
	require.Equal(t, filepath.Join(prefix, "bin"), loc.dir)
	require.NoError(t, installInCache(t.Context(), thing))
	called, err := os.ReadFile(calls)
	require.NoError(t, err)
	require.Equal(t, "create -y -q -p "+prefix+" --override-channels -c conda-forge thing=1.2\n", string(called))
}
