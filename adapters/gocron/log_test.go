package gocronlock_test

import (
	"context"
	"errors"
	"io/fs"
	"log"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"

	gocronlock "github.com/distlock/distlock-go/adapters/gocron"
	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

func TestWhatGocronDropsIsLogged(t *testing.T) {
	fail := func(context.Context) error { return errors.New("disk full") }
	denied := func(t *testing.T) core.Provider {
		return faultyHost(t, nil, func(context.Context, memory.Message) error { return fs.ErrPermission })
	}
	failWith := func(listener gocron.EventListener) func(*testing.T) {
		return func(t *testing.T) {
			opts := &gocronlock.Options{Gocron: []gocron.JobOption{gocron.WithEventListeners(listener)}}
			newReplica(t, host(t, nil)).add("report", gocron.DurationJob(time.Hour), fail, opts)
		}
	}
	failBetween := func(failure error, from, until time.Duration) func(*testing.T) {
		return func(t *testing.T) {
			began := time.Now()
			locks := faultyHost(t, nil, func(context.Context, memory.Message) error {
				if elapsed := time.Since(began); elapsed > from && elapsed < until {
					return failure
				}
				return nil
			})
			newReplica(t, locks).add("report", gocron.DurationJob(10*time.Minute), new(runs).run, nil)
		}
	}
	tests := []struct {
		name  string
		start func(t *testing.T)
		want  []string
	}{
		{"healthy", func(t *testing.T) {
			server := memory.NewServer()
			for range 3 {
				newReplica(t, host(t, server)).add("report", gocron.DurationJob(time.Minute), new(runs).run, nil)
				schedule(t, func() {}, gocron.WithDistributedLocker(gocronlock.NewLocker(host(t, server), time.Minute)))
			}
		}, nil},
		{"a short outage", failBetween(errors.New("connection refused"), 19*time.Minute, 20*time.Minute+30*time.Second), nil},
		{"a refused login for a whole tick", failBetween(fs.ErrPermission, 19*time.Minute, 30*time.Minute), []string{"refuses a login", "the backend works again", "job was not started"}},
		{"a listener for errors", failWith(gocron.AfterJobRunsWithError(func(uuid.UUID, string, error) {})), nil},
		{"another listener", failWith(gocron.BeforeJobRuns(func(uuid.UUID, string) {})), []string{"disk full"}},
		{"AddJob without a login", func(t *testing.T) {
			newReplica(t, denied(t)).add("report", gocron.DurationJob(time.Hour), fail, nil)
		}, []string{"job cannot be read", "permission denied"}},
		{"Locker without a login", func(t *testing.T) {
			gocronlock.NewLocker(denied(t), time.Minute).Lock(t.Context(), "report")
		}, []string{"job was not started"}},
		{"Elector without a login", func(t *testing.T) {
			gocronlock.NewElector(core.NewElection(denied(t).NewLock("leader"), ""))
		}, []string{"has left the election"}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			var logged strings.Builder
			defer log.SetOutput(log.Writer())
			log.SetOutput(&logged)
			synctest.Test(t, func(t *testing.T) {
				test.start(t)
				time.Sleep(90*time.Minute + time.Second/2)
			})
			missing := func(text string) bool { return !strings.Contains(logged.String(), text) } // Lines of one instant have no order.
			if strings.Count(logged.String(), "\n") != len(test.want) || slices.ContainsFunc(test.want, missing) {
				t.Errorf("logged %q, want %q", logged.String(), test.want)
			}
		})
	}
}
