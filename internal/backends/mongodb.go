//go:build unix

package backends

import (
	"context"
	"crypto/rand"
	"errors"
	mathrand "math/rand/v2"
	"strings"
	"time"

	"github.com/distlock/distlock-go/internal/testenv"
)

// mongodbTortureLease outlasts most elections, which begin after a second.
const mongodbTortureLease = 3 * time.Second

// mongodbBackend describes the test servers.
func mongodbBackend() Backend {
	return Backend{
		Exports: true, Lease: 30 * time.Second, Collected: "0 records were removed",
		Hosts: 1, Default: Access{Place: "distlock"},
		URL: mongodbURL, start: startMongoDB,
		shared: func(value func(string) string) string {
			return With(value(testenv.MongoDBVar), "collection="+rand.Text())
		},
		Mistakes: Mistakes{
			Slow:  []Mistake{ClosedPort, ClosingPort},
			Terms: []string{"MongoDB", "tls=", "tlsCAFile", "tlsCertificateKeyFile", "authSource", "replicaSet"},
			Hints: map[Mistake]string{
				WrongPassword: "authSource", MissingRight: "readWrite", WrongPlace: "replicaSet", NotReady: "majority",
				TLSOnlyInClient: "tls=", TLSOnlyInServer: "tls=true", Untrusted: "tlsCAFile", NoCertificate: "tlsCertificateKeyFile",
			},
			OutageLater:  map[Mistake]string{TLSOnlyInClient: "closed the connection", TLSOnlyInServer: "does it expect TLS", NoCertificate: "closed the connection"},
			ProxiedHints: map[Mistake]string{NotReady: "directConnection"},
			NeverLater:   map[Mistake]string{WrongPlace: "a running replica set cannot be renamed, and a client that names a set bypasses proxies"},
		},
		Bench: &Bench{Servers: "A replica set of one member", Fewer: 4, Crowds: true},
		Torture: &Torture{FaultEvery: 20 * time.Second, Lease: mongodbTortureLease, Observe: "clock_skew=1ms", Settings: [][]string{
			{"fifo", "false", "true"}, {"polling", "false", "true"}, {"weak_client", "false", "true"},
		}},
	}
}

// mongodbURL takes the name of the replica set for the place, because a database need not exist.
func mongodbURL(a Access) (string, error) {
	servers, source := "replicaSet="+a.Place, ""
	if a.Proxied {
		servers = "directConnection=true"
	}
	if a.User == Guest { // A client without a login has no role.
		a.User, a.Password = "", ""
	}
	if a.User != "" {
		source = "authSource=admin"
	}
	return a.url("mongodb", "test", servers, source, a.ifTLS("tls=true", ""), a.trust("tlsCAFile"))
}

func startMongoDB(ctx context.Context, d *Deployment, c Config) (err error) {
	config := testenv.MongoDBConfig{Members: c.Members}
	switch {
	case c.Faulty:
		config = testenv.MongoDBConfig{Members: 3, Partitionable: true, ElectionTimeout: time.Second}
	case c.Interruptive:
		config = testenv.MongoDBConfig{Members: 3, ElectionTimeout: time.Hour}
	case c.Login && !c.Lenient: // The guest has no login.
		config.Password, d.User, d.Password = c.password(), "root", c.password()
	case c.TLS:
		if config.TLS, _, err = d.certify(); err != nil {
			return err
		}
		config.AnonymousTLS = !c.Certificates
	}
	set, err := testenv.StartMongoDB(ctx, config)
	if err != nil {
		return err
	}
	d.closers = append(d.closers, set.Close)
	for _, m := range set.Members {
		d.add(&m.Server)
	}
	d.Interrupt = func(ctx context.Context) (func() error, error) {
		primary, err := set.Primary(ctx)
		if err != nil {
			return nil, err
		}
		return func() error { _, err := set.Elect(ctx, primary); return err }, primary.Kill()
	}
	switch {
	case c.Faulty:
		addMongoDBFaults(d, set)
	case c.TLS:
		return set.RequireTLS(ctx)
	}
	return nil
}

// addMongoDBFaults lets the primary be killed, paused and cut off.
func addMongoDBFaults(d *Deployment, set *testenv.MongoDB) {
	type member = *testenv.MongoDBMember
	// An outage lasts until the other members have a primary, and for up to a lease more.
	outage := func(name string, begin func(member) error, end func(context.Context, member) error) Fault {
		return Fault{"the primary " + name, func(ctx context.Context) error {
			m, err := set.Primary(ctx)
			if err != nil {
				return err
			}
			began := begin(m)
			_, err = set.Primary(ctx, m)
			time.Sleep(mathrand.N(mongodbTortureLease))
			return errors.Join(began, err, end(ctx, m), set.Wait(ctx))
		}}
	}
	d.Wait, d.Faults = set.Wait, []Fault{
		outage("killed", member.Kill, func(ctx context.Context, m member) error { return m.Start(ctx) }),
		outage("paused", member.Pause, func(_ context.Context, m member) error { return m.Continue() }),
		outage("cut off from the other members", func(m member) error { set.Isolate(m); return nil }, func(context.Context, member) error { set.Heal(); return nil }),
	}
	// A client discovers the members' own addresses, so only a dialer can keep it on its proxies. The torture's
	// command has this scheme.
	var hosts []string
	for _, m := range set.Members {
		hosts = append(hosts, m.Host())
	}
	d.url = func(a Access) (string, error) {
		return "mongodbclient://" + strings.Join(hosts, ",") + "/?via=" + strings.Join(a.Addrs, ","), nil
	}
}
