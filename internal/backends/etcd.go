//go:build unix

package backends

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/distlock/distlock-go/internal/testenv"
)

// etcdBackend describes the test servers.
func etcdBackend() Backend {
	return Backend{
		Exports: true, Lease: 15 * time.Second, Collected: "nothing to remove",
		Hosts: 1,
		URL:   func(a Access) (string, error) { return a.url(a.ifTLS("etcds", "etcd"), "", a.trust("ca")) },
		start: startEtcd,
		shared: func(value func(string) string) string {
			return "etcd://" + value(testenv.EtcdVar) + "/?namespace=" + rand.Text()
		},
		Mistakes: Mistakes{
			Terms: []string{"etcd:", "etcds:", "etcdctl", " ca=", " cert="},
			Hints: map[Mistake]string{
				WrongPassword: "password", MissingRight: "role", NotReady: "majority",
				TLSOnlyInClient: "etcd:", TLSOnlyInServer: "etcds:", Untrusted: "ca=", NoCertificate: "cert=",
			},
			OutageLater: map[Mistake]string{TLSOnlyInClient: "closed the connection", TLSOnlyInServer: "does it expect TLS"},
			Impossible:  map[Mistake]string{WrongPlace: "a namespace is a prefix of keys, which need not exist"},
		},
		Bench:   &Bench{Servers: "Three members", Members: 3},
		Torture: &Torture{FaultEvery: 15 * time.Second},
	}
}

func startEtcd(ctx context.Context, d *Deployment, c Config) error {
	config := testenv.EtcdConfig{Members: c.Members, Durable: c.Durable, TLS: c.TLS, ClientCerts: c.Certificates}
	switch {
	case c.Interruptive:
		config.Members = 3
	case c.Members > 1:
		config.ElectionTimeout = 2 * time.Second // A benchmark must cause no election.
	case c.Login:
		config.Password, d.User, d.Password = c.password(), "root", c.password()
	}
	cluster, err := testenv.StartEtcd(ctx, config)
	if err != nil {
		return err
	}
	d.closers = append(d.closers, cluster.Close)
	for _, member := range cluster.Members {
		d.add(&member.Server)
	}
	d.variable = strings.Join(cluster.Addrs(), ",")
	d.Interrupt = func(ctx context.Context) (func() error, error) { // One member of three elects no leader.
		a, b := cluster.Members[0], cluster.Members[1]
		return func() error { return errors.Join(a.Start(ctx), b.Start(ctx)) }, errors.Join(a.Kill(), b.Kill(), cluster.WaitLeaderless(ctx, cluster.Members[2]))
	}
	switch {
	case c.TLS:
		return d.trust(cluster.Certificates.CA)
	case c.Login:
		err = cluster.Call(ctx, "auth/user/add", fmt.Sprintf(`{"name": %q, "password": %q}`, Guest, d.Password), new(struct{}))
	}
	if err != nil || !c.Lenient {
		return err
	}
	return cluster.Call(ctx, "auth/user/grant", fmt.Sprintf(`{"user": %q, "role": "root"}`, Guest), new(struct{}))
}
