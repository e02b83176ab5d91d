//go:build unix

package testenv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"testing"
)

// Galera is a cluster of two MariaDB nodes, both of which accept writes.
type Galera struct {
	Majority *MariaDB // has two of the three votes, and so keeps working alone
	Minority *MariaDB

	ports []portReservation // on which the nodes talk to each other
}

// NewGalera starts a cluster for one test, like [NewPostgres]. It needs a MariaDB that is installed. A node
// may accept connections a moment before its status wsrep_ready is ON.
func NewGalera(tb testing.TB) *Galera {
	tb.Helper()
	SkipIfListed(tb, "galera")
	return startForTest(tb, startGalera)
}

func startGalera(ctx context.Context) (*Galera, error) {
	loc, err := locate(ctx, mariadbProduct)
	if err != nil {
		return nil, err
	}
	if loc.dir == "" || loc.server != "mariadbd" {
		return nil, fmt.Errorf("%w: Galera needs a MariaDB that is installed", ErrNeedsLocalServer)
	}
	if err := installGalera(ctx); err != nil {
		return nil, err
	}
	g := new(Galera)
	if g.Majority, err = g.startNode(ctx, "", 2); err == nil {
		g.Minority, err = g.startNode(ctx, address(g.ports[0].port), 1)
	}
	if err != nil {
		return nil, errors.Join(err, g.Close())
	}
	return g, nil
}

// galeraLibrary is where Debian has the replication library.
const galeraLibrary = "/usr/lib/galera/libgalera_smm.so"

// installGalera installs the library and the programs by which a node gets its data, unless they are there.
func installGalera(ctx context.Context) error {
	_, noLibrary := os.Stat(galeraLibrary)
	_, noScript := exec.LookPath("wsrep_sst_rsync")
	_, noRsync := exec.LookPath("rsync")
	missing := cmp.Or(noLibrary, noScript, noRsync)
	if missing == nil {
		return nil
	}
	galera := product{name: "Galera", debianPackages: []string{"galera-4", "mariadb-server", "rsync"}}
	if err := canInstall(galera); err != nil {
		return fmt.Errorf("%w: %w, and %v cannot be installed: %w", ErrMissing, missing, galera.debianPackages, err)
	}
	return install(ctx, galera)
}

// startNode starts a node that joins the node at peer, or founds the cluster if peer is empty.
func (g *Galera) startNode(ctx context.Context, peer string, votes int) (*MariaDB, error) {
	group, err := reserveAny()
	if err != nil {
		return nil, err
	}
	g.ports = append(g.ports, group)
	transfer, err := reserveAny()
	if err != nil {
		return nil, err
	}
	g.ports = append(g.ports, transfer)
	return StartMariaDB(ctx, MariaDBConfig{Settings: map[string]string{
		"binlog_format":             "ROW",
		"wsrep_on":                  "ON",
		"wsrep_provider":            galeraLibrary,
		"wsrep_cluster_address":     "gcomm://" + peer,
		"wsrep_node_address":        address(group.port),
		"wsrep_node_name":           fmt.Sprint("node", group.port),
		"wsrep_sst_receive_address": address(transfer.port),
		// A busy machine must not make the nodes give each other up.
		"wsrep_provider_options": fmt.Sprintf("gmcast.listen_addr=tcp://%s;ist.recv_addr=%s;gcache.size=16M;pc.weight=%d;evs.suspect_timeout=PT15S",
			address(group.port), address(group.port+secondPortOffset), votes),
	}})
}

// Close kills the nodes, removes their data and frees their ports.
func (g *Galera) Close() error {
	var errs []error
	for _, node := range []*MariaDB{g.Minority, g.Majority} {
		if node != nil {
			errs = append(errs, node.Close())
		}
	}
	for _, port := range g.ports {
		port.release()
	}
	return errors.Join(errs...)
}
