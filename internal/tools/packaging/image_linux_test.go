package packaging

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
)

const (
	script    = "internal/tools/release/dist.sh"
	installed = "/usr/local/bin/distlock"
)

func needContainers(t *testing.T) {
	t.Helper()
	if out, err := try("", nil, "unshare", "--mount", "--pid", "--net", "--fork", "true"); err != nil {
		t.Skipf("a container needs namespaces, which takes root: %v: %s", err, out)
	}
}

// buildah returns a command whose images and containers are kept in the clone.
func (d *dist) buildah(args ...string) *exec.Cmd {
	cmd := exec.Command("bash", append([]string{script, "buildah"}, args...)...)
	cmd.Dir, cmd.Env = d.root, d.env
	return cmd
}

func (d *dist) buildahOutput(t *testing.T, args ...string) string {
	t.Helper()
	out, _ := output(t, d.buildah(args...), 0)
	return strings.TrimSpace(out)
}

// container makes a container of a local image. By default buildah would raise the limits, which
// not every machine allows.
func (d *dist) container(t *testing.T, image string) string {
	t.Helper()
	return d.buildahOutput(t, "from", "--pull=never", "--ulimit", "nofile=1024:1024", "--ulimit", "nproc=4096:4096", image)
}

// inContainer returns the tool in a container without a network. flags are those of buildah run.
func (d *dist) inContainer(container string, flags ...string) command {
	return func(zone string, args ...string) *exec.Cmd {
		return d.buildah(slices.Concat([]string{"run", "--network", "none", "--env", "TZ=" + zone}, flags, []string{container, "distlock"}, args)...)
	}
}

// checkImage builds the image, publishes it to a folder, and uses what arrives there.
func (d *dist) checkImage(t *testing.T) {
	needContainers(t)
	run(t, d.root, d.env, "make", "image")
	d.checkSums(t, 7)
	name := "oci:" + filepath.Join(t.TempDir(), "distlock")
	run(t, d.root, d.env, "bash", script, "push", name)

	images := make(map[string]string)
	for _, goarch := range []string{"amd64", "arm64"} {
		images[goarch] = d.buildahOutput(t, "pull", "--quiet", "--arch", goarch, name+":"+d.version)
		d.checkContents(t, images[goarch], goarch)
	}
	image := images[runtime.GOARCH]
	container := d.container(t, image)

	for _, url := range []string{"file:///var/lib/distlock", "sqlite:///tmp/locks.db"} {
		scheme, _, _ := strings.Cut(url, ":")
		t.Run(scheme, func(t *testing.T) { d.checkTool(t, installed, d.inContainer(container, "--env", "DISTLOCK_URL="+url)) })
	}
	t.Run("process 1 without a URL", func(t *testing.T) {
		out, warning := output(t, d.inContainer(container)("", "run", "lock", "--", "distlock", "inspect", "lock", "--json"), 0)
		require.Regexp(t, `"pid": 1\b`, out)
		require.Contains(t, warning, "exclude nobody on other machines")
		require.NotContains(t, warning, "guard")
	})
	t.Run("the guide copies from it", func(t *testing.T) {
		line := strings.Replace(dockerfiles(t, d.root)[1], "REGISTRY/distlock:VERSION", image, 1)
		d.checkDockerfile(t, t.TempDir(), "FROM scratch\n"+line)
	})
}

func (d *dist) checkContents(t *testing.T, image, goarch string) {
	var inspected struct {
		OCIv1 struct {
			Architecture string
			Config       struct {
				User       string
				Entrypoint []string
				Labels     map[string]string
			}
		}
	}
	require.NoError(t, json.Unmarshal([]byte(d.buildahOutput(t, "inspect", "--type", "image", image)), &inspected))
	config := inspected.OCIv1.Config
	require.Equal(t, goarch, inspected.OCIv1.Architecture)
	require.Equal(t, "65532:65532", config.User)
	require.Equal(t, []string{installed}, config.Entrypoint)
	require.Equal(t, d.version, config.Labels["org.opencontainers.image.version"])

	root := d.buildahOutput(t, "mount", d.container(t, image))
	files, tool := d.unpack(t, "linux", goarch)
	require.True(t, bytes.Equal(files[tool].Data, readFile(t, root, installed)), "the image has another binary than the archive")
	require.FileExists(t, filepath.Join(root, "usr/share/doc/distlock/THIRD-PARTY-LICENSES.txt"))
	tmp, err := os.Stat(filepath.Join(root, "tmp"))
	require.NoError(t, err)
	require.Equal(t, fs.ModeDir|fs.ModeSticky|0o777, tmp.Mode())

	// The first file that package x509 looks for.
	authorities := readFile(t, root, "etc/ssl/certs/ca-certificates.crt")
	require.True(t, x509.NewCertPool().AppendCertsFromPEM(authorities))
	require.Greater(t, bytes.Count(authorities, []byte("BEGIN CERTIFICATE")), 50)
}

// The guide's Dockerfile builds the tool from source. No base image is pulled: its RUN line runs on
// this machine, and an empty image gets the result where the image of Go would have it.
func TestNightlyDockerfileFromSource(t *testing.T) {
	locktest.Nightly(t)
	p := publish(t, "v0.99.0")
	dockerfile, dir := dockerfiles(t, p.root)[0], t.TempDir()
	line := regexp.MustCompile(`(?m)^RUN (.*)$`).FindStringSubmatch(dockerfile)
	require.NotNil(t, line)
	// With the flags of a release, most packages are in the build cache.
	env := append(p.env(t), "GOBIN="+filepath.Join(dir, "go", "bin"), "GOFLAGS=-trimpath -gcflags=all=-dwarf=false")
	run(t, dir, env, "sh", "-c", line[1])

	needContainers(t)
	dockerfile = regexp.MustCompile(`(?m)^FROM \S+`).ReplaceAllString(dockerfile, "FROM scratch")
	newDist(t, p.root, "v0.99.0").checkDockerfile(t, dir, strings.Replace(dockerfile, line[0], "COPY go /go", 1))
}

// dockerfiles returns the two ways of the Kubernetes guide: from source, and from the image.
func dockerfiles(t *testing.T, root string) (blocks []string) {
	t.Helper()
	for _, m := range regexp.MustCompile("(?s)```dockerfile\n(.*?)```").FindAllSubmatch(readFile(t, root, "docs/cli.md"), -1) {
		blocks = append(blocks, string(m[1]))
	}
	require.Len(t, blocks, 2)
	return blocks
}

// checkDockerfile builds an image in dir, and uses the tool in it.
func (d *dist) checkDockerfile(t *testing.T, dir, dockerfile string) {
	require.NoError(t, os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(dockerfile), 0o644))
	container := d.container(t, d.buildahOutput(t, "build", "--quiet", "--pull=never", dir))
	d.checkTool(t, installed, d.inContainer(container, "--env", "DISTLOCK_URL=file:///locks"))
}
