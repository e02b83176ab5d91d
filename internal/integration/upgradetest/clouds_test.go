//go:build unix

package upgradetest

import (
	"net/http"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// firstWithClouds is the first release that has buckets and DynamoDB, and the only one that accepts any endpoint.
const firstWithClouds = "f154effc"

func TestNightlyCloudsShareProofs(t *testing.T) {
	locktest.Nightly(t)
	tools := buildBoth(t, firstWithClouds, toolFolder)
	for _, name := range []string{"s3", "gcs", "azblob", "dynamodb"} {
		t.Run(name, func(t *testing.T) {
			d := backends.Named(name).New(t, backends.Config{})
			shareProof(t, d, tools[before], tools[now])
			shareProof(t, d, tools[now], tools[before])
			if name == "s3" || name == "azblob" {
				shareMisspelledEndpoint(t, d.URL, tools)
			}
		})
	}
}

// shareMisspelledEndpoint adds the bucket's name to the endpoint, with which the URL sound ends.
func shareMisspelledEndpoint(t *testing.T, sound string, tools map[version]string) {
	twice := sound + "/test-locks"
	expect := func(code int, text string, v version, args ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), tools[v], args...)
		out, _ := cmd.CombinedOutput()
		require.Equal(t, code, cmd.ProcessState.ExitCode(), "%s", out)
		require.Contains(t, string(out), text)
	}
	expect(69, "remove the name", now, "run", "--backend", twice, "a", "--", "true")
	advised := strings.Replace(sound, "/?", "/test-locks/distlock?", 1)
	for _, url := range []string{twice, advised} {
		expect(1, "held", before, "run", "--backend", twice, "a", "--", tools[now], "run", "--try", "--backend", url, "a", "--", "true")
		expect(0, "", now, "run", "--backend", url, "a", "--", "true")
	}
	expect(1, `the prefix "test-locks/distlock/"`, now, "doctor", "--backend", twice)
}

// shareProof lets one tool test a new endpoint. The other must then get a lock in three requests.
func shareProof(t *testing.T, d *backends.Deployment, writer, reader string) {
	t.Helper()
	var requests atomic.Int64
	proxy := faultproxy.StartHTTP(d.Addrs[0], func(*http.Request) faultproxy.HTTPFault {
		requests.Add(1)
		return faultproxy.HTTPFault{}
	})
	t.Cleanup(proxy.Close) // The next proxy must get another port.
	url := strings.Replace(d.URL, d.Addrs[0], proxy.Addr(), 1) + "&lease=1h"
	run(t, ".", writer, "run", "--backend", url, "a", "--", "true")
	require.Greater(t, requests.Swap(0), int64(15), "the first process tests the server")

	holder := exec.CommandContext(t.Context(), reader, "run", "--backend", url, "b", "--", "sh", "-c", "echo; cat")
	in, err := holder.StdinPipe()
	require.NoError(t, err)
	out, err := holder.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, holder.Start())
	_, err = out.Read(make([]byte, 1))
	require.NoError(t, err)
	require.EqualValues(t, 3, requests.Load())
	require.NoError(t, in.Close())
	require.NoError(t, holder.Wait())
}
