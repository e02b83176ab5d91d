package runner

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
)

func TestPruneWaitsUntilNobodyStartsAJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := newScheduler(&cronLog{Logger: slog.New(slog.DiscardHandler)}, newLauncher(nil, "", false))
		if err != nil {
			t.Fatal(err)
		}
		defer s.local.Close()
		s.pruner.all = true
		s.pruner.setLines([]crontab.Job{{Name: "kept", Schedule: distlock.Daily(nil)}}, true)
		others, stopOthers := context.WithCancel(t.Context())
		for name, group := range map[string]string{"dropped": cronGroup, "kept": cronGroup, "program": ""} {
			job := distlock.NewJob(s.local, name, distlock.Every(time.Hour, nil), &distlock.JobOptions{Group: group})
			go job.Loop(others, func(context.Context) error { return nil })
		}
		s.connect(s.local)
		defer func() { <-s.stop() }()
		expectAfter := func(d time.Duration, want string) {
			time.Sleep(d)
			jobs, err := distlock.ListJobs(t.Context(), s.local)
			got := ""
			for _, job := range jobs {
				if job.Retired {
					got += job.Name
				}
			}
			if got != want || len(jobs) != 3 {
				t.Errorf("the retired jobs are %q, want %q: %v", got, want, err)
			}
		}
		expectAfter(179*time.Minute, "")
		stopOthers()
		expectAfter(time.Hour, "dropped") // A minute before the job would be overdue.
		expectAfter(24*time.Hour, "dropped")
	})
}

func TestWatchWaitsForTheWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file, err := os.Create(filepath.Join(t.TempDir(), "crontab"))
		if err != nil {
			t.Fatal(err)
		}
		changes := make(chan versions, 10)
		go newSource(file.Name()).watch(t.Context(), nil, changes)
		for range 5 {
			fmt.Fprint(file, "#")
			time.Sleep(3 * time.Second)
		}
		if runtime.GOOS == "linux" {
			time.Sleep(time.Minute)
		}
		fmt.Fprintln(file)
		file.Close()
		time.Sleep(30 * time.Second)
		if v := (<-changes)[file.Name()]; v.text != "#####\n" || len(changes) > 0 {
			t.Errorf("the first version is %q, and %d follow", v.text, len(changes))
		}
	})
	if !seemsCutOff("", "a") || !seemsCutOff(" \r\n", "a\n") || !seemsCutOff("rm /tmp", "a\n") || seemsCutOff("b", "a") {
		t.Error("a file that is cut off is not recognized, or a whole one is refused")
	}
}

func TestAnotherEnvironmentIsLoggedOnlyForLaterSlots(t *testing.T) {
	l := new(cronLog)
	l.setLines([]crontab.Job{{Name: "a"}})
	for i, want := range []slog.Level{slog.LevelDebug, slog.LevelWarn, slog.LevelDebug} {
		slot := time.Now().Add(time.Duration(2*i-1) * time.Hour)
		if _, level := l.count(distlock.Event{Type: distlock.EventJobSkipped, Name: "a", Slot: slot, Err: errors.Join(distlock.ErrDone, distlock.ErrOtherEnvironment)}); level != want {
			t.Errorf("event %d has the level %v, want %v", i, level, want)
		}
	}
}

func TestAReloadDuringAnOutageKeepsTheFirstDueTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := newScheduler(new(cronLog), newLauncher(nil, "", false))
		if err != nil {
			t.Fatal(err)
		}
		defer s.local.Close()
		began := time.Now()
		for _, command := range []string{"old", "new"} {
			s.apply([]crontab.Job{{Name: "a", Schedule: distlock.Daily(nil), Command: command}}, true)
			time.Sleep(time.Hour)
		}
		<-s.stop()
		if since := s.loops[loopKey{name: "a"}].since; !since.Equal(began) {
			t.Errorf("due times count from %v, want %v", since, began)
		}
	})
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestRunnerWithoutAGoodFileSaysSo(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		dir := t.TempDir()
		r := s.start("")
		var files versions
		for _, step := range []struct {
			file, text string // without a text, the file is removed
			ready      bool
			ignored    int // new lines in the log
		}{
			{"billing.cron", "@daily a\n", false, 1},
			{"billing.cron", "@daily b\n", false, 0},
			{"billing.cron", "", true, 0},
			{"app", "nonsense\n", false, 0},
			{"app", "@daily a\n", true, 0},
			{"billing.cron", "@daily a\n", true, 1},
			{"app", "nonsense\n", true, 0},
		} {
			if path := filepath.Join(dir, step.file); step.text != "" {
				writeFile(t, path, step.text)
			} else if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
			files = newSource(dir).read(files)
			r.reload(r.scheduler, maps.Clone(files), false)
			if _, _, log := s.after(0); r.ready.Load() != step.ready || strings.Count(log, "ignored, as by cron") != step.ignored {
				t.Errorf("%+v: ready is %v, and the log\n%s", step, r.ready.Load(), log)
			}
		}
	})
}

func TestPingURLThatHidesFailuresIsLoggedOnce(t *testing.T) {
	for _, c := range []struct{ url, first, second, want string }{
		{"/{name}?create=1", "請求", "billing", ""},
		{"/{name}", "請求", "集計", "same ping URL"},
		{"/{name}", "a.b", "A-b", "same ping URL"},
		{"/uuid", "a", "b", "same ping URL"},
		{"/api/push/token", "a", "b --ping-url=", "Uptime Kuma"},
		{"/api/7/cron/a/key/", "a", "b --ping-url=", "Sentry"},
		{"/p/a?state=complete", "a", "b --ping-url=", "URL/fail"},
	} {
		simulate(t, func(t *testing.T, s *site) {
			text := fmt.Sprintf("DISTLOCK_PING_URL=http://secret%s\n# distlock: %s\n@daily a\n# distlock: %s\n@daily b\n", c.url, c.first, c.second)
			s.start(text).write(text, true)
			_, _, log := s.after(0)
			if strings.Count(log, "WARN") != min(len(c.want), 1) || !strings.Contains(log, c.want) || strings.Contains(log, "secret") {
				t.Errorf("%+v: the log is\n%s", c, log)
			}
		})
	}
}

// A status reads the record and then what is done. If a whole run comes in between, it sees what Once leaves.
func TestPruneSparesAJobThatHasJustRun(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		s.start("# distlock: a\n@every 1h true\n").stop()
		s.after(time.Hour)
		if err := distlock.Once(t.Context(), s.monitor.NewLock("a"), time.Now().Truncate(time.Hour), func(context.Context) error { return nil }); err != nil {
			t.Fatal(err)
		}
		s.prune = true
		s.start("@daily other\n")
		if s.after(time.Hour); s.jobs()["a"].Retired {
			t.Error("the job was retired before it missed a due time")
		}
		if s.after(59 * time.Minute); !s.jobs()["a"].Retired {
			t.Error("the job is about to be overdue")
		}
	})
}
