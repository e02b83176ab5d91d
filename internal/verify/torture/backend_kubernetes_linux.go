package torture

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

const kubernetesLease = 3 * time.Second

// kubernetes starts an API server and its etcd, both of which are killed, restarted and paused. A second
// API server gets the connections from time to time, and then loses its etcd.
func (b *backend) kubernetes(ctx context.Context) error {
	server, err := testenv.StartKubernetes(ctx)
	if err != nil {
		return err
	}
	b.closers = append(b.closers, server.Close)
	second, err := server.AddServer(ctx)
	if err != nil {
		return err
	}
	network, etcd := b.network(server.Addr()), server.Etcd.Members[0]
	b.client = func(d *picker, l route) Client {
		// If the file cannot be written, the worker fails to open its URL, and reports that.
		kubeconfig := filepath.Join(filepath.Dir(server.Kubeconfig()), l[0].Addr())
		_ = os.WriteFile(kubeconfig, []byte(server.KubeconfigFor(l[0].Addr())), 0o600)
		// With the short skew, leases expire by the server's clock; with the long one, by local timers.
		return Client{URL: fmt.Sprintf("kubernetes:?kubeconfig=%s&namespace=default&lease=%v&fifo=%s&clock_skew=%s",
			url.QueryEscape(kubeconfig), kubernetesLease, d.pick("fifo", "false", "true"), d.pick("clock_skew", "1ms", "30s"))}
	}
	// A dead waiter may be granted the lock of a dead holder, and the server's clock has whole seconds.
	b.lease, b.maxSilence, b.maxIdle, b.usesDisk = kubernetesLease, kubernetesLease, 2*kubernetesLease+time.Second, false
	b.enableExports()
	b.waitHealthy = server.Wait
	b.leftovers = func(ctx context.Context) ([]string, error) {
		return awaitNoLeftovers(ctx, 5*time.Second, func() (left []string, _ error) {
			held, err := heldLeases(ctx, server)
			for _, l := range held {
				left = append(left, fmt.Sprintf("the Lease %s, held by %s", l.name, l.holder))
			}
			return left, err
		})
	}
	restart := func(name string, weight int, do func() error) fault {
		return fault{faultKind{classServer, name}, weight, func() error { return b.checkFailover(do) }}
	}
	b.faults = faults{
		restart("the API server killed and started", 3, func() error { return killAndRestart(&server.Server) }),
		restart("the API server restarted", 2, func() error { return server.Restart(context.Background()) }),
		restart("etcd killed and started", 1, func() error {
			return errors.Join(killAndRestart(&etcd.Server), b.waitHealthy(context.Background()))
		}),
		{faultKind{classStopped, "the API server past the lease"}, 1, pause(&server.Server, 3*kubernetesLease/2)},
		{faultKind{classStopped, "etcd past the lease"}, 1, pause(&etcd.Server, 3*kubernetesLease/2)},
		{faultKind{classFailover, "the API server sick, and a healthy one beside it"}, 2, func() error { return b.sickAPIServer(network, server, second) }},
		{faultKind{classOperator, "Leases written by another program"}, 3, func() error { return writeLeases(server) }},
		{faultKind{classCut, "all connections"}, 3, network.cut},
		{faultKind{classImpaired, "slow"}, 1, network.slow},
		{faultKind{classImpaired, "silent past the lease"}, 2, func() error { return network.silence(rand.N(2 * kubernetesLease)) }},
		{faultKind{classImpaired, "losing replies"}, 3, func() error { return network.lose(faultproxy.Down) }},
		{faultKind{classImpaired, "losing requests"}, 2, func() error { return network.lose(faultproxy.Up) }},
		b.breakFault(),
	}
	return nil
}

// sickAPIServer moves all connections to a second API server, which then loses its etcd but still answers pings. As
// a balancer does, the network gives only new connections to the healthy server. The sick one recovers only after
// a process that was connected to it has acquired again.
func (b *backend) sickAPIServer(n *network, cluster *testenv.Kubernetes, sick *testenv.APIServer) error {
	err := b.checkFailover(func() error {
		links := n.all()
		for _, l := range links {
			l.SetTarget(sick.Addr())
			l.Cut()
		}
		time.Sleep(kubernetesLease / 2) // Each process that holds or waits sends a request in that time.
		sick.ToEtcd.BlackHole()
		for _, l := range links {
			l.SetTarget(cluster.Addr())
		}
		return nil
	})
	sick.ToEtcd.Heal()
	return errors.Join(err, cluster.Wait(context.Background()))
}

const leasesPath = "/apis/coordination.k8s.io/v1/namespaces/default/leases"

// writeLeases changes all held Leases again and again for a while, as other programs do, without regard for their
// holders. None of that may admit a second holder, so the judge gets no allowance.
func writeLeases(server *testenv.Kubernetes) error {
	ctx, result := context.Background(), errNoTarget
	for end := time.Now().Add(kubernetesLease); time.Now().Before(end); time.Sleep(kubernetesLease / 100) {
		held, _ := heldLeases(ctx, server) // A busy server may not reply in time.
		for _, l := range held {
			if l.holder != externalHolder && server.Patch(ctx, leasesPath+"/"+l.name, externalPatch()) == nil {
				result = nil
			}
		}
	}
	return result
}

const externalHolder = "another-program"

// externalPatch returns a random write of another program.
func externalPatch() string {
	now := time.Now().UTC().Format("2006-01-02T15:04:05.000000Z")
	switch rand.IntN(10) {
	case 0: // kubectl apply of a manifest without a holder
		return `{"spec": null}`
	case 1: // and of one with a holder
		return fmt.Sprintf(`{"spec": {"holderIdentity": %q, "leaseDurationSeconds": 1, "renewTime": %q}}`, externalHolder, now)
	case 2: // kubectl edit, by somebody who wants the lease to look expired
		return `{"spec": {"leaseDurationSeconds": 1, "renewTime": "2001-01-01T00:00:00.000000Z"}}`
	case 3: // kubectl label
		return fmt.Sprintf(`{"metadata": {"labels": {"edited": "n%d"}}}`, rand.Uint32())
	}
	// The late release of a client-go leader that was cut off.
	return fmt.Sprintf(`{"spec": {"holderIdentity": "", "leaseDurationSeconds": 1, "acquireTime": %[1]q, "renewTime": %[1]q}}`, now)
}

// A heldLease is a Lease whose holder has not expired.
type heldLease struct{ name, holder string }

func heldLeases(ctx context.Context, server *testenv.Kubernetes) (held []heldLease, err error) {
	body, err := server.Get(ctx, leasesPath)
	if err != nil {
		return nil, err
	}
	var list struct {
		Items []struct {
			Metadata struct{ Name string }
			Spec     struct {
				HolderIdentity       string
				RenewTime            time.Time
				LeaseDurationSeconds int
			}
		}
	}
	err = json.Unmarshal(body, &list)
	for _, l := range list.Items {
		if s := l.Spec; s.HolderIdentity != "" && time.Since(s.RenewTime).Seconds() < float64(s.LeaseDurationSeconds) {
			held = append(held, heldLease{l.Metadata.Name, s.HolderIdentity})
		}
	}
	return held, err
}
