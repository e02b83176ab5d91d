//go:build unix

package tooltest

import (
	"crypto/rand"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/testenv"
)

// etcdURL and mongodbURL return a URL of the shared server, with a place of its own for the locks.
func etcdURL(t *testing.T) string {
	testenv.SkipIfListed(t, "etcd")
	return "etcd://" + sharedServer(t, "ETCD") + "/?namespace=" + rand.Text()
}

func mongodbURL(t *testing.T) string {
	testenv.SkipIfListed(t, "mongodb")
	return with(sharedServer(t, "MONGODB"), "collection="+rand.Text())
}

func TestToolOnLargeBackends(t *testing.T) {
	t.Parallel()
	for name, url := range map[string]func(*testing.T) string{"etcd": etcdURL, "mongodb": mongodbURL} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := url(t)
			out, _ := command(t, url, "doctor", "--json").Output() // It exits with 1 if it warns of the server.
			var report healthCheck
			require.NoError(t, json.Unmarshal(out, &report))
			require.Contains(t, []string{"healthy", "warnings"}, report.Verdict)
			require.Equal(t, name, report.Backend)
			require.NotEmpty(t, report.Facts["version"])
			holdInspectAndBreak(t, with(url, "lease=4s"), true)
			require.Contains(t, run(t, url, 0, "gc"), map[string]string{"etcd": "nothing to remove", "mongodb": "0 records were removed"}[name])
		})
	}
}
