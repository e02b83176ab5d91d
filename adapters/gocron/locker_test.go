package gocronlock_test

import (
	"context"
	"errors"
	"io/fs"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"

	gocronlock "github.com/distlock/distlock-go/adapters/gocron"
	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// host returns the locks of one more host.
func host(t *testing.T, server *memory.Server) *memory.Provider {
	t.Helper()
	return faultyHost(t, server, nil)
}

func faultyHost(t *testing.T, server *memory.Server, fault memory.Fault) *memory.Provider {
	t.Helper()
	p, err := memory.New(&memory.Options{Server: server, Fault: fault})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

// schedule starts a scheduler that runs the job every hour.
func schedule(t *testing.T, job func(), option gocron.SchedulerOption) gocron.Scheduler {
	t.Helper()
	s, err := gocron.NewScheduler(option)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Shutdown() })
	if _, err := s.NewJob(gocron.DurationJob(time.Hour), gocron.NewTask(job), gocron.WithName("report")); err != nil {
		t.Fatal(err)
	}
	s.Start()
	return s
}

// runs counts runs of a job.
type runs struct {
	mu sync.Mutex
	n  int
}

func (r *runs) add() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.n++
}

func (r *runs) expect(t *testing.T, want int) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.n != want {
		t.Errorf("the job ran %d times, want %d", r.n, want)
	}
}

// The job has ended before the schedulers whose clocks are behind start it.
func TestPromiseToRunAJobOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		var ran runs
		for range 3 {
			schedule(t, ran.add, gocron.WithDistributedLocker(gocronlock.NewLocker(host(t, server), 30*time.Minute)))
			time.Sleep(300 * time.Millisecond)
		}
		time.Sleep(5*time.Hour + time.Minute)
		ran.expect(t, 5)
	})
}

func TestAWaitingLockerIsAStandby(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		running, err := gocronlock.NewLocker(host(t, server), time.Hour).Lock(t.Context(), "report")
		if err != nil {
			t.Fatal(err)
		}
		p := host(t, server)
		var waiting sync.WaitGroup
		defer waiting.Wait()
		waiting.Go(func() { _, _ = gocronlock.NewLocker(p, time.Hour).Lock(t.Context(), "report") })
		time.Sleep(10 * time.Minute)
		if a, _ := core.ActivityOf(p); len(a.Waits) != 1 || a.LongestWait() != 0 {
			t.Errorf("the waits are %+v, want one standby", a.Waits)
		}
		if err := running.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestLockerTakesOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		dies, lives := host(t, server), gocronlock.NewLocker(host(t, server), time.Minute)
		if _, err := gocronlock.NewLocker(dies, time.Minute).Lock(t.Context(), "report"); err != nil {
			t.Fatal(err)
		}
		got := make(chan gocron.Lock, 1)
		go func() {
			lock, err := lives.Lock(t.Context(), "report")
			if err != nil {
				t.Error(err)
			}
			got <- lock
		}()
		synctest.Wait()
		if len(got) > 0 {
			t.Error("two schedulers run the job")
		}
		dies.Close()
		if err := (<-got).Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		var done *core.DoneError
		if _, err := lives.Lock(t.Context(), "report"); !errors.As(err, &done) || done.Slot.IsZero() {
			t.Errorf("the job was run, and Lock returned %v", err)
		}
		if _, err := lives.Lock(t.Context(), "another"); err != nil {
			t.Errorf("another job: %v", err)
		}
		time.Sleep(time.Minute)
		if _, err := lives.Lock(t.Context(), "report"); err != nil {
			t.Errorf("the next run: %v", err)
		}
	})
}

// A host whose clock was a day ahead does not keep the job from running until then.
func TestLockerAfterAWrongClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := host(t, memory.NewServer())
		h, err := p.NewLock("gocron:report").Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		tomorrow, _ := time.Now().Add(24 * time.Hour).UTC().MarshalText()
		if err := core.WriteValue(t.Context(), h, "gocron 1 "+string(tomorrow)); err != nil {
			t.Fatal(err)
		}
		h.Release(t.Context())
		if _, err := gocronlock.NewLocker(p, time.Minute).Lock(t.Context(), "report"); err != nil {
			t.Error(err)
		}
	})
}

// noValueProvider has locks without a value.
type noValueProvider struct{ core.LockProvider }

func (p noValueProvider) NewLock(name string) core.Lock {
	return struct{ core.Lock }{p.LockProvider.NewLock(name)}
}

func TestLockerRefuses(t *testing.T) {
	p := host(t, memory.NewServer())
	h, err := p.NewLock("gocron:taken").Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := core.WriteValue(t.Context(), h, "something else"); err != nil {
		t.Fatal(err)
	}
	h.Release(t.Context())
	readOnly := faultyHost(t, memory.NewServer(), func(_ context.Context, m memory.Message) error {
		if m.Op == memory.OpWriteWord {
			return fs.ErrPermission
		}
		return nil
	})
	for _, test := range []struct {
		name   string
		locker *gocronlock.Locker
		job    string
		want   error
	}{
		{"no time between runs", gocronlock.NewLocker(p, 0), "report", core.ErrInvalid},
		{"another value", gocronlock.NewLocker(p, time.Minute), "taken", core.ErrInvalid},
		{"locks without a value", gocronlock.NewLocker(noValueProvider{p}, time.Minute), "report", errors.ErrUnsupported},
		{"no right to write", gocronlock.NewLocker(readOnly, time.Minute), "report", fs.ErrPermission},
	} {
		if _, err := test.locker.Lock(t.Context(), test.job); !errors.Is(err, test.want) {
			t.Errorf("%s: %v, want %v", test.name, err, test.want)
		}
	}
	if all, err := p.List(t.Context(), ""); err != nil || len(all) > 0 {
		t.Errorf("after refusals %v is held, %v", all, err)
	}
}

func TestElector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		var ran runs
		var all []*gocronlock.Elector
		for range 3 {
			e := gocronlock.NewElector(core.NewElection(host(t, server).NewLock("scheduler"), ""))
			t.Cleanup(func() { e.Close() })
			synctest.Wait()
			all = append(all, e)
			schedule(t, ran.add, gocron.WithDistributedElector(e))
		}
		if err := all[0].IsLeader(context.Background()); err != nil {
			t.Errorf("the first elector does not lead: %v", err)
		}
		if err := all[1].IsLeader(context.Background()); !errors.Is(err, core.ErrNotAcquired) {
			t.Errorf("IsLeader of the second elector returned %v, want %v", err, core.ErrNotAcquired)
		}
		time.Sleep(time.Hour + time.Minute)
		ran.expect(t, 1)
		all[0].Close()
		time.Sleep(time.Hour)
		ran.expect(t, 2)
	})
	e := gocronlock.NewElector(core.NewElection(host(t, memory.NewServer()).NewLock(""), ""))
	defer e.Close()
	var err error
	for err = core.ErrNotAcquired; errors.Is(err, core.ErrNotAcquired); runtime.Gosched() {
		err = e.IsLeader(context.Background())
	}
	if !errors.Is(err, core.ErrInvalid) {
		t.Errorf("a lock without a name: %v", err)
	}
}

// gocron cancels the context of a job at shutdown, so the job may have stopped half done.
func TestRunCutShortByShutdownIsRepeated(t *testing.T) {
	server := memory.NewServer()
	run, err := gocronlock.NewLocker(host(t, server), time.Hour).Lock(t.Context(), "report")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := run.Unlock(ctx); err != nil {
		t.Error(err)
	}
	if _, err := gocronlock.NewLocker(host(t, server), time.Hour).Lock(t.Context(), "report"); err != nil {
		t.Errorf("the next scheduler may not run the job: %v", err)
	}
}

// Newer versions of gocron give Unlock a context that the shutdown does not end.
func TestShutdownOfASchedulerRecordsNoRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		s := newReplica(t, nil, gocron.WithDistributedLocker(gocronlock.NewLocker(host(t, server), time.Hour)))
		begun := make(chan struct{})
		task := gocron.NewTask(func(ctx context.Context) {
			close(begun)
			<-ctx.Done()
		})
		if _, err := s.NewJob(gocron.DurationJob(2*time.Hour), task, gocron.WithName("report")); err != nil {
			t.Fatal(err)
		}
		<-begun
		if err := s.Shutdown(); err != nil {
			t.Fatal(err)
		}
		if _, err := gocronlock.NewLocker(host(t, server), time.Hour).Lock(t.Context(), "report"); err != nil {
			t.Errorf("the next scheduler may not run the job: %v", err)
		}
	})
}
