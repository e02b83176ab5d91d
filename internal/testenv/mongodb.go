//go:build unix

package testenv

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// The variables for MongoDB.
const (
	// MongoDBVar is the URL of a replica set without passwords, with a database that tests may fill
	// and at least one parameter: mongodb://host:port/test?replicaSet=name.
	MongoDBVar = "DISTLOCK_TEST_MONGODB"

	MongoDBBinVar   = "DISTLOCK_MONGODB_BIN"   // a directory with mongod
	MongoDBImageVar = "DISTLOCK_MONGODB_IMAGE" // a container image with mongod
)

var mongodbProduct = product{
	name:         "MongoDB",
	servers:      []string{"mongod"},
	binVar:       MongoDBBinVar,
	imageVar:     MongoDBImageVar,
	searchDirs:   []string{"/opt/homebrew/bin", "/usr/local/bin"},
	image:        "mongo:8.0.4",
	condaPackage: "mongodb=8.3.7",
	entrypoint:   []string{"mongod"},
	installHint:  "micromamba install -c conda-forge mongodb, or set " + MongoDBBinVar + " or " + MongoDBVar,
}

// mongoSetName is the name of every replica set that is not part of a sharded cluster.
const mongoSetName = "distlock"

// MongoDBConfig configures a MongoDB deployment. The zero value is a replica set of one member that
// accepts every client.
type MongoDBConfig struct {
	Members    int  // 0 means 1
	Standalone bool // one server that is in no replica set

	// ElectionTimeout is how long the members wait for a silent primary. 0 means a minute, so that a
	// busy machine causes no election; [MongoDB.Elect] starts one at once.
	ElectionTimeout time.Duration

	// Partitionable routes the traffic between members through proxies, for [MongoDB.Isolate].
	Partitionable bool

	// Password, if set, enables authentication, and is the password of the user root of the database admin.
	Password string

	// Env has further environment variables, for each member.
	Env []map[string]string

	// TLS, if set, makes the members also accept connections with TLS, which need a client certificate.
	TLS *Certificates

	// AnonymousTLS makes that certificate optional.
	AnonymousTLS bool

	setName string   // "" means mongoSetName
	args    []string // further arguments of each member
}

// MongoDB is a private MongoDB deployment.
type MongoDB struct {
	Members    []*MongoDBMember
	standalone bool
}

// MongoDBMember is one server. Its Start returns when the member replies, which may be before it has
// rejoined the replica set: see [MongoDB.Wait].
type MongoDBMember struct {
	Server
	proxy *faultproxy.Proxy // through which the other members reach this one; may be nil
}

// Host returns the member's address in the configuration of the replica set, which clients discover. In a
// partitionable set that is the proxy, and not Addr.
func (m *MongoDBMember) Host() string {
	if m.proxy != nil {
		return m.proxy.Addr()
	}
	return m.Addr()
}

// Stop asks the member to end and returns when it has. A primary first steps down.
func (m *MongoDBMember) Stop(ctx context.Context) error { return m.stop(ctx, syscall.SIGTERM) }

func (m *MongoDBMember) hello(ctx context.Context) (map[string]any, error) {
	return mongoCommand(ctx, m.Addr(), bsonDoc{"hello", 1})
}

// NewMongoDB starts a deployment for one test, like [NewPostgres].
func NewMongoDB(tb testing.TB, cfg MongoDBConfig) *MongoDB {
	tb.Helper()
	return startForTest(tb, func(ctx context.Context) (*MongoDB, error) { return StartMongoDB(ctx, cfg) })
}

// StartMongoDB starts a deployment and returns when it accepts writes. The caller must Close it.
func StartMongoDB(ctx context.Context, cfg MongoDBConfig) (*MongoDB, error) {
	loc, err := locate(ctx, mongodbProduct)
	if err != nil {
		return nil, err
	}
	if cfg.Password != "" && loc.dir == "" {
		return nil, fmt.Errorf("%w: mongod refuses a key file that others can read", ErrNeedsLocalServer)
	}
	d := &MongoDB{standalone: cfg.Standalone}
	if err := d.start(ctx, loc, cfg); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

func (d *MongoDB) start(ctx context.Context, loc location, cfg MongoDBConfig) (err error) {
	var members bsonArray
	for i := range cmp.Or(cfg.Members, 1) {
		m := new(MongoDBMember)
		ready := func(ctx context.Context) error {
			_, err := m.hello(ctx)
			return err
		}
		if err := m.create(ctx, "mongod", ready, func() (launcher, error) { return newLauncher(loc, mongodProgram(cfg, i, m.port)) }); err != nil {
			return err
		}
		d.Members = append(d.Members, m)
		if cfg.Partitionable {
			if m.proxy, err = faultproxy.Start(m.Addr()); err != nil {
				return err
			}
		}
		members = append(members, bsonDoc{"_id", i, "host", m.Host()})
	}
	if !cfg.Standalone {
		election := int(cmp.Or(cfg.ElectionTimeout, time.Minute).Milliseconds())
		if _, err := mongoCommand(ctx, d.Members[0].Addr(), bsonDoc{"replSetInitiate", bsonDoc{"_id", cmp.Or(cfg.setName, mongoSetName), "members", members, "settings", bsonDoc{
			"electionTimeoutMillis", election, "heartbeatIntervalMillis", min(election/4, 500),
			"catchUpTimeoutMillis", 0, // A new primary serves at once, and whatever it lacks is rolled back.
		}}}); err != nil {
			return err
		}
		if len(members) > 1 {
			if _, err := d.Elect(ctx); err != nil {
				return err
			}
		}
	}
	if err := d.Wait(ctx); err != nil || cfg.Password == "" {
		return err
	}
	primary, err := d.Primary(ctx)
	if err == nil { // A local client may create the first user.
		_, err = mongoCommand(ctx, primary.Addr(), bsonDoc{"createUser", "root", "pwd", cfg.Password, "roles", bsonArray{"root"}})
	}
	return err
}

// mongodProgram returns the command line and the files of member i.
func mongodProgram(cfg MongoDBConfig, i, port int) program {
	p := program{files: map[string]string{"keyfile": "sharedByTheMembers"}, inMemory: true}
	p.ownSession = cfg.Members <= 1 // Several sessions would leave the clients too little of the CPU.
	if i < len(cfg.Env) {
		p.env = cfg.Env[i]
	}
	if c := cfg.TLS; c != nil {
		p.files["ca.pem"], p.files["server.pem"] = c.CA, c.ServerCert+c.ServerKey
	}
	p.args = func(dir string) []string {
		args := []string{
			"--dbpath", dir, "--bind_ip", "127.0.0.1", "--port", strconv.Itoa(port), "--nounixsocket", "--quiet",
			"--wiredTigerCacheSizeGB", "0.25",
			"--networkMessageCompressors", "disabled", // Isolate reads the heartbeats.
			"--setParameter", "diagnosticDataCollectionEnabled=false",
			"--setParameter", "scramIterationCount=5000", "--setParameter", "scramSHA256IterationCount=5000",
		}
		if !cfg.Standalone {
			args = append(args, "--replSet", cmp.Or(cfg.setName, mongoSetName), "--oplogSize", "200",
				"--setParameter", "oplogNetworkTimeoutBufferSeconds=1", // Members soon leave a paused primary.
				"--setParameter", "replWriterThreadCount=1", // Each batch of the oplog wakes all of them.
				"--setParameter", "shutdownTimeoutMillisForSignaledShutdown=100")
		}
		if cfg.Password != "" {
			args = append(args, "--keyFile", "keyfile") // It implies --auth.
		}
		if cfg.TLS != nil {
			args = append(args, "--tlsMode", "allowTLS", "--tlsCAFile", "ca.pem", "--tlsCertificateKeyFile", "server.pem")
		}
		if cfg.AnonymousTLS {
			args = append(args, "--tlsAllowConnectionsWithoutCertificates")
		}
		return append(args, cfg.args...)
	}
	return p
}

// URL returns the connection string of the database test, without a user. It has a parameter, so that
// further ones can be appended with "&".
func (d *MongoDB) URL() string {
	if d.standalone {
		return "mongodb://" + d.Members[0].Addr() + "/test?directConnection=true"
	}
	var hosts []string
	for _, m := range d.Members {
		hosts = append(hosts, m.Host())
	}
	return "mongodb://" + strings.Join(hosts, ",") + "/test?replicaSet=" + mongoSetName
}

// DialContext connects to the member with that Host, bypassing its proxy. A client that uses it as its
// dialer still reaches an isolated member.
func (d *MongoDB) DialContext(ctx context.Context, network, host string) (net.Conn, error) {
	i := slices.IndexFunc(d.Members, func(m *MongoDBMember) bool { return m.Host() == host })
	if i < 0 {
		return nil, fmt.Errorf("testenv: %s is no member of the replica set", host)
	}
	return new(net.Dialer).DialContext(ctx, network, d.Members[i].Addr())
}

// Wait returns when one member is the primary, and all others are secondaries that know it. All must be running.
func (d *MongoDB) Wait(ctx context.Context) error {
	return retry(ctx, 2*startTimeout, func(ctx context.Context) error {
		known, primaries := make(map[any]bool), 0
		for _, m := range d.Members {
			if !m.Running() {
				return fmt.Errorf("%w: mongod at %s\n%s", errNotRunning, m.Addr(), m.Log())
			}
			reply, err := m.hello(ctx)
			switch {
			case err != nil:
				return err
			case reply["isWritablePrimary"] == true:
				primaries++
			case reply["secondary"] != true:
				return fmt.Errorf("testenv: mongod at %s is neither primary nor secondary", m.Addr())
			}
			known[reply["primary"]] = true
		}
		if primaries != 1 || len(known) != 1 {
			return errors.New("testenv: the members of MongoDB do not agree on a primary")
		}
		return nil
	})
}

// Primary waits until a member other than the given ones reports that it is the primary, and returns that
// member. List members that are paused or isolated: those do not reply, or may not know that they were replaced.
func (d *MongoDB) Primary(ctx context.Context, except ...*MongoDBMember) (*MongoDBMember, error) {
	return d.firstToSucceed(ctx, except, func(ctx context.Context, m *MongoDBMember) error {
		reply, err := m.hello(ctx)
		if err == nil && reply["isWritablePrimary"] != true {
			err = errors.New("testenv: MongoDB has no primary")
		}
		return err
	})
}

// Elect makes a member other than the given ones the primary, without waiting for the election timeout, and
// returns that member. It does not work with a password.
func (d *MongoDB) Elect(ctx context.Context, except ...*MongoDBMember) (*MongoDBMember, error) {
	if _, err := d.firstToSucceed(ctx, except, func(ctx context.Context, m *MongoDBMember) error {
		_, err := mongoCommand(ctx, m.Addr(), bsonDoc{"replSetStepUp", 1})
		return err
	}); err != nil {
		return nil, err
	}
	return d.Primary(ctx, except...)
}

// firstToSucceed tries the members in turn, again and again, and returns the first one for which try succeeds.
func (d *MongoDB) firstToSucceed(ctx context.Context, except []*MongoDBMember, try func(context.Context, *MongoDBMember) error) (found *MongoDBMember, err error) {
	err = retry(ctx, startTimeout, func(ctx context.Context) (err error) {
		for _, m := range d.Members {
			if slices.Contains(except, m) {
				continue
			}
			if err = try(ctx, m); err == nil {
				found = m
				break
			}
		}
		return err
	})
	return found, err
}

// RequireTLS makes a deployment of one member with [MongoDBConfig.TLS] refuse connections without TLS, and so
// all further calls but Close.
func (d *MongoDB) RequireTLS(ctx context.Context) (err error) {
	for _, mode := range []string{"preferTLS", "requireTLS"} { // No step can be left out.
		if err == nil {
			_, err = mongoCommand(ctx, d.Members[0].Addr(), bsonDoc{"setParameter", 1, "tlsMode", mode})
		}
	}
	return err
}

// Isolate cuts the primary off from the other members until [MongoDB.Heal]: nobody can connect to its Host, and
// its heartbeats, which name their sender, reach nobody. Clients still reach it at its Addr. The set must be
// [MongoDBConfig.Partitionable].
func (d *MongoDB) Isolate(primary *MongoDBMember) {
	sender := appendBSONField(nil, "from", primary.Host())
	for _, m := range d.Members {
		m.proxy.SetHook(func(e faultproxy.Event) faultproxy.Action {
			if e.Direction == faultproxy.Up && bytes.Contains(e.Data, sender) {
				return faultproxy.Cut
			}
			return faultproxy.Forward
		})
	}
	primary.proxy.Refuse(true)
	primary.proxy.Cut()
}

// Heal reconnects all members.
func (d *MongoDB) Heal() {
	for _, m := range d.Members {
		m.proxy.Heal()
	}
}

// Close kills all members and removes their data.
func (d *MongoDB) Close() error {
	err := closeAll(d.Members)
	for _, m := range d.Members {
		if m.proxy != nil {
			m.proxy.Close()
		}
	}
	return err
}
