package gocronlock_test

import (
	"context"
	"errors"
	"io/fs"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/distlock/distlock-go/core/memory"
)

// standByFor lets a host with the fault stand by for a run that fails after a minute. It returns the runs
// of that host until long after.
func standByFor(t *testing.T, fault memory.Fault) *runs {
	server := memory.NewServer()
	newReplica(t, host(t, server)).add("report", gocron.DurationJob(time.Hour), func(context.Context) error {
		time.Sleep(time.Minute)
		return errors.New("disk full")
	}, nil)
	time.Sleep(time.Second)
	ran := new(runs)
	newReplica(t, faultyHost(t, server, fault)).add("report", gocron.DurationJob(time.Hour), ran.run, nil)
	time.Sleep(90 * time.Minute)
	return ran
}

// Logins are refused for ten minutes, from any one request between finding the lock held and taking over.
func TestStandbyOutlastsRefusedLogins(t *testing.T) {
	for from, more := int32(1), true; more; from++ {
		synctest.Test(t, func(t *testing.T) {
			end := time.Now().Add(70 * time.Minute)
			var requests atomic.Int32 // since the standby began to wait
			var wasWrite atomic.Bool  // The first refusal was that of the last request before the run.
			ran := standByFor(t, func(_ context.Context, m memory.Message) error {
				standsBy := m.Op == memory.OpWait || requests.Load() > 0
				// Without a lease, a hold whose release was refused would last for ever.
				if m.Reply || m.Op == memory.OpRelease || !standsBy || time.Now().After(end) {
					return nil
				}
				n := requests.Add(1)
				if n < from {
					return nil
				}
				if n == from {
					t.Logf("refused from request %d: %s", n, m.Op)
					wasWrite.Store(m.Op == memory.OpWriteWord)
				}
				return fs.ErrPermission
			})
			ran.expect(t, 1)
			if requests.Load() < from {
				t.Fatal("no request was refused")
			}
			more = !wasWrite.Load()
		})
	}
}

// A host that gets the lock again and again, and may never write, lacks a right.
func TestStandbyWithoutTheRightToWriteGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var writes atomic.Int32
		standByFor(t, func(_ context.Context, m memory.Message) error {
			if m.Op != memory.OpWriteWord {
				return nil
			}
			writes.Add(1)
			return fs.ErrPermission
		}).expect(t, 0)
		if n := writes.Load(); n == 0 || n > 10 {
			t.Errorf("the host has tried %d writes, want a few", n)
		}
	})
}

// The backend fails for ten minutes, over the due time or during the run.
func TestTheOnlyReplicaOutlastsItsBackend(t *testing.T) {
	for _, failure := range []error{errors.New("unreachable"), fs.ErrPermission} {
		for _, from := range []time.Duration{55 * time.Minute, 65 * time.Minute} {
			synctest.Test(t, func(t *testing.T) {
				begin := time.Now().Add(from)
				p, _ := memory.New(&memory.Options{Lease: time.Minute, Fault: func(context.Context, memory.Message) error {
					if since := time.Since(begin); since > 0 && since < 10*time.Minute {
						return failure
					}
					return nil
				}})
				defer p.Close()
				var finished runs
				newReplica(t, p).add("report", gocron.CronJob("@hourly", false), afterTenMinutes(finished.run), nil)
				time.Sleep(110 * time.Minute)
				finished.expect(t, 1)
			})
		}
	}
}
