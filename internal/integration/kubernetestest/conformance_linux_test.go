package kubernetestest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
	"github.com/distlock/distlock-go/kubernetes"
)

// The suites run on a URL with the default of every option but the namespace.
func TestConformanceKubernetes(t *testing.T) {
	recordtest.RunURL(t, kubernetes.Scheme(), "kubernetes:?namespace="+newNamespace(t), fourAtATime, func(h *locktest.Harness) {
		require.Equal(t, "15s", h.Lease.String(), "the default lease")
	})
}

func fourAtATime(h *locktest.Harness) { h.Parallel = 4 }

func TestNightlyConformance(t *testing.T) {
	locktest.Nightly(t)
	t.Run("every-case", func(t *testing.T) {
		recordtest.RunURL(t, kubernetes.Scheme(), "kubernetes:?namespace="+newNamespace(t), fourAtATime, func(h *locktest.Harness) { h.Brief = false })
	})
	t.Run("fifo-with-a-config", func(t *testing.T) {
		namespace := newNamespace(t)
		n := new(network)
		config := n.config(t)
		recordtest.RunURL(t, kubernetes.Scheme(), "kubernetes:?fifo=true&namespace="+namespace, fourAtATime, func(h *locktest.Harness) {
			h.Open = func(t testing.TB, o core.Observer) core.Provider {
				p, err := kubernetes.New(config, namespace, &kubernetes.Options{FIFO: true, Observer: o})
				require.NoError(t, err)
				return p
			}
			h.Outage = func(testing.TB) func() {
				n.cut.Store(true)
				return func() { n.cut.Store(false) }
			}
		})
	})
}

// Unlike the store of a URL, this one can lose replies.
func TestStore(t *testing.T) {
	t.Parallel()
	namespace := newNamespace(t)
	recordtest.Run(t, func(t testing.TB) record.Store {
		n := new(network)
		s, err := kubernetes.NewStore(n.config(t), namespace, &kubernetes.Options{ClockSkew: time.Millisecond})
		require.NoError(t, err)
		t.Cleanup(func() { s.Close() })
		return struct {
			*kubernetes.Store
			*network
		}{s, n}
	})
}
