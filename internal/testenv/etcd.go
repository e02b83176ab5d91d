//go:build unix

package testenv

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// The variables for etcd.
const (
	EtcdVar      = "DISTLOCK_TEST_ETCD"  // the members of a cluster without TLS or passwords: host:port,host:port
	EtcdBinVar   = "DISTLOCK_ETCD_BIN"   // a directory with etcd
	EtcdImageVar = "DISTLOCK_ETCD_IMAGE" // a container image with etcd
)

var etcdProduct = product{
	name:           "etcd",
	servers:        []string{"etcd"},
	binVar:         EtcdBinVar,
	imageVar:       EtcdImageVar,
	searchDirs:     []string{"/opt/homebrew/bin", "/usr/local/bin"},
	image:          "rancher/mirrored-coreos-etcd:v3.5.16",
	debianPackages: []string{"etcd-server", "etcd-client"},
	entrypoint:     []string{"etcd"},
	installHint:    "apt-get install etcd-server, brew install etcd, or set " + EtcdBinVar + " or " + EtcdVar,
}

// EtcdConfig configures an etcd cluster. The zero value is one member that accepts every client.
type EtcdConfig struct {
	Members int // 0 means 1

	// ElectionTimeout is how long followers wait for a silent leader; 0 means 500 ms. etcd
	// grants no lease shorter than 1.5 times this, rounded up to whole seconds.
	ElectionTimeout time.Duration

	// Partitionable routes the traffic between members through proxies, for [Etcd.Isolate].
	Partitionable bool

	// TLS makes the members serve clients only by TLS, with [Etcd.Certificates]. ClientCerts
	// implies TLS, and makes them require the client certificate.
	TLS, ClientCerts bool

	// Password, if set, enables authentication, and is the password of the user root.
	Password string

	// Durable syncs commits to disk. Otherwise they stay in the page cache, which survives a
	// kill of the server.
	Durable bool

	// Settings are further flags without their dashes, such as {"max-txn-ops": "16"}.
	Settings map[string]string
}

// Etcd is a private etcd cluster. This package talks to it by HTTP, so that tests of other
// backends need not compile the etcd client.
type Etcd struct {
	Members      []*EtcdMember
	Certificates *Certificates // nil without TLS

	location location
	config   EtcdConfig
	peers    []string // the addresses at which the members reach each other
	proxies  []*EtcdMember
	password string
	http     *http.Client
	network  *peerNetwork // nil unless partitionable
}

// EtcdMember is one server of a cluster. Its Start returns when the member accepts connections,
// which may be before the cluster has a leader: see [Etcd.Wait].
type EtcdMember struct {
	Server
	scheme string
}

func newEtcdMember(scheme string) (*EtcdMember, error) {
	port, err := reserveAny()
	return orNil(&EtcdMember{Server{name: "etcd", portReservation: port, ready: func(context.Context) error { return nil }}, scheme}, err)
}

// URL returns the member's http:// or https:// URL for clients.
func (m *EtcdMember) URL() string { return m.scheme + "://" + m.Addr() }

// Stop asks the member to end and returns when it has. A leader first transfers its leadership.
func (m *EtcdMember) Stop(ctx context.Context) error { return m.stop(ctx, syscall.SIGTERM) }

func (m *EtcdMember) peerAddr() string { return address(m.port + secondPortOffset) }

// NewEtcd starts a cluster for one test, like [NewPostgres].
func NewEtcd(tb testing.TB, cfg EtcdConfig) *Etcd {
	tb.Helper()
	return startForTest(tb, func(ctx context.Context) (*Etcd, error) { return StartEtcd(ctx, cfg) })
}

// StartEtcd starts a cluster and returns when all members serve requests. The caller must Close it.
func StartEtcd(ctx context.Context, cfg EtcdConfig) (*Etcd, error) {
	loc, err := locate(ctx, etcdProduct)
	if err != nil {
		return nil, err
	}
	e := new(Etcd)
	if err := e.start(ctx, loc, cfg); err != nil {
		return nil, errors.Join(err, e.Close())
	}
	return e, nil
}

func (e *Etcd) start(ctx context.Context, loc location, cfg EtcdConfig) (err error) {
	e.location, e.config = loc, cfg
	scheme := "http"
	if cfg.TLS || cfg.ClientCerts {
		scheme = "https"
		if e.Certificates, err = NewCertificates(); err != nil {
			return err
		}
	}
	e.http = &http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{
		TLSClientConfig: e.Certificates.ClientConfig(), DisableKeepAlives: true,
	}}
	for range cmp.Or(cfg.Members, 1) {
		m, err := newEtcdMember(scheme)
		if err != nil {
			return err
		}
		e.Members, e.peers = append(e.Members, m), append(e.peers, m.peerAddr())
	}
	if cfg.Partitionable {
		e.network = new(peerNetwork)
		if e.peers, err = e.network.start(e.peers); err != nil {
			return err
		}
	}
	for i, m := range e.Members {
		if err := e.startAnew(ctx, m, e.program(i, nil)); err != nil {
			return err
		}
	}
	if err := e.Wait(ctx); err != nil || cfg.Password == "" {
		return err
	}
	return e.enableAuth(ctx, cfg.Password)
}

// startAnew kills a member if it runs, and starts a program in its place, with an empty disk.
func (e *Etcd) startAnew(ctx context.Context, m *EtcdMember, p program) (err error) {
	if m.launcher != nil {
		if err := errors.Join(m.Kill(), m.launcher.remove(ctx)); err != nil {
			return err
		}
	}
	if m.launcher, err = newLauncher(e.location, p); err != nil {
		return err
	}
	return m.Start(ctx)
}

// program returns the command line and the files of member i, with further settings.
func (e *Etcd) program(i int, further map[string]string) program {
	cfg, peers := e.config, e.peers
	var cluster []string
	for n, peer := range peers {
		cluster = append(cluster, fmt.Sprintf("m%d=http://%s", n, peer))
	}
	m, election := e.Members[i], cmp.Or(cfg.ElectionTimeout, 500*time.Millisecond).Milliseconds()
	settings := map[string]string{
		"name":                        fmt.Sprint("m", i),
		"data-dir":                    "data",
		"logger":                      "zap",
		"log-level":                   "warn",
		"listen-client-urls":          m.URL(),
		"advertise-client-urls":       m.URL(),
		"listen-peer-urls":            "http://" + m.peerAddr(),
		"initial-advertise-peer-urls": "http://" + peers[i],
		"initial-cluster":             strings.Join(cluster, ","),
		"election-timeout":            fmt.Sprint(election),
		"heartbeat-interval":          fmt.Sprint(election / 10),
		"pre-vote":                    "true", // The default since 3.5: a member that rejoins causes no election.
		"unsafe-no-fsync":             strconv.FormatBool(!cfg.Durable),
		"bcrypt-cost":                 "4",
	}
	var files map[string]string
	if c := e.Certificates; c != nil {
		files = map[string]string{"server.crt": c.ServerCert, "server.key": c.ServerKey, "ca.crt": c.CA}
		settings["cert-file"], settings["key-file"] = "server.crt", "server.key"
	}
	if cfg.ClientCerts {
		settings["client-cert-auth"], settings["trusted-ca-file"] = "true", "ca.crt"
	}
	maps.Copy(settings, cfg.Settings)
	maps.Copy(settings, further)
	var args []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		args = append(args, "--"+name+"="+settings[name])
	}
	return program{files: files, args: func(string) []string { return args }}
}

func (e *Etcd) enableAuth(ctx context.Context, password string) error {
	defer func(timeout time.Duration) { e.http.Timeout = timeout }(e.http.Timeout)
	e.http.Timeout = startTimeout // These requests cannot be retried.
	for _, call := range [][2]string{
		{"user/add", fmt.Sprintf(`{"name": "root", "password": %q}`, password)},
		{"role/add", `{"name": "root"}`},
		{"user/grant", `{"user": "root", "role": "root"}`},
		{"enable", `{}`},
	} {
		if err := e.Call(ctx, "auth/"+call[0], call[1], new(struct{})); err != nil {
			return err
		}
	}
	e.password = password
	return nil
}

// Call sends a request to the JSON gateway of the first member, as root, and decodes the reply.
// The method is a path such as "kv/range". With both a password and client certificates the gateway
// refuses all requests.
func (e *Etcd) Call(ctx context.Context, method, request string, reply any) error {
	post := func(method, request string, reply any, token ...string) error {
		body, err := e.request(ctx, http.MethodPost, e.Members[0].URL()+"/v3/"+method, request, token...)
		if err != nil {
			return err
		}
		return json.Unmarshal([]byte(body), reply)
	}
	if e.password == "" {
		return post(method, request, reply)
	}
	var login struct{ Token string }
	if err := post("auth/authenticate", fmt.Sprintf(`{"name": "root", "password": %q}`, e.password), &login); err != nil {
		return err
	}
	return post(method, request, reply, login.Token)
}

// request returns the body of a successful HTTP request.
func (e *Etcd) request(ctx context.Context, method, url, body string, token ...string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	request.Header["Authorization"] = token
	response, err := e.http.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	reply, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("testenv: %s: %s: %s", url, response.Status, reply)
	}
	return string(reply), err
}

// Wait returns when every member reaches a majority. All must be running.
func (e *Etcd) Wait(ctx context.Context) error {
	for _, m := range e.Members {
		if err := e.waitFor(ctx, m, "/health"); err != nil {
			return err
		}
	}
	return nil
}

// waitFor returns when a member serves a path.
func (e *Etcd) waitFor(ctx context.Context, m *EtcdMember, path string) error {
	err := retry(ctx, startTimeout, func(ctx context.Context) error {
		if !m.Running() {
			return errNotRunning
		}
		_, err := e.request(ctx, http.MethodGet, m.URL()+path, "")
		return err
	})
	if err != nil {
		return fmt.Errorf("testenv: etcd at %s: %w\n%s", m.Addr(), err, m.Log())
	}
	return nil
}

// Leader waits until a member other than the given ones reports that it is the leader, and returns
// that member. List members that are paused or isolated: those do not reply, or may not know yet
// that they were replaced.
func (e *Etcd) Leader(ctx context.Context, except ...*EtcdMember) (leader *EtcdMember, err error) {
	err = retry(ctx, startTimeout, func(ctx context.Context) error {
		for _, m := range e.Members {
			if slices.Contains(except, m) {
				continue
			}
			metrics, err := e.request(ctx, http.MethodGet, m.URL()+"/metrics", "")
			if err == nil && strings.Contains(metrics, "\netcd_server_is_leader 1\n") {
				leader = m
				return nil
			}
		}
		return errors.New("testenv: etcd has no leader")
	})
	return leader, err
}

// WaitLeaderless returns when a member has noticed that it has no leader.
func (e *Etcd) WaitLeaderless(ctx context.Context, m *EtcdMember) error {
	return retry(ctx, startTimeout, func(ctx context.Context) error {
		metrics, err := e.request(ctx, http.MethodGet, m.URL()+"/metrics", "")
		if err == nil && !strings.Contains(metrics, "\netcd_server_has_leader 0\n") {
			err = errors.New("testenv: etcd still has a leader")
		}
		return err
	})
}

// Isolate cuts a member off from the other members until [Etcd.Heal]. Clients still reach the
// member. The cluster must be [EtcdConfig.Partitionable].
func (e *Etcd) Isolate(m *EtcdMember) { e.network.isolate(slices.Index(e.Members, m)) }

// Heal reconnects all members.
func (e *Etcd) Heal() { e.network.heal() }

// Addrs returns the host:port of every member, for clients.
func (e *Etcd) Addrs() []string { return addrs(e.Members) }

// Close kills all members and removes their data.
func (e *Etcd) Close() error {
	err := errors.Join(closeAll(e.proxies), closeAll(e.Members))
	if e.network != nil {
		e.network.close()
	}
	return err
}
