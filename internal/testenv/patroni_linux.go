package testenv

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// PatroniBinVar names a directory with patroni.
const PatroniBinVar = "DISTLOCK_PATRONI_BIN"

var patroniProduct = product{
	name:           "Patroni",
	servers:        []string{"patroni"},
	binVar:         PatroniBinVar,
	debianPackages: []string{"patroni", "python3-etcd"},
	installHint:    "apt-get install patroni python3-etcd, or set " + PatroniBinVar,
}

//go:embed patroni_supervisor.py
var patroniSupervisor string

// patroniConfig takes the node's name, the addresses of its API, of etcd and of its PostgreSQL, and the directory
// of PostgreSQL's programs. ttl and retry_timeout are Patroni's defaults. The short loop only saves time.
//
// It uses version 2 of etcd's API, which etcd 3.6 no longer has. With version 3, Debian 12's Patroni lets a primary that has
// hung overwrite its successor's leader key: https://github.com/patroni/patroni/pull/2689
const patroniConfig = `scope: distlock
name: %[1]s
restapi: {listen: "%[2]s", connect_address: "%[2]s"}
etcd: {hosts: "%[3]s"}
watchdog: {mode: "off"}
bootstrap:
  dcs: {ttl: 30, retry_timeout: 10, loop_wait: 2, postgresql: {parameters: {max_connections: 300}}}
  initdb: [no-sync, {auth: trust}, {encoding: UTF8}, {locale: C}]
postgresql:
  listen: "%[4]s"
  connect_address: "%[4]s"
  bin_dir: %[5]q
  data_dir: data
  authentication: {superuser: {username: postgres}, replication: {username: replicator}}
  basebackup: [no-sync, {checkpoint: fast}]
  use_pg_rewind: true
  remove_data_directory_on_rewind_failure: true
  parameters: {fsync: "off", shared_buffers: 32MB, dynamic_shared_memory_type: mmap, unix_socket_directories: ""}
`

// Patroni is a private cluster of three PostgreSQL servers with asynchronous replication, and its etcd. The servers
// trust every local client as the superuser postgres.
type Patroni struct {
	Nodes []*PatroniNode
	etcd  *Etcd
}

// A PatroniNode is one Patroni and its PostgreSQL, whose address it has. Kill and Pause hit both, as a fault of
// their machine does.
type PatroniNode struct{ Server }

// NewPatroni starts a cluster for one test, like [NewPostgres].
func NewPatroni(tb testing.TB) *Patroni {
	tb.Helper()
	return startForTest(tb, func(ctx context.Context) (*Patroni, error) {
		p := new(Patroni)
		if err := p.start(ctx); err != nil {
			return nil, errors.Join(err, p.Close())
		}
		return p, nil
	})
}

func (p *Patroni) start(ctx context.Context) error {
	postgres, err := locate(ctx, postgresProduct)
	if err != nil {
		return err
	}
	if postgres.dir == "" {
		return fmt.Errorf("%w: Patroni needs a PostgreSQL that is installed", ErrNeedsLocalServer)
	}
	patroni, err := locate(ctx, patroniProduct)
	if err != nil {
		return err
	}
	if p.etcd, err = StartEtcd(ctx, EtcdConfig{Settings: map[string]string{"enable-v2": "true"}}); err != nil {
		return err
	}
	for range 3 {
		n := new(PatroniNode)
		ready := func(ctx context.Context) error { return n.request(ctx, http.MethodGet, "/health", "") }
		err := n.create(ctx, "patroni", ready, func() (launcher, error) {
			return newPatroniLauncher(patroni, fmt.Sprintf(patroniConfig, n.member(), address(n.APIPort()), p.etcd.Members[0].Addr(), n.Addr(), postgres.dir))
		})
		if err != nil {
			return err
		}
		p.Nodes = append(p.Nodes, n)
	}
	return nil
}

// newPatroniLauncher returns a launcher for the supervisor, which runs on the same Python as Patroni.
func newPatroniLauncher(loc location, config string) (launcher, error) {
	patroni := filepath.Join(loc.dir, loc.server)
	script, err := os.ReadFile(patroni)
	if err != nil {
		return nil, err
	}
	firstLine, _, _ := strings.Cut(string(script), "\n")
	python := strings.Fields(strings.TrimPrefix(firstLine, "#!"))
	if !strings.HasPrefix(firstLine, "#!") || len(python) == 0 {
		return nil, fmt.Errorf("testenv: %s names no interpreter", patroni)
	}
	l, err := newProcessLauncher(program{
		args: func(string) []string {
			return slices.Concat(python[1:], []string{"supervisor.py", patroni, "patroni.yml"})
		},
		files:    map[string]string{"supervisor.py": patroniSupervisor, "patroni.yml": config},
		inMemory: true,
	}, loc)
	if err != nil {
		return nil, err
	}
	l.path = python[0]
	return l, nil
}

// AwaitPrimary returns the primary, once that many standbys stream from it.
func (p *Patroni) AwaitPrimary(ctx context.Context, standbys int) (primary *PatroniNode, err error) {
	err = retry(ctx, startTimeout, func(ctx context.Context) error {
		var errs []error
		for _, n := range p.Nodes {
			err := n.checkPrimary(ctx, standbys)
			if err == nil {
				primary = n
				return nil
			}
			errs = append(errs, err)
		}
		return errors.Join(errs...)
	})
	return primary, err
}

// Close kills all servers and removes their data.
func (p *Patroni) Close() error {
	if p.etcd == nil {
		return nil
	}
	return errors.Join(closeAll(p.Nodes), p.etcd.Close())
}

// APIPort returns the port of the node's REST API.
func (n *PatroniNode) APIPort() int { return n.port + secondPortOffset }

// SwitchOver makes a primary hand over to a standby, as patronictl switchover does.
func (n *PatroniNode) SwitchOver(ctx context.Context) error {
	// Patroni refuses while it knows of no healthy standby, and stops waiting for the result after 20 s.
	return retry(ctx, startTimeout, func(ctx context.Context) error {
		if n.request(ctx, http.MethodGet, "/replica", "") == nil {
			return nil
		}
		return n.request(ctx, http.MethodPost, "/switchover", fmt.Sprintf(`{"leader": %q}`, n.member()))
	})
}

// KillPatroni kills Patroni, and leaves its PostgreSQL running. Kill and Start bring the node back.
func (n *PatroniNode) KillPatroni() error {
	return n.withInstance(func(i instance) error { return i.signal(syscall.SIGUSR1) })
}

// member returns the node's name in the cluster.
func (n *PatroniNode) member() string { return fmt.Sprint("node", n.port) }

func (n *PatroniNode) checkPrimary(ctx context.Context, standbys int) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second) // The node may be paused.
	defer cancel()
	if err := n.request(ctx, http.MethodGet, "/primary", ""); err != nil {
		return err
	}
	conn, err := pgx.Connect(ctx, postgresURL(n.Addr(), ""))
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	const streaming = "select count(*) from pg_stat_replication where state = 'streaming' and application_name like 'node%'"
	var found int
	if err := conn.QueryRow(ctx, streaming).Scan(&found); err != nil || found >= standbys {
		return err
	}
	return fmt.Errorf("testenv: %s has %d of %d standbys", n.member(), found, standbys)
}

// request returns nil if the REST API replies with 200.
func (n *PatroniNode) request(ctx context.Context, method, path, body string) error {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+address(n.APIPort())+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Close = true
	reply, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	if reply.StatusCode != http.StatusOK {
		return fmt.Errorf("testenv: %s of %s: %s: %s", path, n.member(), reply.Status, text)
	}
	return err
}
