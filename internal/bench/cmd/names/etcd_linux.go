package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/internal/backends"
)

// etcdKeys is the keys below a prefix. Its bytes are those that count towards the quota, with the history.
type etcdKeys struct{ addr, prefix string }

func newEtcd(d *backends.Deployment) store { return etcdKeys{d.Addrs[0], "distlock/"} }

func (e etcdKeys) usage(ctx context.Context) (usage, error) {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{e.addr}})
	if err != nil {
		return usage{}, err
	}
	defer client.Close()
	keys, err := client.Get(ctx, e.prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return usage{}, err
	}
	status, err := client.Status(ctx, e.addr)
	if err != nil {
		return usage{}, err
	}
	return usage{keys.Count, status.DbSize}, nil
}

// leases is the Leases of a namespace, as the etcd of Kubernetes stores them.
type leases struct {
	etcdKeys
	access backends.Access
}

func newKubernetes(d *backends.Deployment) store {
	return leases{etcdKeys{d.Servers[1].Addr(), "/registry/leases/" + d.Place + "/"}, d.Access}
}

func (l leases) backdate(ctx context.Context) error {
	authority, err := os.ReadFile(l.access.CA)
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}}
	defer client.CloseIdleConnections()

	names, err := l.young(ctx, client)
	if err != nil {
		return err
	}
	patch := fmt.Sprintf(`{"metadata": {"annotations": {"distlock.github.io/version": "%d"}}}`, versionAt(2))
	var patches errgroup.Group
	patches.SetLimit(callers)
	for _, name := range names {
		patches.Go(func() error { return l.call(ctx, client, http.MethodPatch, "/"+name, patch, new(struct{})) })
	}
	return patches.Wait()
}

// young returns the names of the Leases that were not backdated yet.
func (l leases) young(ctx context.Context, client *http.Client) (names []string, _ error) {
	for next := ""; ; {
		var page struct {
			Metadata struct{ Continue string }
			Items    []struct {
				Metadata struct {
					Name        string
					Annotations struct {
						Version int64 `json:"distlock.github.io/version,string"`
					}
				}
			}
		}
		if err := l.call(ctx, client, http.MethodGet, "?limit=5000&continue="+url.QueryEscape(next), "", &page); err != nil {
			return nil, err
		}
		for _, item := range page.Items {
			if item.Metadata.Annotations.Version > versionAt(1) {
				names = append(names, item.Metadata.Name)
			}
		}
		if next = page.Metadata.Continue; next == "" {
			return names, nil
		}
	}
}

func (l leases) call(ctx context.Context, client *http.Client, method, suffix, body string, reply any) error {
	address := fmt.Sprintf("https://%s/apis/coordination.k8s.io/v1/namespaces/%s/leases%s", l.access.Addrs[0], l.access.Place, suffix)
	request, err := http.NewRequestWithContext(ctx, method, address, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+l.access.Password)
	request.Header.Set("Content-Type", "application/merge-patch+json")
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return errors.Join(fmt.Errorf("%s %s: %s: %.200s", method, address, response.Status, text), err)
	}
	return json.Unmarshal(text, reply)
}
