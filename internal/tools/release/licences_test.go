package release

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLicences(t *testing.T) {
	t.Setenv("GOWORK", "off")
	root := t.TempDir()
	for name, text := range map[string]string{
		"go.mod":                    "module example.com/tool\n\ngo 1.27\n\nrequire example.com/lib v1.2.3\n\nreplace example.com/lib => ./lib\n",
		"LICENSE":                   "our own terms",
		"main.go":                   "package main\n\nimport _ \"example.com/lib\"\n\nfunc main() {}\n",
		"main_windows.go":           "package main\n\nimport _ \"example.com/lib/copied/console\"\n",
		"lib/go.mod":                "module example.com/lib\n",
		"lib/LICENSE.txt":           "terms of lib",
		"lib/license.go":            "package lib\n",
		"lib/copied/NOTICE":         "notice of the copy",
		"lib/copied/console/any.go": "package console\n",
		"lib/unused/LICENSE":        "terms of what is not linked",
	} {
		put(t, root, name, text)
	}
	text, err := Licences(root, ".", []string{"linux/amd64", "windows/arm64"})
	require.NoError(t, err)
	require.Contains(t, text, "==== Go/LICENSE ====\n\nCopyright")
	require.Contains(t, text, "==== example.com/lib@v1.2.3/LICENSE.txt ====\n\nterms of lib\n")
	require.Contains(t, text, "==== example.com/lib@v1.2.3/copied/NOTICE ====\n\nnotice of the copy\n")
	for _, other := range []string{"our own terms", "package lib", "not linked"} {
		require.NotContains(t, text, other)
	}

	require.NoError(t, os.Remove(filepath.Join(root, "lib", "LICENSE.txt")))
	_, err = Licences(root, ".", []string{"linux/amd64"})
	require.ErrorContains(t, err, "example.com/lib@v1.2.3 has no licence file")
}
