//go:build unix

package testenv

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// A configured CockroachDB program is started as a single node, in memory. If it does not start,
// its output is part of the error.
func TestCockroachThatIsNamed(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.Chmod(filepath.Dir(dir), 0o755)) // The server may run as another user.
	require.NoError(t, os.Chmod(dir, 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "cockroach"), []byte("#!/bin/sh\necho \"asked to $*\"\n"), 0o755))
	t.Setenv(CockroachBinVar, dir)
	require.Contains(t, BasicServices().NeedsOf("./sqldb"), "cockroach")
	server, err := StartCockroach(t.Context())
	if err == nil {
		server.Close()
	}
	require.ErrorContains(t, err, "asked to start-single-node --insecure --store=type=mem")
	require.ErrorContains(t, err, "--listen-addr=127.0.0.1:")
}
