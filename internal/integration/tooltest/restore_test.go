//go:build unix

package tooltest

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/sqldb"
)

// An application with an election, two jobs and Fence goes through the steps of docs/restore.md.
func TestNightlyRestoreByTheManual(t *testing.T) {
	locktest.Nightly(t)
	for name, c := range map[string]struct {
		start        func(*testing.T) restorable
		params       string
		tokensGoBack bool
	}{
		"postgres dump":           {start: postgresDump, tokensGoBack: true},
		"postgres dump, failover": {start: postgresDump, params: "&failover=20s", tokensGoBack: true},
		"postgres base backup":    {start: postgresBaseBackup},
		"table dump":              {start: postgresDump, params: "&mode=table"},
		"table base backup":       {start: postgresBaseBackup, params: "&mode=table"},
		"mariadb":                 {start: mariadbDump},
		"mariadb, failover":       {start: mariadbDump, params: "&failover=20s"},
		"redis with a log":        {start: redisSnapshot(true)},
		"redis, failover":         {start: redisSnapshot(false), params: "&failover=20s"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := &application{t: t, restorable: c.start(t), today: time.Now().Add(-time.Hour).Truncate(time.Second)}
			a.url += c.params
			a.restoreAndMove(c.tokensGoBack)
		})
	}
}

// An application has two replicas, which elect a leader, and jobs that are due each day.
type application struct {
	restorable
	t       *testing.T
	today   time.Time // a due time that has passed
	leaders atomic.Int32
}

func (a *application) restoreAndMove(tokensGoBack bool) {
	t := a.t
	steps := restoreBlocks(t, "Restore", 3)
	clearFences := func() { a.exec(steps[0]) }
	skipJobs := func() { run(t, a.url, 0, strings.Fields(steps[1])[1:]...) }
	check := func() { run(t, a.url, 0, strings.Fields(steps[2])[1:]...) }
	a.exec(sqldb.FenceSQL(a.dialect))

	// The backup has a leader, a job that is running, and one that is a day behind.
	p, stop := a.start()
	require.NoError(t, a.runJob(p, "report", -1, func() {}))
	require.NoError(t, a.runJob(p, "backup", 0, a.backUp))
	require.NoError(t, a.runJob(p, "report", 0, func() {}))
	stop()

	a.restore()
	require.Contains(t, run(t, a.url, 1, "jobs", "--check", "report"), "overdue", "the restore has undone a run")
	if tokensGoBack {
		require.Contains(t, run(t, a.url, 1, "doctor"), "Fence refuses new holders")
	}
	clearFences()
	skipJobs()
	check()
	run(t, a.url, 0, "jobs", "--check")
	require.Contains(t, run(t, a.url, 0, "jobs", "--history", "backup"), "interrupted")
	a.requireResumesAfter(0)

	a.backUp() // The move.
	a.restore()
	clearFences()
	check()
	a.requireResumesAfter(1)
}

// requireResumesAfter starts the application, whose jobs must not run for that day, but for the next.
func (a *application) requireResumesAfter(day int) {
	p, stop := a.start()
	defer stop()
	for _, name := range []string{"backup", "report"} {
		slot, err := a.job(p, name, day).Pending(a.t.Context())
		require.NoError(a.t, err)
		require.Zero(a.t, slot, "a loop would repeat %s", name)
		require.ErrorIs(a.t, a.runJob(p, name, day, func() {}), distlock.ErrDone)
		require.NoError(a.t, a.runJob(p, name, day+1, func() {}))
	}
}

func (a *application) exec(statement string) {
	_, err := a.fences.ExecContext(a.t.Context(), statement)
	require.NoError(a.t, err)
}

// start returns the provider of one replica, once a leader has passed Fence.
func (a *application) start() (p distlock.Provider, stop func()) {
	ctx, cancel := context.WithCancel(a.t.Context())
	var replicas sync.WaitGroup
	stop = func() {
		cancel()
		replicas.Wait()
	}
	a.t.Cleanup(stop)
	fenced := make(chan error)
	lead := func(ctx context.Context) error {
		assert.EqualValues(a.t, 1, a.leaders.Add(1), "leaders")
		defer a.leaders.Add(-1)
		select {
		case fenced <- a.fence(ctx):
		case <-ctx.Done():
		}
		<-ctx.Done()
		return ctx.Err()
	}
	for range 2 {
		own, err := distlock.Open(ctx, a.url)
		require.NoError(a.t, err)
		p = own
		replicas.Go(func() {
			defer own.Close()
			assert.ErrorIs(a.t, distlock.Elect(ctx, own.NewLock("leader"), lead), context.Canceled)
		})
	}
	select {
	case err := <-fenced:
		require.NoError(a.t, err)
	case <-time.After(3 * time.Minute):
		a.t.Fatal("there is no leader")
	}
	return p, stop
}

func (a *application) fence(ctx context.Context) error {
	tx, err := a.fences.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	return errors.Join(sqldb.Fence(ctx, tx, a.dialect, distlock.HandleFromContext(ctx), "accounts"), tx.Commit())
}

// job returns a job whose clock is that many days ahead.
func (a *application) job(p distlock.Provider, name string, day int) *distlock.Job {
	now := func() time.Time { return time.Now().UTC().AddDate(0, 0, day) }
	return distlock.NewJob(p, name, dailyAt(a.today), &distlock.JobOptions{Now: now})
}

func (a *application) runJob(p distlock.Provider, name string, day int, work func()) error {
	return a.job(p, name, day).Run(a.t.Context(), func(ctx context.Context) error {
		err := a.fence(ctx)
		work()
		return err
	})
}

// dailyAt is due at that time, and at whole days before and after it.
type dailyAt time.Time

// Next implements distlock.Schedule.
func (d dailyAt) Next(t time.Time) time.Time {
	const day = 24 * time.Hour
	offset := time.Time(d).Sub(time.Time(d).Truncate(day))
	return t.Add(-offset).Truncate(day).Add(day + offset)
}
