//go:build unix

package etcdtest

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/etcd"
	"github.com/distlock/distlock-go/internal/testenv"
)

// The old leader stays in its state, and the clients keep it among their endpoints.
func TestHoldsSurviveAnElection(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*testenv.Etcd, *testenv.EtcdMember) error{
		"killed":  func(_ *testenv.Etcd, m *testenv.EtcdMember) error { return m.Kill() },
		"paused":  func(_ *testenv.Etcd, m *testenv.EtcdMember) error { return m.Pause() },
		"cut off": func(e *testenv.Etcd, m *testenv.EtcdMember) error { e.Isolate(m); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := testenv.NewEtcd(t, testenv.EtcdConfig{Members: 3, Partitionable: name == "cut off", ElectionTimeout: time.Second})
			url := "etcd://" + strings.Join(e.Addrs(), ",")
			// The timeout outlasts a stall, and a tenth of it is lost on each request to a paused member.
			opts := &etcd.Options{Lease: longLease, Timeout: 15 * time.Second}
			p, other := open(t, url, opts), open(t, url, opts)
			h := acquire(t, p.NewLock("a"))
			require.NoError(t, core.WriteValue(testContext(t), h, "before"))
			require.NoError(t, renew(t, p))
			first, second := startWait(t, p, other.NewLock("a")), startWait(t, p, p.NewLock("a"))

			awaitWritesToLeader(t, e, p)
			leader, err := e.Leader(t.Context())
			require.NoError(t, err)
			require.NoError(t, fail(e, leader))
			_, err = e.Leader(t.Context(), leader)
			require.NoError(t, err)
			eventually(t, "the hold is renewed", func() bool { return renew(t, p) == nil })
			require.NoError(t, h.Err())
			requireHeldElsewhere(t, other.NewLock("a"))

			for _, granted := range []func() core.Handle{first, second} {
				require.NoError(t, h.Release(testContext(t)))
				next := granted()
				require.Greater(t, next.Token(), h.Token())
				h = next
			}
			value, err := core.ReadValue(testContext(t), other.NewLock("a"))
			require.NoError(t, err)
			require.Equal(t, "before", value.Text)
			if name == "killed" { // In the other cases, requests to the old leader make this slow.
				awaitWritesToLeader(t, e, p, leader)
			}
		})
	}
}

// awaitWritesToLeader takes locks until the followers receive none of the provider's writes.
func awaitWritesToLeader(t *testing.T, e *testenv.Etcd, p *etcd.Provider, failed ...*testenv.EtcdMember) {
	t.Helper()
	eventually(t, "all writes go to the leader", func() bool {
		leader, err := e.Leader(t.Context(), failed...)
		require.NoError(t, err)
		atFollowers := func() (counts string) {
			for _, m := range e.Members {
				if m != leader && !slices.Contains(failed, m) {
					counts += fmt.Sprintln(requestCount(t, m, "Txn"))
				}
			}
			return counts
		}
		before := atFollowers()
		for range 2 * len(e.Members) {
			if core.Do(testContext(t), p.NewLock("busy"), func(context.Context) error { return nil }) != nil {
				return false
			}
		}
		return atFollowers() == before
	})
}

// requestCount returns how many requests or streams of a method a member has received since its start.
func requestCount(t *testing.T, m *testenv.EtcdMember, method string) int {
	t.Helper()
	request, err := http.NewRequestWithContext(testContext(t), http.MethodGet, m.URL()+"/metrics", nil)
	require.NoError(t, err)
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	metrics, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	line := regexp.MustCompile(`grpc_server_started_total\{grpc_method="` + method + `".* (\d+)`).FindSubmatch(metrics)
	require.NotEmpty(t, line)
	count, err := strconv.Atoi(string(line[1]))
	require.NoError(t, err)
	return count
}

func TestAWaitOutlastsAnOutage(t *testing.T) {
	e := newServer(t)
	waiting := make(chan error, 10)
	p := open(t, "etcd://"+e.Addrs()[0], &etcd.Options{Lease: longLease, Timeout: hangLimit, Observer: core.ObserverFunc(func(_ context.Context, event core.Event) {
		if event.Type == core.EventWaiting {
			waiting <- event.Err
		}
	})})
	h := acquire(t, p.NewLock("a"))
	require.NoError(t, e.Members[0].Kill())

	// A dial that reaches the dying process is reset, and gRPC reports that until it dials again.
	eventually(t, "the error says why", func() bool {
		_, err := p.NewLock("b").TryAcquire(testContext(t))
		require.ErrorIs(t, err, core.ErrUnavailable)
		return strings.Contains(err.Error(), "connection refused")
	})
	done := make(chan error, 1)
	go func() { done <- core.Do(testContext(t), p.NewLock("c"), func(context.Context) error { return nil }) }()
	require.ErrorIs(t, <-waiting, core.ErrUnavailable)

	require.NoError(t, e.Members[0].Start(t.Context()))
	require.NoError(t, <-done)
	require.NoError(t, h.Release(testContext(t)))
}
