package kubernetestest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/kubernetes"
)

// awaitRole returns the report of Check once the server has loaded a new Role.
func awaitRole(t *testing.T, p core.Checker) (report *core.Report) {
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		var err error
		report, err = p.Check(context.Background())
		require.NoError(t, err)
	}, hangLimit, 100*time.Millisecond)
	return report
}

// The error of a missing permission has manifests that fix it. Without the optional verbs locks work, and Check warns.
func TestMissingRole(t *testing.T) {
	t.Parallel()
	namespace, config := newNamespace(t), adminConfig(t)
	create(t, "/api/v1/namespaces/"+namespace+"/serviceaccounts", `{"metadata": {"name": "app"}}`)
	config.BearerToken = accountToken(t, namespace, "app")
	p := open(t, config, namespace, kubernetes.Options{})
	_, err := p.NewLock("a").Acquire(t.Context())
	require.ErrorIs(t, err, fs.ErrPermission)
	_, manifests, found := strings.Cut(err.Error(), "apply:\n")
	require.True(t, found, err)

	kubectl(t, strings.Replace(manifests, ", watch, list, delete", "", 1), "apply", "-f", "-")
	report := awaitRole(t, p)
	require.Equal(t, namespace, report.Facts["namespace"])
	require.Len(t, regexp.MustCompile(`may not (watch|list|delete)`).FindAllString(fmt.Sprint(report.Warnings), -1), 3)
	h := acquire(t, open(t, adminConfig(t), namespace, kubernetes.Options{}).NewLock("a"))
	degraded := make(chan error, 1)
	next := startAcquire(t, open(t, config, namespace, kubernetes.Options{Observer: core.ObserverFunc(func(_ context.Context, ev core.Event) {
		if ev.Type == core.EventDegraded && errors.Is(ev.Err, fs.ErrPermission) {
			select {
			case degraded <- ev.Err:
			default:
			}
		}
	})}).NewLock("a"))
	require.ErrorContains(t, receive(t, degraded), "watch")
	require.NoError(t, h.Release(t.Context()))
	require.NotNil(t, receive(t, next))
}

// manifests returns the YAML blocks of a page of the documentation.
func manifests(t *testing.T, page string) (all string) {
	text, err := os.ReadFile(filepath.Join("../../../docs", page))
	require.NoError(t, err)
	for _, m := range regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(string(text), -1) {
		all += "---\n" + m[1]
	}
	return all
}

// The API server accepts the manifests of the documentation, with strict validation. With their service account, the URL
// of their pods works in a process that has only what Kubernetes gives a pod.
func TestManifestsOfTheGuide(t *testing.T) {
	t.Parallel()
	namespace, config := newNamespace(t), adminConfig(t)
	applied := kubectl(t, manifests(t, "backends/kubernetes.md"), "-n", namespace, "apply", "--validate=strict", "-f", "-", "-f", "../../../docs/deploy/distlock-cron.yaml")
	for _, object := range []string{"deployment.apps/billing", "deployment.apps/cron", "cronjob.batch/invoices", "flowschema"} {
		require.Contains(t, applied, object)
	}
	config.BearerToken = accountToken(t, namespace, "billing")
	require.NotContains(t, fmt.Sprint(awaitRole(t, open(t, config, namespace, kubernetes.Options{})).Warnings), "may not")

	t.Run("in a pod", func(t *testing.T) {
		// The process gets a private, empty /var/run, so it cannot see an account of this machine.
		const isolate, account = "mount -t tmpfs none /var/run", "/var/run/secrets/kubernetes.io/serviceaccount"
		if out, err := exec.CommandContext(t.Context(), "unshare", "-rm", "sh", "-c", isolate).CombinedOutput(); err != nil {
			t.Skipf("no private mounts here: %v: %s", err, out)
		}
		dir := t.TempDir()
		for name, text := range map[string]string{"token": config.BearerToken, "ca.crt": string(config.CAData), "namespace": namespace} {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		}
		host, port, err := net.SplitHostPort(strings.TrimPrefix(config.Host, "https://"))
		require.NoError(t, err)
		rawURL := regexp.MustCompile(`DISTLOCK_URL, value: "(.*)"`).FindStringSubmatch(manifests(t, "backends/kubernetes.md"))[1]
		cmd := exec.CommandContext(t.Context(), "unshare", "-rm", "sh", "-c", isolate+` && mkdir -p "$1" && cp "$HOME"/* "$1" && exec "$0"`, os.Args[0], account)
		cmd.Env = []string{podVar + "=" + rawURL, "PATH=" + os.Getenv("PATH"), "HOME=" + dir, "KUBERNETES_SERVICE_HOST=" + host, "KUBERNETES_SERVICE_PORT=" + port}
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		require.Contains(t, string(out), "locks work in "+namespace)
	})
}

// podVar makes the test binary act as the program in a pod. Its value is the URL.
const podVar = "DISTLOCK_KUBERNETESTEST_POD"

func runAsPod() {
	p, err := kubernetes.Open(context.Background(), os.Getenv(podVar), nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer p.Close()
	if report, err := p.Check(context.Background()); err != nil {
		fmt.Println(err)
	} else {
		fmt.Println("locks work in", report.Facts["namespace"])
	}
}
