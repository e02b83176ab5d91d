//go:build unix

package testenv

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
)

var prometheusProduct = product{
	name:           "Prometheus",
	servers:        []string{"prometheus"},
	tools:          []string{"promtool"},
	searchDirs:     []string{"/opt/homebrew/bin", "/usr/local/bin"},
	debianPackages: []string{"prometheus"},
	installHint:    "apt-get install prometheus, or brew install prometheus",
}

// Prometheus is a private server that scrapes its targets every ten seconds, and evaluates its rules each second.
// A shorter interval would also shorten the timeout of a scrape, which waits for a second during an outage.
type Prometheus struct{ Server }

// NewPrometheus starts a server for one test. rules is the text of a rules file, and each target a host:port.
func NewPrometheus(tb testing.TB, rules string, targets ...string) *Prometheus {
	tb.Helper()
	config := "global: {scrape_interval: 10s, evaluation_interval: 1s}\nrule_files: [rules.yml]\n" +
		"scrape_configs: [{job_name: test, static_configs: [{targets: ['" + strings.Join(targets, "', '") + "']}]}]\n"
	return startForTest(tb, func(ctx context.Context) (*Prometheus, error) {
		loc, err := locate(ctx, prometheusProduct)
		if err != nil {
			return nil, err
		}
		p := new(Prometheus)
		return orNil(p, p.create(ctx, "prometheus", p.ping, func() (launcher, error) {
			return newLauncher(loc, program{
				args: func(string) []string {
					return []string{"--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address=" + p.Addr()}
				},
				files: map[string]string{"prometheus.yml": config, "rules.yml": rules},
			})
		}))
	})
}

// URL returns the root of the server's HTTP API.
func (p *Prometheus) URL() string { return "http://" + p.Addr() }

func (p *Prometheus) ping(ctx context.Context) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, p.URL()+"/-/ready", nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("prometheus is not ready: %s", response.Status)
	}
	return nil
}

// A toolPath is a program that has been found, and needs no Close.
type toolPath string

func (toolPath) Close() error { return nil }

// Promtool returns the path of Prometheus's promtool.
func Promtool(tb testing.TB) string {
	tb.Helper()
	return string(startForTest(tb, func(ctx context.Context) (toolPath, error) {
		loc, err := locate(ctx, prometheusProduct)
		return toolPath(filepath.Join(loc.dir, "promtool")), err
	}))
}
