//go:build unix

package etcdtest

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/etcd"
	"github.com/distlock/distlock-go/internal/testenv"
)

func warnings(t *testing.T, p *etcd.Provider) string {
	t.Helper()
	report, err := p.Check(testContext(t))
	require.NoError(t, err)
	return strings.Join(report.Warnings, "\n")
}

func TestCheckWarnsOfTheCluster(t *testing.T) {
	t.Parallel()
	e := testenv.NewEtcd(t, testenv.EtcdConfig{Members: 2, ElectionTimeout: time.Second})
	down := locktest.Refusing(t)
	report, err := open(t, "etcd://"+strings.Join(e.Addrs(), ",")+","+down, nil).Check(testContext(t))
	require.NoError(t, err)
	require.Equal(t, "2", report.Facts["members"])
	require.Regexp(t, `^3\.\d+\.\d+`, report.Facts["version"])
	warnings := strings.Join(report.Warnings, "\n")
	require.Contains(t, warnings, "two members")
	require.Contains(t, warnings, down+" does not reply")
}

func TestCheckWarnsOfALongHistory(t *testing.T) {
	e := newServer(t)
	p, c := newProvider(t, e)
	later := c.provider(t, etcd.Options{}) // For p, the revisions go back after the forged reply.
	require.NotContains(t, warnings(t, p), "compact")
	require.NotContains(t, warnings(t, later), "compact")

	manyRevisions := func(_ context.Context, message any) error {
		if reply, ok := message.(*pb.RangeResponse); ok {
			reply.Header.Revision += 1_000_000
		}
		return nil
	}
	c.onMessage.Store(&manyRevisions)
	require.Contains(t, warnings(t, p), "--auto-compaction-retention")

	_, err := c.Compact(t.Context(), 2)
	require.NoError(t, err)
	require.NotContains(t, warnings(t, later), "compact")
}

func TestCheckReportsAlarms(t *testing.T) {
	e := newServer(t)
	p, c := newProvider(t, e)
	require.NotContains(t, warnings(t, p), "alarm")
	status, err := c.Status(t.Context(), e.Addrs()[0])
	require.NoError(t, err)

	// This alarm is raised between the check's lock and its request for the status.
	raiseAlarm := func(ctx context.Context, message any) (err error) {
		if _, ok := message.(*pb.MemberListResponse); ok {
			_, err = pb.NewMaintenanceClient(c.ActiveConnection()).Alarm(ctx,
				&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: status.Leader})
		}
		return err
	}
	c.onMessage.Store(&raiseAlarm)
	require.Regexp(t, `NOSPACE.*etcdctl alarm list`, warnings(t, p))

	other, _ := newProvider(t, e)
	_, err = other.Check(testContext(t))
	require.ErrorIs(t, err, core.ErrUnavailable)
	require.ErrorContains(t, err, "disarm its alarm")
}
