//go:build unix

package backends

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/distlock/distlock-go/internal/testenv"
)

// kubernetesBackend describes the test servers.
func kubernetesBackend() Backend {
	return Backend{
		Exports: true, Lease: 15 * time.Second, Collected: "0 records were removed",
		Hosts: 1, Default: Access{Password: testenv.KubernetesToken, Place: "default", TLS: true},
		URL: kubernetesURL, start: startKubernetes,
		Mistakes: Mistakes{
			Terms: []string{"Kubernetes", "kubeconfig", "kubectl", "RoleBinding"},
			Hints: map[Mistake]string{
				WrongPassword: "kubeconfig", MissingRight: "\nkind: Role\n", WrongPlace: "namespace",
				TLSOnlyInServer: "https:", Untrusted: "certificate-authority", NoCertificate: "kubeconfig",
			},
			Disguised:  map[Mistake]Mistake{NotReady: SilentServer}, // An API server whose etcd is not ready sends no reply.
			Impossible: map[Mistake]string{TLSOnlyInClient: "an API server has no port without TLS"},
			NeverLater: map[Mistake]string{
				TLSOnlyInServer: "an API server has no port without TLS, so the client has never reached one",
				NoCertificate:   "an API server never asks a client that has a token for a certificate",
			},
			StandIn: kubernetesStandIn,
		},
		Bench:   &Bench{Servers: "One API server", Fewer: 20, Crowds: true},
		Torture: &Torture{FaultEvery: 25 * time.Second},
	}
}

// kubernetesStandIn lets one API server accept what the rows get wrong, and another one refuse that.
// All API servers have TLS and logins.
func kubernetesStandIn(c Config) Config {
	switch c {
	case Config{Login: true, Rotated: true}, Config{Login: true, Lenient: true}, Config{TLS: true}:
		return Config{Login: true, Rotated: true, Lenient: true}
	}
	return Config{Interruptive: c.Interruptive}
}

// kubernetesURL writes a kubeconfig. The password is a token, and a user is one whom its owner impersonates.
func kubernetesURL(a Access) (string, error) {
	path := filepath.Join(a.Dir, "kubeconfig-"+rand.Text())
	return "kubernetes:?namespace=" + a.Place + "&kubeconfig=" + path, os.WriteFile(path, fmt.Appendf(nil, `apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: test}}]
clusters: [{name: test, cluster: {server: "%s://%s", certificate-authority: %q}}]
users: [{name: test, user: {token: %q, as: %q}}]
`, a.ifTLS("https", "http"), a.Addrs[0], a.CA, a.Password, a.User), 0o644)
}

func startKubernetes(ctx context.Context, d *Deployment, c Config) error {
	k, err := testenv.StartKubernetesWith(ctx, c.password())
	if err != nil {
		return err
	}
	d.closers = append(d.closers, k.Close)
	d.add(&k.Server)
	d.variable = k.Kubeconfig()
	etcd := &k.Etcd.Members[0].Server
	d.Servers = append(d.Servers, etcd)
	d.Interrupt = func(ctx context.Context) (func() error, error) {
		return func() error { return etcd.Start(ctx) }, etcd.Kill()
	}
	if c.Certificates { // The server takes a certificate or a token, and treats a client without either as anonymous.
		d.Password = ""
	}
	if c.Lenient {
		err = errors.Join(
			k.Create(ctx, "/api/v1/namespaces", fmt.Sprintf(`{"metadata": {"name": %q}}`, MissingPlace)),
			k.Create(ctx, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", fmt.Sprintf(
				`{"metadata": {"name": %[1]q}, "subjects": [{"kind": "User", "name": %[1]q}], "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"}}`, Guest)))
	}
	return errors.Join(err, d.trust(k.Authority()))
}
