package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/distlock/distlock-go/core/credfile"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/record"
)

// Scheme returns the scheme of the URLs that [Open] accepts, for distlock.Options and lockurl.Open.
func Scheme() lockurl.Scheme { return newDriver().Scheme() }

// Open returns a provider for the URL kubernetes:[?parameters], also spelled k8s:. It reads the
// configuration, and sends no request. The error matches [core.ErrInvalid].
//
// Like kubectl, it uses the kubeconfig in $KUBECONFIG or ~/.kube/config, with the namespace of the current
// context. Without one it uses the service account and the namespace of the pod. The parameters are:
//
//	namespace     of the Leases
//	kubeconfig    the path of a kubeconfig
//	context       a context of the kubeconfig
//
// The common parameters ([option.All]) override the fields of [Options].
// Any other parameter is an error. Each new connection uses the certificates and the token that the kubeconfig
// and its files have at that time.
func Open(ctx context.Context, rawURL string, opts *Options) (*Provider, error) {
	return newDriver().Open(ctx, rawURL, opts.common())
}

// A target is what a URL describes.
type target struct {
	namespace, kubeconfig, context string
}

func parseURL(u *lockurl.URL, common []lockurl.Param) (record.Connector, error) {
	if u.User != nil || len(u.Hosts) > 0 || strings.Trim(u.Path, "/") != "" {
		return nil, lockurl.Invalid("a Kubernetes URL has no user, host or path, because the pod or the kubeconfig names the cluster; " +
			"write kubernetes: or kubernetes:?namespace=NAME&context=NAME")
	}
	t := new(target)
	own := []lockurl.Param{lockurl.Text("namespace", &t.namespace), lockurl.Text("kubeconfig", &t.kubeconfig), lockurl.Text("context", &t.context)}
	return t.connect, u.Apply(append(own, common...)...)
}

func (t *target) connect(_ context.Context, o record.Options) (record.Store, error) {
	config, namespace, err := t.loadConfig()
	if err != nil {
		return nil, errclass.Invalid("%w", withoutProxyURL(err))
	}
	s, err := NewStore(config, namespace, &Options{Lease: o.Lease, ClockSkew: o.ClockSkew})
	if err != nil {
		return nil, err
	}
	if t.context == "" {
		s.client.hints = podHints()
		return s, nil
	}
	s.client.hints = kubeconfigHints()
	fromPipe := slices.ContainsFunc(filepath.SplitList(cmp.Or(t.kubeconfig, os.Getenv(clientcmd.RecommendedConfigPathEnvVar))), credfile.IsPipe)
	if !fromPipe {
		s.client.config = credfile.New(config, t.reloadConfig).Current
	}
	return s, nil
}

// withoutProxyURL replaces client-go's error for an invalid proxy-url, which quotes the URL with its password.
func withoutProxyURL(err error) error {
	if !strings.Contains(err.Error(), "'proxy-url'") {
		return err
	}
	return errors.New("the proxy-url of the kubeconfig is invalid; begin it with http://, https:// or socks5://, and percent-encode special characters of its password")
}

// reloadConfig reads the kubeconfig again, for its credentials. Those of another server must not be sent to ours.
func (t *target) reloadConfig(last *rest.Config) (*rest.Config, error) {
	next, _, err := t.loadConfig()
	if err == nil && next.Host != last.Host {
		return nil, errors.New("the context now names another server")
	}
	return next, err
}

// podNamespaceFile is where Kubernetes mounts the namespace of a pod, beside its token.
const podNamespaceFile = "/var/run/secrets/kubernetes.io/serviceaccount/namespace"

var errNoCluster = errors.New("there is no kubeconfig, and this is not a pod; set KUBECONFIG, or write kubernetes:?kubeconfig=PATH")

// loadConfig returns the cluster and the namespace. It never falls back from a kubeconfig that is
// incomplete to the pod's cluster, where the same names would be other locks. With a kubeconfig it
// sets t.context, so that a later change of the current context has no effect.
func (t *target) loadConfig() (config *rest.Config, namespace string, err error) {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath, rules.MigrationRules, rules.WarnIfAllMissing = t.kubeconfig, nil, false // client-go must not move files or log.
	files, err := rules.Load()
	if err != nil {
		return nil, "", err
	}
	if len(files.Clusters) > 0 || t.kubeconfig != "" || t.context != "" {
		selected := clientcmd.NewNonInteractiveClientConfig(*files, t.context, new(clientcmd.ConfigOverrides), rules)
		if config, err = selected.ClientConfig(); clientcmd.IsEmptyConfig(err) {
			err = errors.New("the kubeconfig selects no cluster; set its current-context, or write kubernetes:?context=NAME")
		}
		t.context = cmp.Or(t.context, files.CurrentContext)
		if err == nil {
			namespace, _, err = selected.Namespace()
		}
		return config, cmp.Or(t.namespace, namespace), err
	}
	if config, err = rest.InClusterConfig(); errors.Is(err, rest.ErrNotInCluster) {
		return nil, "", errNoCluster
	} else if err != nil {
		return nil, "", driver.WithKind(errors.New("the pod has no service account token; set automountServiceAccountToken: true: "+err.Error()), err)
	}
	if t.namespace != "" {
		return config, t.namespace, nil
	}
	name, err := os.ReadFile(podNamespaceFile)
	return config, strings.TrimSpace(string(name)), err
}
