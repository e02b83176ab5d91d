//go:build unix

package testenv

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// Wipe kills all members, and starts them with empty disks, so without a password. The cluster keeps its ID if
// token is empty. Otherwise the ID depends on the token, as after a restore with that token.
func (e *Etcd) Wipe(ctx context.Context, token string) (err error) {
	for _, m := range e.Members {
		err = errors.Join(err, m.Kill())
	}
	settings := map[string]string{}
	if token != "" {
		settings["initial-cluster-token"] = token
	}
	for i, m := range e.Members {
		err = errors.Join(err, e.startAnew(ctx, m, e.program(i, settings)))
	}
	if e.password = ""; err != nil {
		return err
	}
	return e.Wait(ctx)
}

// Secede kills a member, and starts it with an empty disk as a cluster of its own.
func (e *Etcd) Secede(ctx context.Context, m *EtcdMember) error {
	i := slices.Index(e.Members, m)
	alone := map[string]string{"initial-cluster": fmt.Sprintf("m%d=http://%s", i, e.peers[i]), "initial-cluster-token": "alone"}
	if err := e.startAnew(ctx, m, e.program(i, alone)); err != nil {
		return err
	}
	return e.waitFor(ctx, m, "/health")
}

// Grow adds a member that votes, and returns when all members serve requests. The cluster keeps the ID that its
// first members gave it, and must have neither TLS nor partitions.
func (e *Etcd) Grow(ctx context.Context) error {
	if _, err := e.addMember(ctx, false); err != nil {
		return err
	}
	return e.Wait(ctx)
}

// Refound starts the first member with an empty disk and the flags of a cluster of one. If the cluster has grown
// from that member, both then have the same ID.
func (e *Etcd) Refound(ctx context.Context) error {
	if err := e.startAnew(ctx, e.Members[0], e.program(0, map[string]string{"initial-cluster": "m0=http://" + e.peers[0]})); err != nil {
		return err
	}
	return e.waitFor(ctx, e.Members[0], "/health")
}

// AddLearner adds a member that does not vote, and returns when it replies. The cluster must have neither TLS
// nor partitions.
func (e *Etcd) AddLearner(ctx context.Context) (*EtcdMember, error) { return e.addMember(ctx, true) }

func (e *Etcd) addMember(ctx context.Context, learner bool) (*EtcdMember, error) {
	m, err := newEtcdMember("http")
	if err != nil {
		return nil, err
	}
	e.Members, e.peers = append(e.Members, m), append(e.peers, m.peerAddr())
	err = retry(ctx, startTimeout, func(ctx context.Context) error { // The members must have been connected for 5 s.
		return e.Call(ctx, "cluster/member/add", fmt.Sprintf(`{"peerURLs": ["http://%s"], "isLearner": %t}`, m.peerAddr(), learner), new(struct{}))
	})
	if err == nil {
		err = e.startAnew(ctx, m, e.program(len(e.Members)-1, map[string]string{"initial-cluster-state": "existing"}))
	}
	if err == nil {
		err = e.waitFor(ctx, m, "/version")
	}
	return m, err
}

// StartProxy starts etcd's gRPC proxy in front of all members, and returns its host:port. The cluster must
// not have TLS.
func (e *Etcd) StartProxy(ctx context.Context) (string, error) {
	m, err := newEtcdMember("http")
	if err != nil {
		return "", err
	}
	e.proxies = append(e.proxies, m)
	args := []string{"grpc-proxy", "start", "--listen-addr=" + m.Addr(), "--advertise-client-url=" + m.Addr(), "--data-dir=data"}
	for _, addr := range e.Addrs() {
		args = append(args, "--endpoints="+addr)
	}
	return m.Addr(), e.startAnew(ctx, m, program{args: func(string) []string { return args }})
}
