package typecheck

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheck(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, text := range map[string]string{
		"go.mod":       "module example.com/m\n\ngo 1.27\n",
		"m.go":         "package m\n\nconst Big int = 1 << 40\n",
		"m_windows.go": "package m\n\nvar Here = nowhere\n",
		"m_test.go":    "package m\n\nvar _ string = Big\n",
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	err := Check(dir, []string{"GOWORK=off", "GOOS=windows", "GOARCH=386"}, "./...")
	for _, wrong := range []string{"(overflows)", "nowhere", "cannot use Big"} {
		require.ErrorContains(t, err, wrong)
	}

	require.NoError(t, os.Remove(filepath.Join(dir, "m_test.go")))
	require.NoError(t, Check(dir, []string{"GOWORK=off", "GOOS=linux", "GOARCH=amd64"}, "./..."))
	require.Error(t, Check(dir, []string{"GOWORK=off"}, "./nothing/..."))
}
