package runner

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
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
