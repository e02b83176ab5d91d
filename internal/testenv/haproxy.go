//go:build unix

package testenv

import (
	"context"
	"maps"
	"testing"
)

// HAProxyBinVar names a directory with haproxy.
const HAProxyBinVar = "DISTLOCK_HAPROXY_BIN"

var haproxyProduct = product{
	name:           "HAProxy",
	servers:        []string{"haproxy"},
	binVar:         HAProxyBinVar,
	searchDirs:     []string{"/usr/sbin", "/opt/homebrew/bin", "/usr/local/sbin"},
	debianPackages: []string{"haproxy"},
	installHint:    "apt-get install haproxy, or set " + HAProxyBinVar,
}

// HAProxy is a private proxy.
type HAProxy struct{ Server }

// NewHAProxy starts a proxy for one test, like [NewPostgres]. config is the text of its configuration, which
// must bind "$LISTEN", and may use the variables in env. The proxy may not have checked its servers yet.
func NewHAProxy(tb testing.TB, config string, env map[string]string) *HAProxy {
	tb.Helper()
	return startForTest(tb, func(ctx context.Context) (*HAProxy, error) {
		loc, err := locate(ctx, haproxyProduct)
		if err != nil {
			return nil, err
		}
		p := new(HAProxy)
		return orNil(p, p.create(ctx, "haproxy", func(context.Context) error { return nil }, func() (launcher, error) {
			variables := map[string]string{"LISTEN": p.Addr()}
			maps.Copy(variables, env)
			return newLauncher(loc, program{
				args:  func(string) []string { return []string{"-db", "-f", "haproxy.cfg"} },
				env:   variables,
				files: map[string]string{"haproxy.cfg": config},
			})
		}))
	})
}
