//go:build unix

package platforms_test

import (
	"archive/zip"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// driverProxy is a module proxy with two releases of example.com/driver. Each requires the same release of
// example.com/transport. The proxy answers a download of the newer transport with the status.
func driverProxy(t *testing.T, status int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		module, file, _ := strings.Cut(r.URL.Path[1:], "/@v/")
		release := strings.TrimSuffix(file, path.Ext(file))
		switch {
		case path.Dir(module) != "example.com":
			http.NotFound(w, r)
		case r.URL.Path == "/example.com/transport/@v/v1.1.0.zip" && status != http.StatusOK:
			w.WriteHeader(status)
		case file == "list":
			fmt.Fprintln(w, "v1.0.0\nv1.1.0")
		case path.Ext(file) == ".info":
			fmt.Fprintf(w, `{"Version": %q}`, release)
		case path.Ext(file) == ".mod" && module == "example.com/driver":
			fmt.Fprintf(w, "module %s\ngo 1.21\nrequire example.com/transport %s\n", module, release)
		case path.Ext(file) == ".mod":
			fmt.Fprintf(w, "module %s\ngo 1.21\n", module)
		default:
			archive := zip.NewWriter(w)
			source, err := archive.Create(module + "@" + release + "/doc.go")
			if assert.NoError(t, err) {
				fmt.Fprintln(source, "package", path.Base(module))
			}
			assert.NoError(t, archive.Close())
		}
	}
}

// newest runs newest.sh for the driver of a driverProxy. The output ends with the scratch module's go.mod.
func newest(t *testing.T, status int) (string, error) {
	proxy := httptest.NewServer(driverProxy(t, status))
	defer proxy.Close()
	cmd := exec.CommandContext(t.Context(), "bash", "newest.sh", "", "example.com/driver", "bash", "-c", `cat "${GOWORK%.work}.mod"`)
	cmd.Env = append(os.Environ(), "GOPROXY="+proxy.URL, "GONOPROXY=none", "GOSUMDB=off", "GOFLAGS=-modcacherw", "GOMODCACHE="+t.TempDir())
	output, err := cmd.CombinedOutput()
	return string(output), err
}

func TestNewestRequiresTheLastRelease(t *testing.T) {
	output, err := newest(t, http.StatusOK)
	require.NoError(t, err, output)
	assert.Contains(t, output, "require example.com/driver v1.1.0")
	assert.NotContains(t, output, "not tested")
}

func TestNewestNamesAReleaseThatTheProxyRefusesAndRequiresTheOneBefore(t *testing.T) {
	output, err := newest(t, http.StatusForbidden)
	require.NoError(t, err, output)
	assert.Contains(t, output, "not tested: the module proxy refuses example.com/driver v1.1.0")
	assert.Contains(t, output, "require example.com/driver v1.0.0")
	assert.NotContains(t, output, "example.com/transport v1.1.0")
}

func TestNewestFailsWhenTheProxyIsBroken(t *testing.T) {
	output, err := newest(t, http.StatusInternalServerError)
	require.Error(t, err, output)
	assert.Contains(t, output, "no version of example.com/driver can be used")
}
