package kubernetestest

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"k8s.io/client-go/rest"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
	"github.com/distlock/distlock-go/kubernetes"
)

// rule returns a rule of a Role for leases. Without names it applies to all.
func rule(verbs string, names ...string) string {
	return fmt.Sprintf("{apiGroups: [coordination.k8s.io], resources: [leases], verbs: [%s], resourceNames: [%s]}", verbs, strings.Join(names, ","))
}

// setRole gives the user of a namespace these rules, and returns the user's configuration once the server applies them.
func setRole(t *testing.T, namespace string, rules ...string) *rest.Config {
	// The Role allows one more Lease, whose name is new. By that the test sees that the server has loaded the Role.
	marker := fmt.Sprint("marker", time.Now().UnixNano())
	kubectl(t, fmt.Sprintf(`{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: app}, rules: [%s]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: app}, roleRef: {kind: Role, name: app}, subjects: [{kind: User, name: %s}]}`,
		strings.Join(append(rules, rule("approve", marker)), ","), namespace), "-n", namespace, "apply", "--validate=false", "-f", "-")
	awaitPermission(t, namespace, namespace, "approve", marker)
	return configOf(t, namespace)
}

func configOf(t *testing.T, user string) *rest.Config {
	config := adminConfig(t)
	config.Impersonate.UserName = user
	return config
}

func awaitPermission(t *testing.T, user, namespace, verb, name string) {
	review := fmt.Sprintf(`{"spec": {"user": %q, "resourceAttributes": {"group": "coordination.k8s.io", "resource": "leases", "namespace": %q, "verb": %q, "name": %q}}}`,
		user, namespace, verb, name)
	require.Eventually(t, func() bool {
		return strings.Contains(string(create(t, "/apis/authorization.k8s.io/v1/subjectaccessreviews", review)), `"allowed":true`)
	}, hangLimit, 10*time.Millisecond)
}

func TestRoleWithResourceNames(t *testing.T) {
	t.Parallel()
	namespace := newNamespace(t)
	config := setRole(t, namespace, rule("create"), rule("get, patch, watch", "leader"))
	h, p := acquire(t, open(t, config, namespace, kubernetes.Options{}).NewLock("leader")), open(t, config, namespace, kubernetes.Options{})
	all, err := p.Inspect(t.Context(), "leader")
	require.NoError(t, err)
	require.Len(t, all, 1)
	require.Equal(t, h.Token(), all[0].Holders[0].Token)
	_, err = p.Inspect(t.Context(), "other")
	require.ErrorContains(t, err, `leases.coordination.k8s.io "other" is forbidden`)
	n, err := p.BreakHolds(t.Context(), core.KindLock, "leader", all[0].Holders...)
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.False(t, p.NamespaceMissing(t.Context()))
}

// The Role of a client-go election has update and lacks patch. A hold outlasts the change to our Role.
func TestRoleWithoutPatch(t *testing.T) {
	t.Parallel()
	namespace := newNamespace(t)
	p := open(t, setRole(t, namespace, rule("get, create, update")), namespace, kubernetes.Options{})
	h := acquire(t, p.NewLock("leader"))
	kubectl(t, "", "-n", namespace, "patch", "lease", "leader", "-p", `{"metadata": {"labels": {"team": "billing"}}, "spec": {"leaseTransitions": 7}}`)
	require.NoError(t, core.WriteValue(t.Context(), h, "by update"))
	require.Equal(t, "billing 7", kubectl(t, "", "-n", namespace, "get", "lease", "leader", "-o", "jsonpath={.metadata.labels.team} {.spec.leaseTransitions}"))

	setRole(t, namespace, rule("get, create, patch"))
	require.NoError(t, h.Release(t.Context()))
	value, err := core.ReadValue(t.Context(), p.NewLock("leader"))
	require.NoError(t, err)
	require.Equal(t, "by update", value.Text)
}

func TestNightlyStoreWithoutPatch(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	namespace := newNamespace(t)
	config := setRole(t, namespace, rule("get, create, update, watch, list, delete"))
	recordtest.Run(t, func(t testing.TB) record.Store {
		s, err := kubernetes.NewStore(config, namespace, &kubernetes.Options{ClockSkew: time.Millisecond})
		require.NoError(t, err)
		t.Cleanup(func() { s.Close() })
		return s
	})
}

// The Lease is deleted after the store has read it for an update.
func TestUpdateDoesNotCreateADeletedLease(t *testing.T) {
	t.Parallel()
	namespace := newNamespace(t)
	config := setRole(t, namespace, rule("get, create, update"))
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripperFunc(func(r *http.Request) (*http.Response, error) {
			if r.Method == http.MethodPut && !r.URL.Query().Has("dryRun") {
				kubectl(t, "", "-n", namespace, "delete", "lease", "a", "--wait=false")
			}
			return next.RoundTrip(r)
		})
	})
	s, err := kubernetes.NewStore(config, namespace, nil)
	require.NoError(t, err)
	defer s.Close()
	created, _, err := s.Swap(t.Context(), "la", record.Record{}, record.Record{Version: 2})
	require.NoError(t, err)
	_, done, err := s.Swap(t.Context(), "la", record.Record{Version: 2, Tag: created.Tag}, record.Record{Version: 3})
	require.NoError(t, err)
	require.False(t, done)
	r, err := s.Read(t.Context(), "la")
	require.NoError(t, err)
	require.Zero(t, r.Version)
}

// A hold that could not be renewed does not begin.
func TestRoleThatOnlyCreates(t *testing.T) {
	t.Parallel()
	namespace := newNamespace(t)
	_, err := core.Within(open(t, setRole(t, namespace, rule("get, create")), namespace, kubernetes.Options{}).NewLock("a"), hangLimit).Acquire(t.Context())
	require.ErrorIs(t, err, fs.ErrPermission)
	require.ErrorContains(t, err, "cannot patch")
	require.NotContains(t, kubectl(t, "", "-n", namespace, "get", "lease", "-o", "name"), "lease")
}

// A user who may not read namespaces also learns that one is missing.
func TestNamespaceMissing(t *testing.T) {
	t.Parallel()
	namespace := newNamespace(t)
	kubectl(t, fmt.Sprintf(`{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: %[1]s}, rules: [%[2]s]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: %[1]s}, roleRef: {kind: ClusterRole, name: %[1]s}, subjects: [{kind: User, name: %[1]s}]}`,
		namespace, rule("get, create, patch")), "apply", "--validate=false", "-f", "-")
	awaitPermission(t, namespace, "missing", "create", "")
	for _, config := range []*rest.Config{adminConfig(t), configOf(t, namespace)} {
		require.True(t, open(t, config, "missing", kubernetes.Options{}).NamespaceMissing(t.Context()))
		require.False(t, open(t, config, namespace, kubernetes.Options{}).NamespaceMissing(t.Context()))
		_, err := open(t, config, "missing", kubernetes.Options{}).NewLock("a").TryAcquire(t.Context())
		require.ErrorIs(t, err, errors.ErrUnsupported)
	}
	require.NotContains(t, kubectl(t, "", "-n", namespace, "get", "lease", "-o", "name"), "lease")
}

// A service account of kube-system gets the built-in priority of leader elections, and each write is one request.
func TestPriorityOfLeaderElections(t *testing.T) {
	t.Parallel()
	const user = "system:serviceaccount:kube-system:agent"
	kubectl(t, fmt.Sprintf(`{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: agent}, rules: [%s]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: agent}, roleRef: {kind: Role, name: agent}, subjects: [{kind: User, name: %q}]}`,
		rule("get, create, patch, update"), user), "-n", "kube-system", "apply", "--validate=false", "-f", "-")
	awaitPermission(t, user, "kube-system", "update", "")
	var mu sync.Mutex
	var levels []string
	config := configOf(t, user)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripperFunc(func(r *http.Request) (*http.Response, error) {
			reply, err := next.RoundTrip(r)
			if err == nil && !r.URL.Query().Has("dryRun") {
				mu.Lock()
				defer mu.Unlock()
				levels = append(levels, reply.Header.Get("X-Kubernetes-Pf-Prioritylevel-Uid"))
			}
			return reply, err
		})
	})
	s, err := kubernetes.NewStore(config, "kube-system", nil)
	require.NoError(t, err)
	defer s.Close()
	key := fmt.Sprint("lagent", time.Now().UnixNano())
	var old record.Record
	for range 3 {
		stored, done, err := s.Swap(t.Context(), key, old, record.Record{Version: old.Version + 2})
		require.NoError(t, err)
		require.True(t, done)
		old = record.Record{Version: old.Version + 2, Tag: stored.Tag}
	}
	want := kubectl(t, "", "get", "prioritylevelconfiguration", "leader-election", "-o", "jsonpath={.metadata.uid}")
	require.Equal(t, []string{want, want, want}, levels)
}
